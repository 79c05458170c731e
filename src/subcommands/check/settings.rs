//! Reports connection settings that are missing or have no effect.

use super::{CheckReport, FindingSeverity};
use crate::cli::ServerArgs;
use crate::config::{self, RepeatedSetting, ServerSetup};

pub(super) fn check_settings(args: &ServerArgs, setup: &ServerSetup, report: &mut CheckReport) {
    if setup.default_url {
        let hint = "set the Redis URL with --url, REDLOCK_RUN_URL or the config file";
        let text = format!(
            "no Redis URL is set{}: using the local one, which other hosts do not share",
            config::remark_on_empty_url()
        );
        report.add_finding(FindingSeverity::Warn, "address", &text, hint);
    }
    for (name, instead) in config::ignored_variables(args) {
        report.add_finding(
            FindingSeverity::Warn,
            "variable",
            format!("{name} is set, but it is ignored in the environment"),
            instead,
        );
    }
    for setting in &setup.ignored_tls {
        let hint = config::IgnoredTlsSetting::HINT;
        report.add_finding(FindingSeverity::Warn, "encryption", setting.to_string(), hint);
    }
    // The line itself is not shown: it may contain a password.
    for place in &setup.malformed_lines {
        let text = format!("{place} is ignored: it starts with '-' and is not a setting");
        let hint = "use NAME=VALUE without a dash, as in REDLOCK_RUN_URL=ADDRESS";
        report.add_finding(FindingSeverity::Warn, "config", text, hint);
    }
    // This is no warning, because appending a line is a common way to change a setting.
    for RepeatedSetting { place, is_url } in &setup.repeated_settings {
        let advice = if *is_url { "; to use several servers, put them on one line" } else { "" };
        let text = format!("{place} overrides an earlier line{advice}");
        report.add_finding(FindingSeverity::Ok, "config", text, "");
    }
}
