//! Decides which other processes must end before the lock may be released. That depends on how the
//! leader, the job's first process, has ended:
//!
//! - If the leader exits, or dies of PIPE (`… | head`), its group must end only if the job was
//!   asked to end. The group gets no signal.
//! - If the leader dies of HUP, INT, QUIT or TERM, its group must end. The group gets that signal
//!   if only the leader got it.
//! - If the leader dies of any other signal (it was killed or has crashed), its group must end. The
//!   group gets TERM, unless it was already required to end.
//!
//! Whenever the leader's group must end, so must the job's other groups in the same session, such
//! as the one that timeout(1) creates. They get TERM once their parent has ended. All get KILL
//! after `--kill-after`. A daemon in its own session keeps running.

use super::end::JobStatus;
use super::shared_state::EndScope;
use super::signals::is_termination_signal;

/// What happens to the other processes in the job's process group after the job's first process has
/// ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestOfGroupAction {
    MayLive,
    /// The group must end. We send no signal, because it has probably received one already.
    MustEnd,
    /// The group must end, and gets this signal.
    GetsSignal(i32),
}

/// Decides what happens to the rest of the leader's group, by the rules in this module's
/// documentation.
pub(super) fn action_for_rest_of_group(
    status: JobStatus,
    leader_only_signal: Option<i32>,
    must_end: EndScope,
) -> RestOfGroupAction {
    match status {
        JobStatus::Exited(_) | JobStatus::Killed(libc::SIGPIPE) => RestOfGroupAction::MayLive,
        JobStatus::Killed(signal) if is_termination_signal(signal) => {
            if leader_only_signal == Some(signal) {
                RestOfGroupAction::GetsSignal(signal)
            } else {
                RestOfGroupAction::MustEnd
            }
        }
        JobStatus::Killed(_) if must_end == EndScope::Leader => {
            RestOfGroupAction::GetsSignal(libc::SIGTERM)
        }
        JobStatus::Killed(_) => RestOfGroupAction::MustEnd,
    }
}

#[cfg(test)]
mod tests {
    use super::JobStatus::{Exited, Killed};
    use super::{EndScope, RestOfGroupAction, action_for_rest_of_group};
    use libc::{SIGHUP, SIGINT, SIGKILL, SIGPIPE, SIGSEGV, SIGTERM};

    #[test]
    fn the_leaders_end_decides_what_else_must_end() {
        for (status, leader_only_signal, must_end, rest) in [
            (Exited(1), Some(SIGTERM), EndScope::Group, RestOfGroupAction::MayLive),
            (Killed(SIGPIPE), None, EndScope::Leader, RestOfGroupAction::MayLive),
            (Killed(SIGINT), None, EndScope::Leader, RestOfGroupAction::MustEnd),
            (
                Killed(SIGTERM),
                Some(SIGTERM),
                EndScope::Group,
                RestOfGroupAction::GetsSignal(SIGTERM),
            ),
            (Killed(SIGTERM), Some(SIGHUP), EndScope::Group, RestOfGroupAction::MustEnd),
            (Killed(SIGKILL), None, EndScope::Leader, RestOfGroupAction::GetsSignal(SIGTERM)),
            (Killed(SIGSEGV), None, EndScope::Group, RestOfGroupAction::MustEnd),
        ] {
            assert_eq!(
                action_for_rest_of_group(status, leader_only_signal, must_end),
                rest,
                "{status:?}"
            );
        }
    }
}
