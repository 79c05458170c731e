//! Mixes runs, stops, pauses and kills on several keys in random order, and checks that their
//! guarantees still hold.
//!
//! `REDLOCK_TRIALS=50` simulates 50 fleets. Each has its own seed, which is printed on failure.

use std::fs;
use std::thread::{scope, sleep};
use std::time::Duration;

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use crate::support::rng::Rng;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Server, in_parallel, trials, wait_until};

const KEYS: [&str; 3] = ["prod-a", "prod-b", "report"];

/// Logs violations to `broken`: two runs of one key at once, a run during a pause, or an older
/// `--newest` number after a newer one. It uses file locks, which the kernel releases however the
/// job ends.
const JOB: &str = r#"
exec 8>"$KEY.run" 9>"$KEY.pause"
flock -n 8 || echo "two runs of $KEY" >>broken
flock -sn 9 || echo "$KEY runs in a pause" >>broken
if [ -n "$NUMBER" ]; then
    last=$(tail -n 1 "$KEY.numbers" 2>/dev/null)
    [ "${last:-0}" -le "$NUMBER" ] || echo "$KEY: $NUMBER after $last" >>broken
    echo "$NUMBER" >>"$KEY.numbers"
fi
sleep "$TAKES"
"#;

/// Pauses the keys in `$PAUSED`. Meanwhile no job may hold a shared lock on its `.pause` file.
const PAUSE: &str = r#"
set -f
token=$(redlock-run acquire --ttl 1m -w 30s $PAUSED) || exit
for key in $KEYS; do
    exec 9>"$key.pause"
    flock -n 9 || echo "$key still runs in a pause" >>broken
    eval "exec $((fd = ${fd:-10} + 1))>&9"
done
sleep "$TAKES"
exec 9>&- 11>&- 12>&- 13>&-
redlock-run release --token "$token" $PAUSED
"#;

/// Simulates three hosts that take random actions. Returns the logged violations.
fn simulate(seed: u32, paused: &str, ordered: bool) -> String {
    let (server, dir) = (Server::start(), JobDir::new());
    for key in KEYS {
        // A pattern finds only jobs that have run.
        Run::on(&server, ["--key", key, "--", "true"]).finish().expect_status(0);
    }
    let host = |number: u64| {
        let mut rng = Rng::new(seed.into(), number);
        for step in 0..12 {
            let key = KEYS[usize::try_from(rng.number(0..KEYS.len() as u64)).expect("an index")];
            let duration =
                rng.length(Duration::ZERO..Duration::from_millis(120)).as_secs_f64().to_string();
            let run = |run: Run| {
                let run = run.env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path());
                run.env("TAKES", &duration)
                    .env("KEY", key)
                    .env("PAUSED", paused)
                    .env("KEYS", KEYS.join(" "))
                    .spawn()
            };
            match rng.number(0..10) {
                0 => {
                    let endless = format!("echo $$; TAKES=600; {JOB}");
                    let mut job =
                        run(Run::without_url(["-q", "--ttl", "8s", "--key", key, "-c", &endless]));
                    job.job();
                    run(Run::without_url(["stop", "-w", "20s", key]))
                        .finish()
                        .any_output()
                        .expect_status(0);
                    job.finish().any_output().expect_signal(SIGTERM);
                }
                1 | 2 => drop(run(Run::of("bash", ["-c", PAUSE])).finish()),
                action => {
                    let newest = (step * 3 + number).to_string();
                    let options: &[&str] = if ordered { &["--newest", &newest] } else { &[] };
                    let args =
                        [&["-q", "--ttl", "3s", "--key", key], options, &["--", "sh", "-c", JOB]]
                            .concat();
                    let mut job = run(Run::without_url(args).env("NUMBER", &newest));
                    if action == 3 {
                        sleep(rng.length(Duration::ZERO..Duration::from_millis(100)));
                        job.signal(SIGKILL);
                    }
                    let outcome = job.finish();
                    outcome.check(
                        !outcome.stderr_text().contains("redlock-run stop"),
                        "no stop meant for another job",
                    );
                }
            }
        }
    };
    scope(|scope| (1..4).for_each(|number| drop(scope.spawn(move || host(number)))));
    // The lock of a killed run lasts 3 s at most; that of a pause would last a minute.
    wait_until("no lock is left", SOON, || KEYS.iter().all(|key| !server.redis.exists(key)));
    fs::read_to_string(dir.path().join("broken")).unwrap_or_default()
}

#[test]
fn random_runs_stops_and_pauses_violate_no_guarantee() {
    crate::support::crowd();
    in_parallel(trials(5), |seed| {
        let broken = simulate(seed, "prod-* report", true);
        assert!(broken.is_empty(), "seed {seed}: {broken}");
    });
}

/// Proves that the test above can fail.
#[test]
fn the_simulation_detects_an_incomplete_pause_and_unordered_runs() {
    crate::support::crowd();
    let mut broken = String::new();
    let found = (0..20).any(|seed| {
        broken += &simulate(seed, "prod-*", false);
        broken.contains("report") && broken.contains("in a pause") && broken.contains(" after ")
    });
    assert!(found, "{broken}");
}
