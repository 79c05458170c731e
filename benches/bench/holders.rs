//! What holders cost while their jobs run and nothing happens: Redis in requests, their host in
//! processor time and memory.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use crate::server::Server;

/// Exactly three renewals of the default lease. In a longer time, some holders would renew a fourth
/// time.
const WATCHED: Duration = Duration::from_millis(24_200);

pub(crate) fn show(server: &Server) {
    println!(
        "\nHolders while their jobs sleep: requests and milliseconds of processor time a second;"
    );
    println!("KiB of memory (PSS) for each wrapper with its guard");
    println!("{:38}{:>8}{:>11}{:>8}", "", "requests", "processor", "memory");
    let program = crate::programs::program();
    row(server, "1 holder", &program, 1);
    row(server, "1000 holders", &program, 1000);
    if let Some(old) = crate::programs::old_programs().pop() {
        row(server, "1000 holders, OLD", &old, 1000);
    }
}

fn row(server: &Server, name: &str, program: &str, count: u32) {
    let start = |number: u32| {
        let mut command = Command::new(program);
        command.args([
            "--url",
            Server::URL,
            "--key",
            &format!("holder-{number}"),
            "--",
            "sleep",
            "120",
        ]);
        command.env("REDLOCK_RUN_CONFIG", "/dev/null").stdin(Stdio::null());
        command.spawn().expect("redlock-run can be run")
    };
    let holders: Vec<Child> = (0..count).map(start).collect();
    // Until each of them has started to renew its lease.
    sleep(Duration::from_secs(10));
    let program = fs::canonicalize(program).ok();
    let mut processes = entries("/proc".into());
    processes.retain(|process| fs::read_link(process.join("exe")).ok() == program);
    let threads: Vec<_> =
        processes.iter().flat_map(|process| entries(process.join("task"))).collect();
    let nanos_before = sum(&threads, "schedstat", "");
    server.ask("CONFIG RESETSTAT");
    sleep(WATCHED);
    let requests = f64::from(server.calls("eval")) / WATCHED.as_secs_f64();
    let used = (sum(&threads, "schedstat", "") - nanos_before) / 1e6 / WATCHED.as_secs_f64();
    let memory = sum(&processes, "smaps_rollup", "Pss:") / f64::from(count);
    println!("{name:38}{requests:>8.2}{used:>11.2}{memory:>8.0}");
    for mut holder in holders {
        // SAFETY: the pid is that of a child which has not been reaped.
        unsafe { libc::kill(holder.id().cast_signed(), libc::SIGTERM) };
        holder.wait().expect("a child");
    }
}

fn entries(folder: PathBuf) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Adds up the first number after `label` in the `file` of each folder.
fn sum(folders: &[PathBuf], file: &str, label: &str) -> f64 {
    let number = |folder: &PathBuf| -> Option<f64> {
        fs::read_to_string(folder.join(file))
            .ok()?
            .split_once(label)?
            .1
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    };
    folders.iter().filter_map(number).sum()
}
