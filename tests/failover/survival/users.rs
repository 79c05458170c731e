//! A holder, a waiter for its lock, and `acquire --keep-alive` with a second lock.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::deployment::Deployment;
use crate::support::jobs::Gate;
use crate::support::wait::SOON;
use crate::support::{Running, Server, wait_until};

/// The default lease.
const LEASE: Duration = Duration::from_secs(30);

/// A renewal within this time after a fault may have been sent before the fault.
const IN_FLIGHT: Duration = Duration::from_secs(1);

pub(super) struct Users {
    key: String,
    gate: Gate,
    holder: Running,
    waiter: Running,
    kept_key: String,
    /// The call has exited, and has left its background process.
    keep_alive: Running,
}

impl Users {
    pub(super) fn start(deployment: &Deployment) -> Self {
        let (key, gate) = (deployment.key.clone(), Gate::new(&deployment.servers[0]));
        let script = format!("echo $$; {}", gate.wait());
        let mut holder = deployment.call(&["-k", &key, "-c", &script]).spawn();
        holder.job();

        // The hash tag puts both locks on the same master.
        let kept_key = format!("{{{key}}}-kept");
        let acquire = ["acquire", "--keep-alive", "--ttl", "1h", "-w", "20s", &kept_key];
        let mut keep_alive = deployment.call(&acquire).spawn();
        keep_alive.finish().any_output().expect_status(0);

        let waiter = deployment.call(&["-k", &key, "echo", "mine"]).spawn();
        wait_until("the waiter is blocked", SOON, || deployment.servers.iter().any(has_waiter));
        Self { key, gate, holder, waiter, kept_key, keep_alive }
    }

    /// Asserts that both locks are renewed on one of the `masters`, and that the waiter waits there.
    pub(super) fn assert_arrive_at(&self, masters: &[&Server], failed_at: Instant) {
        loop {
            let renews = |key| masters.iter().any(|master| is_renewed(master, key, failed_at));
            let arrived = [
                ("holder", renews(&self.key)),
                ("waiter", masters.iter().copied().any(has_waiter)),
                ("--keep-alive", renews(&self.kept_key)),
            ];
            if arrived.iter().all(|(_, has_arrived)| *has_arrived) {
                return println!("all have arrived after {:.1?}", failed_at.elapsed());
            }
            assert!(failed_at.elapsed() < LEASE, "not all have reached a master: {arrived:?}");
            sleep(Duration::from_millis(200));
        }
    }

    /// Only a confirmed renewal lets a holder outlast the lease that it had at the fault.
    pub(super) fn assert_outlast_their_leases(&mut self, failed_at: Instant) {
        self.holder.keeps_running((LEASE + IN_FLIGHT).saturating_sub(failed_at.elapsed()));
    }

    /// Asserts that all three are still there, and that the holder hands its lock to the waiter.
    pub(super) fn assert_finish(mut self) {
        assert!(!self.keep_alive.processes().is_empty(), "--keep-alive has given up");
        assert!(self.waiter.status().is_none(), "the waiter has not waited for the holder");
        self.gate.open();
        let outcome = self.holder.finish();
        outcome.check(!outcome.stderr_text().contains("could not confirm"), "a confirmed release");
        outcome.any_output().expect_status(0);
        // This wait ends before a lock that was not released would expire.
        self.waiter.wait_for_stdout("mine");
        self.waiter.finish().any_output().expect_status(0);
    }
}

/// [`Server::waiters`] would also count a holder that is blocked in `WAIT`.
fn has_waiter(server: &Server) -> bool {
    let clients = server.redis.try_query::<String>(&["CLIENT", "LIST"]);
    clients.is_ok_and(|clients| clients.contains("cmd=blpop"))
}

/// Whether `key` expires later than any lease from before the fault. A cluster refuses the query
/// while it is down.
fn is_renewed(server: &Server, key: &str, failed_at: Instant) -> bool {
    let passed = failed_at.elapsed();
    let left = server.redis.try_query::<i64>(&["PTTL", key]).unwrap_or(0);
    u64::try_from(left).is_ok_and(|left| passed + Duration::from_millis(left) > LEASE + IN_FLIGHT)
}
