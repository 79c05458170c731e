# Deploys to a staging system and tests it. No other pipeline can use that system in between.
# The job's image has redlock-run in it: ../docker/Dockerfile says how.
staging:
  stage: deploy
  # Shorter than the --ttl below, so that the lock cannot expire while the job runs.
  timeout: 55m
  variables:
    REDLOCK_RUN_URL: $REDIS_URL
    # Pipelines that wait for the lock show this link.
    REDLOCK_RUN_NOTE: $CI_JOB_URL
  # No line may begin with exec: before_script and script share one shell, so the job would pass without its later lines.
  # The token goes into a file, because after_script gets a new shell without the variables of the first.
  before_script:
    - test "${REDLOCK_RUN_URL:?the variable REDIS_URL is missing}"
    - redlock-run acquire --keep-alive --wait 20m --ttl 1h staging >staging-token
    - token=$(cat staging-token)
  script:
    - redlock-run --token "$token" --key staging -- ./deploy.sh
    - redlock-run --token "$token" --key staging -- ./test.sh
  after_script:
    - test ! -s staging-token || redlock-run release --token "$(cat staging-token)" staging
