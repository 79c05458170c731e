# Alert rules for the metrics that ./crontab hands to node_exporter. Name this file under rule_files in prometheus.yml.
groups:
  - name: redlock-run
    rules:
      - alert: JobFailed
        expr: max by (lock) (redlock_run_failed) == 1
        annotations:
          summary: "The last run of {{ $labels.lock }} failed or has no end"

      - alert: JobOverdue
        expr: max by (lock) (redlock_run_overdue unless redlock_run_paused == 1) == 1
        annotations:
          summary: "{{ $labels.lock }} has not started on time, or takes too long"

      # A pause silences JobOverdue, so it must not be forgotten.
      - alert: JobPausedForLong
        expr: max by (lock) (redlock_run_paused) == 1
        for: 12h
        annotations:
          summary: "{{ $labels.lock }} has been paused for 12 hours"

      # With several servers: too few of them have the pause, so the job may run.
      - alert: JobPartlyPaused
        expr: max by (lock) (redlock_run_partly_paused) == 1
        for: 5m
        annotations:
          summary: "{{ $labels.lock }} is paused on too few servers: pause it again, or resume it"

      # While cron or Redis is down, node_exporter goes on serving the last file, in which all may be well.
      - alert: JobMetricsStale
        expr: absent(time() - node_textfile_mtime_seconds{file=~"(.*/)?redlock-run.prom"} < 300)
        annotations:
          summary: "redlock-run status --metrics has not succeeded for five minutes"

      - alert: NoJobKnown
        expr: absent(redlock_run_held)
        for: 5m
        annotations:
          summary: "No lock is known: Redis has lost its data, or the metrics come from another one"
