# The job's image has redlock-run in it: ../docker/Dockerfile says how.
deploy:
  stage: deploy
  variables:
    REDLOCK_RUN_URL: $REDIS_URL
    # Shown to runs that wait for this one.
    REDLOCK_RUN_NOTE: $CI_JOB_URL
  script:
    # --newest: this deployment is skipped if that of a later pipeline has started.
    - redlock-run --wait 10m --newest "$CI_PIPELINE_IID" --key deploy-production -- ./deploy.sh
