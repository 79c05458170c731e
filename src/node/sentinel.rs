//! Finds the master through Redis Sentinel.
//!
//! A Sentinel that is cut off together with an old master still names that master. We therefore require a majority of
//! the listed Sentinels to agree.

use super::cluster::Replicas;
use super::connection::{Access, FindMaster, Place, Timeouts, resolve};
use super::fault::{Denied, Fault, FaultKind};
use super::interrupt::Never;
use super::nodes::{Answers, Nodes};
use super::requests::{Facts, Question, parse};
use crate::clock::BootTime;
use crate::escape::escape;
use crate::lease::Votes;
use redis::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

pub struct Sentinels {
    /// The master's name in their configuration.
    pub master: String,
    pub nodes: Vec<Access>,
    pub timeouts: Timeouts,
}

impl Sentinels {
    /// Returns the look-up function for [`Access::find_master`].
    pub fn finder(self) -> FindMaster {
        Arc::new(move || self.find())
    }

    /// Blocks until enough Sentinels have replied.
    fn find(&self) -> Result<Place, Fault> {
        let mut nodes = Nodes::new(self.nodes.clone(), self.timeouts);
        let address = ask(&mut nodes, &["GET-MASTER-ADDR-BY-NAME", &self.master], parse, agreed)?;
        let Some((host, port)): Option<(String, u16)> = address else { return Err(self.unknown(&mut nodes)) };
        let replicas = self.replicas(&mut nodes)?;
        resolve(&host, port).map(|place| Place { replicas, ..place })
    }

    /// Counts the replicas. A replica is exempt from confirming locks if most Sentinels would not promote it and the
    /// Sentinels can reach the master. Sentinels that cannot reach the master may be cut off themselves, so a replica
    /// that seems down to them may be healthy and be promoted once they reconnect.
    fn replicas(&self, nodes: &mut Nodes) -> Result<Replicas, Fault> {
        let replicas = ask(nodes, &["REPLICAS", &self.master], parse, count_replicas)?;
        let is_reachable = |reply| Ok(silence(&parse(reply)?) <= SILENT_MASTER);
        if replicas.needed == replicas.known
            || ask(nodes, &["MASTER", &self.master], is_reachable, agreed) == Ok(true)
        {
            return Ok(replicas);
        }
        Ok(Replicas { needed: replicas.known, needed_cut_off: replicas.known, ..replicas })
    }

    fn unknown(&self, nodes: &mut Nodes) -> Fault {
        let first = |answers: &Answers<Vec<Facts>>| replies(answers).next().cloned();
        let masters = ask(nodes, &["MASTERS"], parse, first).unwrap_or_default();
        let known: Vec<String> = masters.into_iter().filter_map(|mut master| master.remove("name")).collect();
        let text = format!("the Sentinels know no master '{}'", escape(self.master.as_bytes()));
        let hint = format!("they know: {}", escape(known.join(", ").as_bytes()));
        Fault { hint: Some(hint), ..Fault::new(FaultKind::Misconfigured, text) }
    }
}

/// Sends `SENTINEL` with `words` to all Sentinels, and waits until `judge` returns a result.
fn ask<R, T>(
    nodes: &mut Nodes,
    words: &[&str],
    read: fn(Value) -> Result<R, Fault>,
    judge: impl Fn(&Answers<R>) -> Option<T>,
) -> Result<T, Fault> {
    let mut round = nodes.begin(Question { command: &["sentinel"], words, read }, BootTime::NEVER);
    let _ = nodes.finish(&mut round, BootTime::NEVER, &mut Never, |answers| judge(answers).is_some());
    judge(&round.answers).ok_or_else(|| {
        let mut faults: Vec<Fault> = round.answers.into_iter().flatten().filter_map(Result::err).collect();
        for fault in &mut faults {
            if fault.kind == FaultKind::Denied(Denied::Login) {
                fault.hint =
                    Some("put a Sentinel's own password in its address, as in redis://:PASSWORD@host".into());
            }
        }
        Fault::joined("too few Sentinels agree", &faults)
    })
}

fn replies<T>(answers: &Answers<T>) -> impl Iterator<Item = &T> {
    answers.iter().flatten().flatten().map(|answer| &answer.reply)
}

/// Counts the replicas as soon as no further answer can change the result. For each replica, the view of a majority
/// counts:
///
/// | the replica | must confirm a lock |
/// |---|---|
/// | was silent for too long, or has priority 0, so that no Sentinel would promote it | no |
/// | was the master before, and does not follow the new one yet: Sentinels prefer any other | only if no other replica can be promoted, or the Sentinels are unreachable |
/// | anything else | yes |
fn count_replicas(answers: &Answers<Vec<Facts>>) -> Option<Replicas> {
    let cannot_be_promoted = |replica: &Facts| {
        replica.get("slave-priority").is_some_and(|priority| priority == "0")
            || silence(replica) > SILENT_REPLICA
    };
    let was_master = |replica: &Facts| replica.get("role-reported").is_some_and(|role| role == "master");
    let address = |replica: &Facts| (replica.get("ip").cloned(), replica.get("port").cloned());
    let majority = Votes::majority(answers.len());
    if replies(answers).count() < majority {
        return None;
    }
    let silent = answers.iter().filter(|answer| answer.is_none()).count();
    let addresses: BTreeSet<_> = replies(answers).flatten().map(address).collect();
    let (mut needed, mut needed_cut_off) = (0, 0);
    for one in &addresses {
        let say = |what: fn(&Facts) -> bool| {
            let views = replies(answers).flatten().filter(|replica| address(replica) == *one);
            let votes = views.filter(|replica| what(replica)).count();
            let is_open = votes < majority && votes + silent >= majority;
            (!is_open).then_some(votes >= majority)
        };
        if !say(cannot_be_promoted)? {
            needed_cut_off += 1;
            needed += usize::from(!say(was_master)?);
        }
    }
    Some(Replicas { needed: needed.max(needed_cut_off.min(1)), needed_cut_off, known: addresses.len() })
}

/// What a majority says.
fn agreed<T: Clone + PartialEq>(answers: &Answers<T>) -> Option<T> {
    let majority = Votes::majority(answers.len());
    replies(answers).find(|one| replies(answers).filter(|other| other == one).count() >= majority).cloned()
}

/// A Sentinel promotes no replica that has been silent for longer, in milliseconds.
const SILENT_REPLICA: u64 = 5000;

/// A master that has answered within this time, in milliseconds, is not cut off. Sentinels ping every second.
const SILENT_MASTER: u64 = 3000;

/// For how long a server has not answered the Sentinel, in milliseconds.
fn silence(server: &Facts) -> u64 {
    server.get("last-ok-ping-reply").and_then(|silence| silence.parse().ok()).unwrap_or_default()
}
