//! Human-readable descriptions of locks and runs.

use super::state::{Run, Standing, State};
use crate::calendar::local;
use crate::duration::show;
use crate::escape::escape;
use crate::messages::how_it_ended;
use std::time::{Duration, SystemTime};

/// `held 5m12s by ci@runner-7 (pid 4211, deploy.sh)`
pub(super) fn standing(state: &State) -> String {
    let mut text = match (state.state, &state.holder) {
        (Standing::Free, _) => return "free".to_owned(),
        (Standing::NotALock, _) => {
            return format!("holds a {}", escape(state.r#type.as_deref().unwrap_or_default().as_bytes()));
        }
        (Standing::Held, None) => "held by another tool".to_owned(),
        (Standing::Held, Some(holder)) => {
            let since = state.held_for_ms.map(|ms| format!(" {}", show(Duration::from_millis(ms))));
            let note = holder.note.as_ref().map(|note| format!(", {}", escape(note.as_bytes())));
            let (since, note) = (since.unwrap_or_default(), note.unwrap_or_default());
            format!("held{since} by {}{note}", holder.describe())
        }
    };
    if state.expires_in_ms == Some(serde_json::Value::Null) {
        text.push_str(", has no expiry");
    }
    text
}

/// `ok, yesterday 17:02, 3m40s, ci@runner-4`
pub(super) fn last(run: Option<&Run>) -> String {
    run.map_or_else(
        || "-".to_owned(),
        |run| columns(run).into_iter().flatten().collect::<Vec<_>>().join(", "),
    )
}

/// A run's result, end time, duration (`None` if the clocks disagree) and holder.
pub(super) fn columns(run: &Run) -> [Option<String>; 4] {
    let took = run.took_ms.map(|ms| show(Duration::from_millis(ms)));
    let holder = escape(run.record.holder.user_at_host.as_bytes());
    [Some(how_it_ended(&run.record.end)), Some(when(run.record.ended_at())), took, Some(holder)]
}

/// `today 03:00`, `yesterday 17:02`, `2026-11-30 17:02`: the time on this host's clock.
pub(super) fn when(time: SystemTime) -> String {
    let time = local(time);
    match local(SystemTime::now()).date().duration_since(time.date()).as_hours() / 24 {
        0 => time.strftime("today %H:%M").to_string(),
        1 => time.strftime("yesterday %H:%M").to_string(),
        _ => time.strftime("%Y-%m-%d %H:%M").to_string(),
    }
}
