//! The message and the exit status for a Redis fault or an operating system error.

use crate::child::StartError;
use crate::client::{Fault, FaultKind};
use crate::config::{CannotRunReason, DEFAULT_URL, SETTINGS_FILE, remark_on_empty_url};
use crate::escape::escape;
use crate::exit_status::{ExitStatus, ProgramExit, UserError};
use crate::stderr::{self, Message, describe_io_error};

/// Formats an operating system error: the chain of causes on one line, never a backtrace, and a
/// hint if one applies.
pub fn system_error_message(error: &anyhow::Error) -> Message {
    let mut words = Vec::new();
    let mut number = None;
    for cause in error.chain() {
        let refused = cause.downcast_ref::<std::io::Error>();
        number = number.or(refused.and_then(std::io::Error::raw_os_error));
        words.push(refused.map_or_else(|| cause.to_string(), describe_io_error));
    }
    let fact = escape(words.join(": ").as_bytes());
    let next = match number {
        Some(libc::EMFILE) => "raise the limit of open files (ulimit -n)",
        Some(libc::EAGAIN) => {
            "raise the limit of processes (ulimit -u, or pids.max of the control group)"
        }
        Some(libc::ENOMEM) => {
            "free memory, or raise the limit (ulimit -v, or memory.max of the control group)"
        }
        Some(libc::ENOSPC) => "free space on the disk",
        _ => {
            let hint = error.downcast_ref::<StartError>().and_then(|error| error.hint);
            return Message { fact, hint: hint.map(str::to_owned) };
        }
    };
    Message::new(fact).hint(next)
}

/// Formats the message for a failed Redis request, with its hint. `default_url` is true if the user
/// has configured no Redis address.
pub fn fault_message(fault: &Fault, default_url: bool) -> Message {
    let Fault { node, text, .. } = fault;
    let fact = match fault.kind {
        // The fault covers several nodes, and its text already names them.
        _ if node.is_empty() => text.clone(),
        FaultKind::Denied(_) => format!("Redis refused {text}"),
        FaultKind::NoAnswer => format!("cannot reach Redis at {node}: {text}"),
        _ => format!("Redis at {node}: {text}"),
    };
    let default = || {
        (default_url && fault.kind == FaultKind::NoAnswer).then(|| {
            format!("this is the default address{}; {}", remark_on_empty_url(), hint_to_set_url())
        })
    };
    Message { fact, hint: fault.hint.clone().or_else(default) }
}

/// Like [`fault_message`], with `consequence` at the end of the first line, before the hint.
pub fn fault_message_with_consequence(
    why: &Fault,
    default_url: bool,
    consequence: &str,
) -> Message {
    let mut message = fault_message(why, default_url);
    let end_of_line = message.fact.find('\n').unwrap_or(message.fact.len());
    message.fact.insert_str(end_of_line, consequence);
    message
}

/// Completes the `message` of a fault that will not be retried. A slow link looks like a dead
/// server, so a timeout gets a hint at the options that tell them apart.
pub fn with_timeout_hint(message: Message, fault: &Fault) -> Message {
    if fault.is_timeout() {
        message.hint("if the link to Redis is slow, raise --command-timeout and --connect-timeout")
    } else {
        message
    }
}

fn hint_to_set_url() -> String {
    format!("set REDLOCK_RUN_URL=redis://HOST, or put it in {SETTINGS_FILE}")
}

/// Warns that the default address is in use. Runs on different hosts then do not exclude each
/// other, because each locks in its own Redis.
pub fn warn_that_no_url_is_set() {
    let fact = format!(
        "no Redis URL is set{}: using {DEFAULT_URL} on this host, which other hosts do not share",
        remark_on_empty_url()
    );
    stderr::say(&Message::new(fact).hint(hint_to_set_url()));
}

/// The exit status after execve(2) failed with `errno`.
pub fn status_for_exec_error(errno: i32) -> ExitStatus {
    match CannotRunReason::from_errno(errno) {
        CannotRunReason::NotFound => ExitStatus::NotFound,
        CannotRunReason::NotExecutable(_) => ExitStatus::NotExecutable,
    }
}

/// Prints a fatal fault and returns its exit status.
pub fn report_fatal_fault(fault: &Fault, default_url: bool) -> ProgramExit {
    stderr::say(&with_timeout_hint(fault_message(fault, default_url), fault));
    exit_status_of_fault(fault.kind).into()
}

/// Prints `error` with its hint, and returns the exit status for it.
pub fn report_error(error: &anyhow::Error) -> ProgramExit {
    let Some(error) = error.downcast_ref::<UserError>() else {
        stderr::say(&system_error_message(error));
        return ExitStatus::System.into();
    };
    stderr::say(&error.message);
    error.status.into()
}

/// The exit status for a fault that retries did not resolve.
pub const fn exit_status_of_fault(kind: FaultKind) -> ExitStatus {
    match kind {
        FaultKind::NoAnswer | FaultKind::CannotServe | FaultKind::Migrating | FaultKind::Tie => {
            ExitStatus::Unavailable
        }
        FaultKind::Denied(_) | FaultKind::Untrusted => ExitStatus::Denied,
        FaultKind::NotALock | FaultKind::NotRedis => ExitStatus::NotALock,
        FaultKind::Misconfigured => ExitStatus::Config,
        FaultKind::Interrupted => ExitStatus::Bug,
    }
}
