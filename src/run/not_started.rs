//! Records in Redis that a `--schedule` run could not start, because its command is missing or not
//! executable. Without that record, monitoring would never learn of a new job whose command is not
//! in cron's `PATH`.

use crate::client::{NoInterrupt, Nodes};
use crate::clock::BootTime;
use crate::config::RunConfig;
use crate::duration::{millis_since_1970, whole_millis};
use crate::exit_status::ExitStatus;
use crate::protocol::RecordNotStarted;
use crate::secrets::program_name_only;
use crate::stored::{Holder, RecordedEnd, RunRecord};
use std::time::SystemTime;

/// Records the failed start with one request. The result is ignored, because the run exits with
/// `status` whatever Redis answers.
pub(super) fn record_failed_start(config: &RunConfig, nodes: &mut Nodes, status: ExitStatus) {
    let Some((_, tick)) = config.schedule_and_tick() else { return };
    let now = SystemTime::now();
    let holder = Holder {
        program: program_name(config.argv[0].to_bytes()),
        ..config.options.holder.clone()
    };
    let holder = holder.lock_value_for_new_attempt(now).holder().clone();
    let ended = millis_since_1970(now);
    let splay = Some(whole_millis(config.ticks.splay)).filter(|splay| *splay > 0);
    let record = &RunRecord {
        not_started: true,
        splay,
        ..RunRecord::new(0, ended, RecordedEnd::Status(status as u8), holder)
    };
    let _ = nodes.ask_all_nodes(
        RecordNotStarted { key: config.options.key(), tick, record },
        BootTime::NEVER,
        &mut NoInterrupt,
    );
}

/// Returns the program name to store for `command`.
///
/// A command that cannot be found may be a whole shell line, an assignment or a URL, so only its
/// first word is stored. The rest may contain a password.
fn program_name(command: &[u8]) -> String {
    let name = program_name_only(command);
    let name = String::from_utf8_lossy(&name);
    Holder::new("", "", 0, name.rsplit('/').next().unwrap_or(&name), None).program
}
