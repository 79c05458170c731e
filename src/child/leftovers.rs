//! How the leader ends decides what else has to end before the lock may be released:
//!
//! | the leader | what else must end | signal to the rest |
//! |---|---|---|
//! | exits, or dies of PIPE (`… \| head`) | its group if the job was asked to end, otherwise nothing | |
//! | dies of HUP, INT, QUIT or TERM | its group | that signal, if only the leader got it |
//! | dies of any other signal: killed, crashed | its group | TERM, unless the group was already required to end |
//!
//! Whenever the leader's group must end, so must the job's other groups in the same session, such as the one that
//! timeout(1) creates. They get TERM once their parent has ended. All get KILL after `--kill-after`. A daemon in its
//! own session keeps running.

use super::end::JobStatus;
use super::shared_state::MustEnd;
use super::signals::asks_to_end;

/// What the end of the leader means for the rest of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rest {
    MayLive,
    /// The group must end. We send no signal, because it has probably received one already.
    MustEnd,
    /// It must end, too, and gets this signal.
    Gets(i32),
}

/// The table in this module's documentation.
pub(super) fn rest_of_group(status: JobStatus, only_leader_got: Option<i32>, must_end: MustEnd) -> Rest {
    match status {
        JobStatus::Exited(_) | JobStatus::Killed(libc::SIGPIPE) => Rest::MayLive,
        JobStatus::Killed(signal) if asks_to_end(signal) => {
            if only_leader_got == Some(signal) {
                Rest::Gets(signal)
            } else {
                Rest::MustEnd
            }
        }
        JobStatus::Killed(_) if must_end == MustEnd::Leader => Rest::Gets(libc::SIGTERM),
        JobStatus::Killed(_) => Rest::MustEnd,
    }
}

#[cfg(test)]
mod tests {
    use super::JobStatus::{Exited, Killed};
    use super::{MustEnd, Rest, rest_of_group};
    use libc::{SIGHUP, SIGINT, SIGKILL, SIGPIPE, SIGSEGV, SIGTERM};

    #[test]
    fn the_leaders_end_decides_what_else_must_end() {
        for (status, only_leader_got, must_end, rest) in [
            (Exited(1), Some(SIGTERM), MustEnd::Group, Rest::MayLive),
            (Killed(SIGPIPE), None, MustEnd::Leader, Rest::MayLive),
            (Killed(SIGINT), None, MustEnd::Leader, Rest::MustEnd),
            (Killed(SIGTERM), Some(SIGTERM), MustEnd::Group, Rest::Gets(SIGTERM)),
            (Killed(SIGTERM), Some(SIGHUP), MustEnd::Group, Rest::MustEnd),
            (Killed(SIGKILL), None, MustEnd::Leader, Rest::Gets(SIGTERM)),
            (Killed(SIGSEGV), None, MustEnd::Group, Rest::MustEnd),
        ] {
            assert_eq!(rest_of_group(status, only_leader_got, must_end), rest, "{status:?}");
        }
    }
}
