# The job's image has redlock-run in it: ../docker/Dockerfile says how.
deploy:
  stage: deploy
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  variables:
    REDLOCK_RUN_URL: $REDIS_URL
    # Shown to runs that wait for this one.
    REDLOCK_RUN_NOTE: $CI_JOB_URL
  script:
    - test "${REDLOCK_RUN_URL:?the variable REDIS_URL is missing}"
    # To skip an outdated commit, see "Never deploy an older commit over a newer one" in docs/guide/deployments.md.
    - redlock-run --wait 10m --key deploy-production -- ./deploy.sh
