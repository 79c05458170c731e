on:
  push:
    branches: [main]
jobs:
  deploy:
    runs-on: ubuntu-latest
    env:
      REDLOCK_RUN_URL: ${{ secrets.REDIS_URL }}
      # Shown to runs that wait for this one.
      REDLOCK_RUN_NOTE: ${{ github.server_url }}/${{ github.repository }}/actions/runs/${{ github.run_id }}
    steps:
      - uses: actions/checkout@v4
      # The program is one static file; `make dist` packs it. Replace this URL with that of your copy of the archive.
      - name: Get redlock-run
        run: |
          curl -fsSL https://files.example.com/redlock-run-VERSION-x86_64-linux.tar.gz |
            sudo tar -xz -C /usr/local/bin --strip-components=1 --wildcards --no-wildcards-match-slash '*/redlock-run'
      # exec: a cancelled job sends its signal to the shell alone. So it reaches redlock-run, and the lock is freed.
      # To skip an outdated commit, see "Never deploy an older commit over a newer one" in docs/guide/deployments.md.
      - run: |
          : "${REDLOCK_RUN_URL:?the secret REDIS_URL is missing}"
          exec redlock-run --wait 10m --key deploy-production -- ./deploy.sh
