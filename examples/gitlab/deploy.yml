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
    # --newest: this deployment is skipped if that of a later pipeline has started.
    - redlock-run --wait 10m --newest "$CI_PIPELINE_IID" --key deploy-production -- ./deploy.sh
