//! The rule that an `acquire` that fails either leaves no lock, or prints the lock's token.

use super::stored::{SLOTS, on_a_majority, on_node};
use super::{Excuse, ScriptCall, broken, excused};
use crate::kernel::{ProcessId, kernel};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{LazyLock, Mutex};

#[derive(Default)]
struct Attempts {
    /// The process whose attempt has stored each token.
    owners: BTreeMap<String, ProcessId>,
    /// For each process and node, the newest connection on which a script has arrived.
    newest_connections: BTreeMap<(ProcessId, usize), usize>,
    /// The tokens of the attempts that a later request has overtaken. Only those are late: a call
    /// knows of any other attempt whose undo has not been executed.
    overtaken: BTreeSet<String>,
}

static ATTEMPTS: LazyLock<Mutex<Attempts>> = LazyLock::new(Mutex::default);

pub(super) fn follow(call: &ScriptCall<'_>) {
    let mut all = ATTEMPTS.lock().unwrap();
    let newest = all.newest_connections.entry((call.process, call.node)).or_default();
    *newest = call.connection.max(*newest);
    let is_overtaken = call.connection < *newest;
    if call.script.starts_with("acquire") && call.has_changed {
        for token in on_node(call.node).difference(&call.holders) {
            all.owners.insert(token.clone(), call.process);
            all.overtaken.extend(is_overtaken.then(|| token.clone()));
        }
    }
}

pub(crate) fn check_failed_acquire(process: ProcessId) {
    let all = ATTEMPTS.lock().unwrap();
    for token in on_a_majority(SLOTS[0]) {
        if all.owners.get(&token) != Some(&process) || kernel().stderr.contains(&token) {
            continue;
        }
        if all.overtaken.contains(&token) {
            excused(Excuse::LateRequest, &token);
        } else {
            broken("a failed acquire has left its lock without naming it", &token);
        }
    }
}
