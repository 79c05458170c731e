# config/schedule.rb for the whenever gem. Each job has a fixed key, so it keeps its lock in each new release directory.
#
# Give the times as cron's five fields. Debian's cron turns \\ into \, so a task must not contain \\.
job_type :rake_once, "cd :path && :environment_variable=:environment " \
  "redlock-run --schedule ':times' --key shop-:environment-:key -- :bundle_command rake :task --silent :output"

def once(times, key, task)
  every(times) { rake_once task, times: times, key: key }
end

once "30 2 * * *", "backup", "db:backup"
