//! Giving the lock back.

use super::round::fault_of;
use crate::clock::BootTime;
use crate::lease::{Backoff, Key, SideKey, Token, Votes};
use crate::node::{Denied, Fault, FaultKind, Interrupt, Nodes, Release, RunRecords, pause};
use std::time::Duration;

/// Minimum time for retrying a release. It is short because the job is over and the caller is waiting.
const RETRY_FOR: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Released {
    /// Our token was removed.
    Yes,
    /// The key was not ours any more: the lock was lost while the job ran.
    Lost,
    /// Redis did not confirm the release; at worst the key expires with its TTL.
    Unconfirmed(Fault),
    /// The caller's interrupt came first.
    Interrupted,
}

/// The state of the release on one node.
#[derive(Clone, Copy, Default)]
struct Known {
    /// Whether the lock was ours there when it was released.
    ours: Option<bool>,
    /// A release was sent there and has no answer: it may have been carried out.
    maybe_done: bool,
}

/// Releases the lock on all nodes, until a majority has confirmed it. If Redis is unreachable, retries for two seconds,
/// or until `until` if that is later.
///
/// | a node says | nothing was sent there before | an earlier try was sent and has no answer |
/// |---|---|---|
/// | ours | released | released |
/// | not ours | **lost** | released: by that earlier try |
///
/// The same request stores `records`, even if the lock is no longer ours.
pub fn release(
    nodes: &mut Nodes,
    key: &Key,
    token: Token,
    records: Option<&RunRecords>,
    until: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Released {
    let mut limit = until.max(BootTime::now() + RETRY_FOR);
    let mut between = Backoff::new(Duration::from_millis(2), Duration::from_millis(200));
    let mut known = vec![Known::default(); nodes.count()];
    let mut probed = false;
    loop {
        if nodes.must_merge_clusters() {
            if nodes.merge_clusters(interrupt).is_err() {
                return Released::Interrupted;
            }
            // Redis may have executed the releases sent so far.
            known = vec![Known { ours: None, maybe_done: true }; nodes.count()];
        }
        let majority = Votes::majority(known.len());
        let mut round = nodes.begin(Release { key, token, undoes: false, records }, limit);
        let answered = nodes.finish(&mut round, BootTime::NEVER, interrupt, |answers| {
            let answered = answers
                .iter()
                .zip(&known)
                .filter(|(answer, known)| known.ours.is_some() || matches!(answer, Some(Ok(_))));
            answered.count() >= majority
        });
        if answered.is_err() {
            return Released::Interrupted;
        }
        if nodes.must_merge_clusters() {
            continue;
        }
        let mut faults = Vec::new();
        for (known, answer) in known.iter_mut().zip(round.answers) {
            match answer {
                Some(Ok(answer)) => known.ours = known.ours.or(Some(answer.reply || known.maybe_done)),
                Some(Err(fault)) if fault.kind == FaultKind::NotALock => {
                    known.ours = known.ours.or(Some(false));
                }
                Some(Err(fault)) => {
                    known.maybe_done |= fault.maybe_done;
                    faults.push(fault);
                }
                None => {}
            }
        }
        if known.iter().filter(|known| known.ours.is_some()).count() >= majority {
            nodes.linger(interrupt);
            let lost = known.iter().filter(|known| known.ours == Some(false)).count();
            return if lost > known.len() - majority { Released::Lost } else { Released::Yes };
        }
        let fault = fault_of("too few nodes have confirmed it", known.len(), faults);
        let next = BootTime::now() + between.pause();
        if fault.kind == FaultKind::Denied(Denied::Key) && nodes.may_use(SideKey::Runs) {
            // An ACL that lists the side keys one by one may predate `K:runs`.
            nodes.without(&[SideKey::Runs]);
        } else if fault.kind == FaultKind::Denied(Denied::Key) && !std::mem::replace(&mut probed, true) {
            // Keep the side keys that are allowed: without its record, a tick would run again.
            match nodes.leave_out_refused(key, interrupt) {
                Ok(Ok(())) => {}
                Ok(Err(_)) => nodes.without(&SideKey::ALL),
                Err(_) => return Released::Interrupted,
            }
            limit = limit.max(BootTime::now() + RETRY_FOR);
        } else if !fault.kind.is_temporary() || next >= limit {
            let maybe_done = known.iter().any(|known| known.maybe_done);
            return Released::Unconfirmed(Fault { maybe_done, ..fault });
        } else if pause(next, interrupt).is_err() {
            return Released::Interrupted;
        }
    }
}
