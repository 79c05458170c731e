//! The findings of `check`, and their output as text or JSON.

use crate::stderr::Message;
use crate::subcommands::stdout::print;
use anyhow::Result;
use serde::Serialize;
use std::collections::HashSet;
use std::fmt::Write as _;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum FindingSeverity {
    Ok,
    /// Locking works, but there is a risk.
    Warn,
    Fail,
    CannotTell,
}

pub(super) struct Finding {
    verdict: FindingSeverity,
    /// The addresses of the servers that the finding is about. Only the masters of a cluster share
    /// a finding.
    pub(super) servers: Vec<String>,
    pub(super) about: &'static str,
    text: String,
    hint: Option<String>,
}

impl Finding {
    pub(super) fn says_the_same_as(&self, other: &Self) -> bool {
        (self.verdict, self.about, &self.text, &self.hint)
            == (other.verdict, other.about, &other.text, &other.hint)
    }

    /// Returns one object for each server, so that `node` is never more than one address.
    fn to_json_objects(&self) -> impl Iterator<Item = JsonFinding<'_>> {
        let servers = self.servers.iter().map(String::as_str);
        servers.chain(self.servers.is_empty().then_some("")).map(|node| JsonFinding {
            verdict: self.verdict,
            node,
            about: self.about,
            text: &self.text,
            hint: self.hint.as_deref(),
        })
    }
}

#[derive(Serialize)]
struct JsonFinding<'a> {
    verdict: FindingSeverity,
    /// Empty if the finding is not about one server.
    node: &'a str,
    about: &'a str,
    text: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<&'a str>,
}

#[derive(Default)]
pub(super) struct CheckReport {
    /// The address of the server that is being checked, which is copied into each new finding.
    pub(super) server: Option<String>,
    pub(super) findings: Vec<Finding>,
}

impl CheckReport {
    pub(super) fn has_problem(&self) -> bool {
        let mut verdicts = self.findings.iter().map(|finding| finding.verdict);
        verdicts.any(|verdict| matches!(verdict, FindingSeverity::Warn | FindingSeverity::Fail))
    }

    pub(super) fn has_finding(&self, about: &str, server: &str) -> bool {
        let on_subject = self.findings.iter().filter(|finding| finding.about == about);
        on_subject.flat_map(|finding| &finding.servers).any(|named| named == server)
    }

    pub(super) fn warn(&mut self, about: &'static str, Message { fact, hint }: Message) {
        self.add_finding(FindingSeverity::Warn, about, fact, &hint.unwrap_or_default());
    }

    pub(super) fn add_finding(
        &mut self,
        verdict: FindingSeverity,
        about: &'static str,
        text: impl Into<String>,
        hint: &str,
    ) {
        let hint = Some(hint.to_owned()).filter(|hint| !hint.is_empty());
        self.findings.push(Finding {
            verdict,
            servers: Vec::from_iter(self.server.clone()),
            about,
            text: text.into(),
            hint,
        });
    }
}

pub(super) fn print_findings(json: bool, findings: &[Finding]) -> Result<()> {
    let mut out = String::new();
    // Several servers often need the same advice. In JSON, each object keeps its hint.
    let mut printed_hints = HashSet::new();
    for finding in findings {
        if json {
            for object in finding.to_json_objects() {
                let _ = writeln!(out, "{}", serde_json::to_string(&object)?);
            }
            continue;
        }
        let verdict = match finding.verdict {
            FindingSeverity::Ok => "ok",
            FindingSeverity::Warn => "warn",
            FindingSeverity::Fail => "FAIL",
            FindingSeverity::CannotTell => "?",
        };
        let servers =
            finding.servers.join(", ") + if finding.servers.is_empty() { "" } else { ": " };
        let _ = writeln!(out, "{verdict:5} {:12} {servers}{}", finding.about, finding.text);
        let new_hint = finding.hint.iter().filter(|hint| printed_hints.insert(*hint));
        for hint in new_hint.flat_map(|hint| hint.lines()) {
            let _ = writeln!(out, "{:5} {:12} hint: {hint}", "", "");
        }
    }
    print(out.as_bytes())
}
