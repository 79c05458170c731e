//! Brings all nodes up to date after a majority has granted the lock, before the job starts.

use crate::clock::BootTime;
use crate::lease::{Key, LockValue, Newest};
use crate::lock::options::LockOptions;
use crate::lock::round::votes;
use crate::node::{Answers, Fault, Interrupt, Interrupted, Nodes, Repair, Repaired};

/// Stores on all nodes the largest fencing token that any of them issued, so that the next holder gets a larger one
/// from any majority. With `--newest`, also stores this run's number. Returns whether a majority confirmed that we
/// still hold the lock, or the fault of the only node.
pub(super) fn repair(
    nodes: &mut Nodes,
    options: &LockOptions,
    key: &Key,
    value: &LockValue,
    fencing: Option<u64>,
    limit: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<Result<bool, Fault>, Interrupted> {
    let newest = options.newest().map(|number| Newest { number, holder: value.holder().clone() });
    let held = |answers: &Answers<Repaired>| {
        votes(answers, |_, answer| Some(matches!(answer, Ok(answer) if answer.reply == Repaired::Held)))
            .outcome()
    };
    let request = Repair { key, value, ttl: options.timing.ttl(), fencing, newest: newest.as_ref() };
    let mut round = nodes.begin(request, limit);
    nodes.finish(&mut round, BootTime::NEVER, interrupt, |answers| held(answers).is_some())?;
    Ok(match round.answers.as_slice() {
        [Some(Err(fault))] => Err(fault.clone()),
        _ => Ok(held(&round.answers) == Some(true)),
    })
}
