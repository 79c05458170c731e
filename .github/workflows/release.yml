name: Release

on:
  push:
    tags: ['v[0-9]*']

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  tests:
    uses: ./.github/workflows/ci.yml

  packages:
    needs: tests
    permissions:
      contents: write
    # The program contains this system's C library. That of later images needs x86-64-v3, which `make dist` refuses.
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          # scripts/version compares the tag with the commit before it.
          fetch-depth: 0
          # The token can write to the repository, and the build runs code of other projects.
          persist-credentials: false
      # It installs the compilers for ARM64.
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Check that the tag, Cargo.toml and the changelog name the same version
        run: |
          test "v$(scripts/version)" = "$GITHUB_REF_NAME"
          scripts/release-notes "${GITHUB_REF_NAME#v}" >"$RUNNER_TEMP/notes.md"
      - run: make dist
        env:
          # The maintainer of the packages. The default is root at the build host, which lintian rejects.
          DEBFULLNAME: ${{ github.repository_owner }}
          DEBEMAIL: ${{ github.repository_owner_id }}+${{ github.repository_owner }}@users.noreply.github.com
      - name: Attach the packages and their checksums to a release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "${GITHUB_REF_NAME#v}" --notes-file "$RUNNER_TEMP/notes.md" target/dist/redlock-run* target/dist/SHA256SUMS
