//! Reading from a connection until the request has its answer, has failed or has timed out.

use super::session::{Pending, RawAnswer, Received};
use super::{Connection, Effect, Phase, StepTimes, tls};
use crate::client::fault::{Fault, FaultKind};
use crate::clock::BootTime;

impl Connection {
    /// Makes as much progress as is possible without waiting. Returns `None` if there is no answer
    /// yet.
    pub(in crate::client) fn advance(&mut self, now: BootTime) -> Option<Result<RawAnswer, Fault>> {
        self.advance_lookup();
        loop {
            self.advance_connecting(now);
            self.send_outgoing(now);
            let answer = match self.receive() {
                Ok(Received::Intermediate) => None,
                Ok(Received::PartialReply) => {
                    // Each command has its own timeout, because a slow network needs a while for
                    // hundreds of commands.
                    self.step = StepTimes {
                        began_at: now,
                        deadline: self.limit.min(now + self.timeouts.command),
                    };
                    None
                }
                Ok(Received::RawAnswer(answer)) => Some(answer),
                Ok(Received::Cluster(reply)) => {
                    self.location.update_cluster(&reply, now);
                    self.replica_confirmation(now)?.begin()
                }
                Ok(Received::Acks) => self.replica_confirmation(now)?.judge_acks(),
                Ok(Received::Shards(reply)) => self.replica_confirmation(now)?.judge_shards(reply),
                Ok(Received::WaitRefused(Fault { kind: FaultKind::Denied(_), .. }))
                    if self.location.in_cluster == Some(true)
                        || self.effect == Effect::ChangesOthersData =>
                {
                    // The ACL recommended by earlier versions does not allow WAIT in a cluster.
                    // With Sentinel, a user who only stops jobs or frees locks did not need WAIT
                    // either.
                    self.location.stop_requiring_replicas(now);
                    self.replica_confirmation(now)?.begin()
                }
                Ok(Received::WaitRefused(fault)) => {
                    self.close();
                    return Some(Err(Fault { may_have_executed: true, ..fault }));
                }
                Ok(Received::Nothing) if now < self.poll_target().1 => return None,
                Ok(Received::Nothing) => {
                    let fault = self.leave_failed_server(self.timeout_fault());
                    self.abandon_session();
                    return Some(Err(fault));
                }
                Err(fault) => {
                    let fault = self.leave_failed_server(fault);
                    self.close();
                    return Some(Err(fault));
                }
            };
            if let Some(answer) = answer {
                return Some(Ok(answer));
            }
        }
    }

    fn timeout_fault(&self) -> Fault {
        let after = self.step.deadline.after(self.step.began_at);
        let Phase::Session(session) = &self.phase else { return Fault::timed_out(after) };
        let fault = if session.stream.is_handshaking() {
            tls::handshake_timeout_fault(after)
        } else {
            Fault::timed_out(after)
        };
        Fault { may_have_executed: session.may_have_executed_request(), ..fault }
    }

    /// After a failure, switches to another server of the cluster. Also stops subscribing if
    /// [`Pending::Subscription`] got no reply, since some proxies disconnect on unknown commands.
    /// Returns `fault` with the name of the server that failed.
    fn leave_failed_server(&mut self, fault: Fault) -> Fault {
        let node = self.location.endpoint().to_string();
        self.location.switch_to_next_fallback();
        if let Phase::Session(session) = &self.phase
            && session.awaits(&Pending::Subscription)
        {
            self.wants_subscription = false;
        }
        Fault { node, ..fault }
    }

    fn receive(&mut self) -> Result<Received, Fault> {
        match &mut self.phase {
            Phase::Session(session) if session.has_pending() => session.receive(),
            Phase::Failed(fault) => Err(Fault { may_have_executed: false, ..fault.clone() }),
            _ => Ok(Received::Nothing),
        }
    }
}
