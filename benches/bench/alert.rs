//! What one alert costs Redis, for many jobs with full histories.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::server::Server;
use crate::table::{median, quantile};

const TICK: &str = "--schedule @yearly true";

/// Each history is that of a first run, 64 equal ones, and a last one. The last member is the exit
/// code of the alert.
const HISTORIES: [(&str, [&str; 3], i32); 7] = [
    ("healthy jobs", ["true"; 3], 0),
    ("healthy jobs with --schedule", ["true", "true", TICK], 0),
    ("jobs that were run by hand", [TICK, "true", "true"], 0),
    ("failing jobs", [TICK, "false", "false"], 1),
    ("jobs without a success", ["false"; 3], 1),
    ("daemons that crash at once", ["true", "--standby false", "--standby false"], 1),
    ("daemons that quit at once", ["--standby true"; 3], 1),
];

/// Each figure is the median of so many alerts.
const ALERTS: usize = 7;

/// `rounds` is the number of jobs, up to 1000.
pub(crate) fn show(server: &Server, rounds: usize) {
    let (jobs, ours) = (rounds.min(1000), crate::programs::program());
    let programs: Vec<_> =
        crate::programs::old_programs().into_iter().chain([ours.clone()]).collect();
    println!(
        "\nstatus --failed --overdue for {jobs} jobs with full histories: ms of Redis's CPU time, and kB from Redis"
    );
    let name =
        |program: &String| Path::new(program).file_name().unwrap_or_default().display().to_string();
    let row = |label: &str, cells: Vec<String>| {
        let cells: Vec<_> = cells.iter().map(|cell| format!("{cell:>26}")).collect();
        println!("{label:28}{}", cells.concat());
    };
    row("", programs.iter().map(name).collect());
    for (label, [first, then, last], status) in HISTORIES {
        server.ask("FLUSHALL");
        for line in [first].into_iter().chain([then; 64]).chain([last]) {
            run(&ours, &format!("-qk model {line}"));
        }
        copy_model(server, jobs);
        let mut costs = vec![Vec::new(); programs.len()];
        // In turns, because a machine's speed drifts.
        for _ in 0..ALERTS {
            for (program, costs) in programs.iter().zip(&mut costs) {
                costs.push(alert(server, program, status));
            }
        }
        let cell = |mut costs: Vec<Cost>| {
            costs.sort_by(|one, other| one.seconds.total_cmp(&other.seconds));
            let cost = quantile(&costs, 50);
            format!("{:.0} ms {:>5.0} kB", cost.seconds * 1e3, cost.bytes / 1e3)
        };
        row(label, costs.into_iter().map(cell).collect());
    }
    show_growth_with_names(server, &ours, jobs);
}

/// Times the alert that names each job beside its pattern, for `jobs` and for ten times as many.
fn show_growth_with_names(server: &Server, program: &str, jobs: usize) {
    let [few, many] = [jobs, 10 * jobs].map(|jobs| {
        server.ask("FLUSHALL");
        run(program, &format!("-qk model {TICK}"));
        copy_model(server, jobs);
        let names: Vec<_> = (1..=jobs).map(|number| format!("job-{number}")).collect();
        let line = format!("status --failed --overdue * {}", names.join(" "));
        let time = |_| {
            let began = Instant::now();
            assert_eq!(run(program, &line), Some(0), "a green alert");
            began.elapsed()
        };
        let mut times: Vec<_> = (0..ALERTS).map(time).collect();
        times.sort();
        median(&times)
    });
    println!(
        "\nThe alert with a pattern and all names: {few:.0} ms for {jobs} jobs, and {many:.0} ms ({:.1} x) for ten times as many",
        many / few
    );
}

#[derive(Clone, Copy)]
struct Cost {
    seconds: f64,
    bytes: f64,
}

fn alert(server: &Server, program: &str, status: i32) -> Cost {
    let total = || Cost {
        seconds: server.cpu_seconds(),
        bytes: server.figure("stats", "total_net_output_bytes"),
    };
    let before = total();
    assert_eq!(run(program, "status --failed --overdue"), Some(status), "the alert of {program}");
    let after = total();
    Cost { seconds: after.seconds - before.seconds, bytes: after.bytes - before.bytes }
}

fn run(program: &str, line: &str) -> Option<i32> {
    let mut command = Command::new(program);
    command
        .args(line.split(' '))
        .env("REDLOCK_RUN_CONFIG", "/dev/null")
        .env("REDLOCK_RUN_URL", Server::URL);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .status()
        .expect("redlock-run can be run")
        .code()
}

/// Gives each of the `jobs` the records of the lock `model`. Each job gets a user of its own,
/// because Lua stores equal texts only once.
fn copy_model(server: &Server, jobs: usize) {
    for side in [":last", ":runs", ":tick", ":fence"] {
        server.ask(&format!(
            "EVAL \"local text = redis.call('GET', 'model{side}') \
             for n = 1, text and {jobs} or 0 do \
               redis.call('SET', 'job-' .. n .. '{side}', (text:gsub('@', n .. '@')), 'EX', 3600) \
             end \
             return redis.call('DEL', 'model{side}')\" 0"
        ));
    }
}
