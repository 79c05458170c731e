//! The timeline of a trial, for investigating a violation.

use std::cmp::Reverse;

use crate::fixture::Fixture;
use crate::moment::Moment;
use crate::progress::Progress;
use crate::tree::MAX_LISTED;

/// What happened, in milliseconds before and after the fault.
pub(crate) fn render(
    fixture: &Fixture<'_>,
    progress: &Progress,
    lease_end: Option<Moment>,
) -> String {
    let zero = progress.injected_at.unwrap_or_else(Moment::now);
    let mut events = fixture.events.clone();
    events.extend(lease_end.map(|at| (at, "the last lease ends".to_owned())));
    let mut processes = fixture.tree.processes();
    // A job may fork constantly, so show only the processes that were alive last.
    processes.sort_by_key(|process| Reverse(process.alive_at));
    for process in processes.into_iter().take(MAX_LISTED) {
        let note = |what: &str| format!("{} {what}", process.pid);
        let killed = process.running_at.filter(|_| process.running_at < process.alive_at);
        events.extend(killed.map(|at| (at, note("last seen without SIGKILL pending"))));
        events.extend(process.alive_at.map(|at| (at, note("last seen alive"))));
        events.extend(process.dead_by.map(|by| (by, note("seen dead"))));
    }
    let stalls = fixture.context.stalls.between(zero, Moment::now());
    events.extend(
        stalls.into_iter().map(|(at, length)| (at, format!("the machine stalled for {length}"))),
    );
    events.sort();
    let lines =
        events.iter().map(|(at, what)| format!("    {:>12}  {what}\n", at.since(zero).to_string()));
    let stderr = fixture.stderr();
    let stderr = stderr.lines().map(|line| format!("    | {line}\n"));
    lines.chain(stderr).collect()
}
