# Alert rules for the metrics that ./crontab hands to node_exporter. Name this file under rule_files in prometheus.yml.
groups:
  - name: redlock-run
    rules:
      # While cron or Redis is down, node_exporter goes on serving the last file. The rules below ignore such a file,
      # so that it cannot keep an alert firing that the exporter on another host knows to be over.
      - record: instance:redlock_run_stale:age_seconds
        expr: max by (instance) (time() - node_textfile_mtime_seconds{file=~"(.*/)?redlock-run.prom"}) >= 300

      - alert: JobMetricsStale
        expr: instance:redlock_run_stale:age_seconds or absent(node_textfile_mtime_seconds{file=~"(.*/)?redlock-run.prom"})
        annotations:
          summary: "redlock-run status --metrics has not succeeded for five minutes {{ with $labels.instance }}on {{ . }}{{ end }}"

      # A takeover that works pages nobody: this alert waits while the next run holds the lock. It does not wait for a
      # pause, because a pause repairs nothing.
      - alert: JobFailed
        expr: |
          max by (lock) (
            redlock_run_failed
              unless (redlock_run_held == 1 unless redlock_run_paused == 1)
              unless on (instance) instance:redlock_run_stale:age_seconds
          ) == 1
        for: 2m
        annotations:
          summary: "The last run of {{ $labels.lock }} failed or has no end"

      # JobFailed misses a job whose failing runs follow each other without a gap.
      - alert: JobKeepsFailing
        expr: max by (lock) (redlock_run_failed unless on (instance) instance:redlock_run_stale:age_seconds) == 1
        for: 12h
        annotations:
          summary: "{{ $labels.lock }} has been failing for 12 hours"

      # A single crash counts as a failure for up to ten minutes after the takeover, so this alert waits for longer.
      - alert: DaemonKeepsCrashing
        expr: |
          max by (lock) (
            redlock_run_failed and redlock_run_standby == 1
              unless redlock_run_overdue == 1
              unless on (instance) instance:redlock_run_stale:age_seconds
          ) == 1
        for: 15m
        annotations:
          summary: "The daemon {{ $labels.lock }} crashes again and again"

      # Remove this alert if you run a daemon on a single host on purpose.
      - alert: DaemonWithoutStandby
        expr: |
          max by (lock) (
            redlock_run_waiting and redlock_run_standby == 1 and redlock_run_held == 1
              unless redlock_run_paused == 1
              unless on (instance) instance:redlock_run_stale:age_seconds
          ) == 0
        for: 15m
        annotations:
          summary: "No host stands by to take over the daemon {{ $labels.lock }}"

      - alert: JobOverdue
        expr: |
          max by (lock) (
            redlock_run_overdue unless redlock_run_paused == 1 unless on (instance) instance:redlock_run_stale:age_seconds
          ) == 1
        annotations:
          summary: "{{ $labels.lock }} has not started on time, takes too long, or is a daemon that no host runs"

      # A pause silences JobOverdue, so it must not be forgotten.
      - alert: JobPausedForLong
        expr: max by (lock) (redlock_run_paused unless on (instance) instance:redlock_run_stale:age_seconds) == 1
        for: 12h
        annotations:
          summary: "{{ $labels.lock }} has been paused for 12 hours"

      # With several servers: too few of them have the pause, so the job may run.
      - alert: JobPartlyPaused
        expr: max by (lock) (redlock_run_partly_paused unless on (instance) instance:redlock_run_stale:age_seconds) == 1
        for: 5m
        annotations:
          summary: "{{ $labels.lock }} is paused on too few servers: pause it again, or resume it if the maintenance is over"

      # Only for the locks that ./crontab names.
      - alert: JobUnknown
        expr: min by (lock) (redlock_run_known unless on (instance) instance:redlock_run_stale:age_seconds) == 0
        for: 5m
        annotations:
          summary: "Redis has no run of {{ $labels.lock }}: the job has never run, or Redis has lost its data"

      # The lock has no other gauge meanwhile, so no other alert can fire for it.
      - alert: JobUnreadable
        expr: max by (lock) (redlock_run_unreadable unless on (instance) instance:redlock_run_stale:age_seconds) == 1
        for: 10m
        annotations:
          summary: "The state of {{ $labels.lock }} is unknown: a resharding is unfinished, or its servers disagree"

      # A lock that ./crontab names has gauges even if Redis knows nothing of it, so it counts only if it is known.
      - alert: NoJobKnown
        expr: |
          absent(
            (redlock_run_held or redlock_run_unreadable)
              unless redlock_run_known == 0
              unless on (instance) instance:redlock_run_stale:age_seconds
          )
          and on () (
            node_textfile_mtime_seconds{file=~"(.*/)?redlock-run.prom"} unless on (instance) instance:redlock_run_stale:age_seconds
          )
        for: 5m
        annotations:
          summary: "No lock is known: Redis has lost its data, or the metrics come from another one"
