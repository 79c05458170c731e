//! The job: how it is started, gets its signals, and ends. Knows nothing of Redis.
//!
//! ```text
//! redlock-run   main thread: one poll loop over file descriptors; passes signals on, waits for the end
//!  └ guard      forked first, while there is one thread: parent and subreaper of everything below
//!     └ job     forked by the guard, and executed when there is a lock
//! ```
//!
//! A wrapper that is killed or stopped cannot end the job. So the job's parent is a small process of its own, the *guard*.
//! It is a *subreaper*: descendants whose parents died become its children, also those that have moved to another session.
//! The job's first process, the *leader*, stays a zombie until the guard reaps it. Until then no other process can get its
//! pid or its group, and a KILL cannot hit the wrong one.
//!
//! Wrapper and guard communicate in two ways. Messages (`message`) tell what happened: they arrive in order, also when
//! their sender is dead. Shared memory (`shared_state`) holds what a process must know as it is now: how long the lease
//! lasts, and how much of the job has to end. A process that was stopped for a while would kill a healthy job if it went by
//! an old message.
//!
//! | what fails | who ends the job |
//! |---|---|
//! | the wrapper dies | the guard, which then releases the lock |
//! | the guard dies | the kernel kills the leader (`PR_SET_PDEATHSIG`); the wrapper gets the rest as its children, and ends it |
//! | the guard hangs at the deadline | the wrapper kills all that is below the guard, then the guard |
//! | there is no guard (`--no-guard`) | the wrapper |
//!
//! Signals go only to processes whose pid cannot have been reused. The leader, its group (if it was made for the job) and
//! direct children have not been reaped by their parent. When the lease is over, a pidfd holds each other descendant.
//!
//! # Files
//!
//! Each file uses only those below it.
//!
//! | file | its job |
//! |---|---|
//! | `start` | makes everything ready for a job, then starts it |
//! | `supervise` | the wrapper's loop while there is a job |
//! | `parent`, `forward` | what that loop does with the job's parent, which may be late · with signals |
//! | `guard` | the second process |
//! | `shutdown` | decides which processes of the job must end now, and signals them |
//! | `terminal` | whether the job uses the terminal, and its modes before and after |
//! | `launch` | forks the job: everything between fork and exec |
//! | `message`, `shared_state` | what wrapper and guard tell each other · memory that they share |
//! | `tree`, `process` | the job's processes · single processes, as `/proc` shows them |
//! | `signals` | signals that the wrapper gets |
//! | `inherited` | how the caller left signals and descriptors |
//! | `sys` | system calls |
//! | `environment`, `end` | what the job finds in its environment · how a job ended |

mod end;
mod environment;
mod forward;
mod guard;
pub mod inherited;
mod launch;
mod message;
mod parent;
mod process;
mod shared_state;
mod shutdown;
mod signals;
mod start;
mod supervise;
mod sys;
mod terminal;
mod tree;

pub use end::{End, EndReason, JobStatus};
pub use guard::ReleaseLock;
pub use launch::Policy;
pub use process::was_started_by;
pub use shared_state::SharedState;
pub use signals::{Arrived, Signals, signal_name, signal_number};
pub use start::{Prepared, StartError};
pub use supervise::{Job, JobEvent};
pub use sys::{die_of, exit_now};
