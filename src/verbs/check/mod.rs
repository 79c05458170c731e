//! `check`: tests locking on a temporary key, and reports settings that put locks at risk.

mod programs;
mod server;

use super::stdout::print;
use crate::cli::CheckArgs;
use crate::clock::BootTime;
use crate::config::{self, loose_password_file};
use crate::escape::escape;
use crate::exit_status::{Ending, ExitStatus};
use crate::lease::{Condition, Fingerprint, Holder, Key, OuterRuns, Period, Record, RunEnd, Token, Votes};
use crate::messages;
use crate::node::{
    Acquire, AwaitRelease, Denied, Endpoint, Extend, Facts, Fault, FaultKind, FinishedTick, Grant, INFO,
    MEMBERS, NEEDED, Never, Nodes, Release, Request, RunRecords, erase, run_alone,
};
use anyhow::Result;
use serde::Serialize;
use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

/// The TTL of the test lock, and the timeout of each request.
const TTL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Verdict {
    Ok,
    /// Locking works, but there is a risk.
    Warn,
    Fail,
    CannotTell,
}

#[derive(Serialize)]
struct Finding {
    verdict: Verdict,
    /// Empty if the finding is not about one node.
    node: String,
    about: &'static str,
    text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
}

#[derive(Default)]
struct Report {
    /// The node that new findings refer to; empty for general findings.
    node: String,
    findings: Vec<Finding>,
}

impl Report {
    fn say(&mut self, verdict: Verdict, about: &'static str, text: impl Into<String>, hint: &str) {
        let hint = Some(hint.to_owned()).filter(|hint| !hint.is_empty());
        self.findings.push(Finding { verdict, node: self.node.clone(), about, text: text.into(), hint });
    }
}

/// Prints a line per finding. If a run would fail, returns the status that the run would exit with.
pub(super) fn check(args: &CheckArgs) -> Result<Ending> {
    let key = config::key(Some(args.key.as_deref().unwrap_or("redlock-run".as_ref())))?;
    let (mut nodes, default_url) = config::nodes(&args.server)?;
    let mut report = Report::default();
    if default_url {
        let hint = "name one with --url, REDLOCK_RUN_URL or the settings file";
        let text = format!(
            "no Redis is named{}: using the local one, which other hosts do not share",
            config::remark_on_empty_url()
        );
        report.say(Verdict::Warn, "address", &text, hint);
    }
    // Treat all addresses of one cluster as a single node, as a run does.
    nodes.merge_clusters(&mut Never).expect("not interruptible");
    let (mut faults, mut servers) = (Vec::new(), Vec::new());
    for index in 0..nodes.count() {
        report.node = nodes.address(index).to_string();
        match examine(&mut nodes, index, &key, args.key.is_some(), &mut report) {
            Ok(facts) => servers.push(facts.get("run_id").cloned()),
            Err(fault) => faults.push(fault),
        }
    }
    report.node.clear();
    let named_twice = together(&nodes, &servers, &mut report);
    programs::look_for_others(&mut report);
    if let Some(file) = loose_password_file(&args.server) {
        let hint = format!("chmod go-rwx {}", escape(file.as_os_str().as_encoded_bytes()));
        report.say(Verdict::Warn, "password", "the password file can be read by others", &hint);
    }
    show(args.json, &report.findings)?;
    let needed = Votes::majority(nodes.count());
    let wrong = |finding: &Finding| matches!(finding.verdict, Verdict::Warn | Verdict::Fail);
    Ok(match faults.first() {
        Some(fault) if nodes.count() - faults.len() < needed => messages::status(fault.kind).into(),
        _ if named_twice => ExitStatus::Config.into(),
        _ if report.findings.iter().any(wrong) => ExitStatus::Negative.into(),
        _ => ExitStatus::Success.into(),
    })
}

/// Checks one node. Returns an error if the node cannot hold a lock.
fn examine(
    nodes: &mut Nodes,
    index: usize,
    key: &Key,
    is_job_key: bool,
    report: &mut Report,
) -> Result<Facts, Fault> {
    let began = BootTime::now();
    let life = try_lock_cycle(nodes, index, key);
    let took = BootTime::now().after(began);
    let facts = ask(nodes, index, INFO);
    let waited = match life {
        Ok(waited) => waited,
        Err(fault) if fault.kind == FaultKind::Denied(Denied::Key) && !is_job_key => {
            let text = format!("{} (of a made-up test lock)", fault.text);
            report.say(Verdict::CannotTell, "lock", text, "name the key of a job: redlock-run check KEY");
            return Err(fault);
        }
        Err(fault) => {
            let refused = matches!(fault.kind, FaultKind::Denied(Denied::Key | Denied::Command));
            let hint = if refused { Some(nodes.acl_line(index, key)) } else { fault.hint.clone() };
            report.say(Verdict::Fail, "lock", fault.text.clone(), &hint.unwrap_or_default());
            return Err(fault);
        }
    };
    let and_waited_for = if waited.is_ok() { ", renewed, waited for" } else { ", renewed" };
    let text = format!("a lock was taken{and_waited_for} and released in {:.1}ms", took.as_secs_f64() * 1e3);
    report.say(Verdict::Ok, "lock", text, "");
    if let Err(fault) = waited {
        let text = match fault.kind {
            FaultKind::Denied(Denied::NotOffered) => "the server has no BLPOP".to_owned(),
            _ => fault.text,
        };
        let text = format!("{text}: runs that wait for a lock will poll");
        report.say(Verdict::Warn, "waiting", text, "");
    }
    if let Ok(facts) = &facts {
        server::judge(facts, report);
        others(nodes, index, facts, report);
    } else {
        let text = "INFO failed or is denied: eviction, persistence and replicas are not checked";
        report.say(Verdict::CannotTell, "server", text, "");
    }
    server::encryption(nodes, index, report);
    Ok(facts.unwrap_or_default())
}

/// Checks the servers that could replace this one: replicas, and other addresses of its host name.
fn others(nodes: &mut Nodes, index: usize, facts: &Facts, report: &mut Report) {
    if facts.get("cluster_enabled").is_none_or(|enabled| enabled != "1") {
        server::replicas(nodes.address(index), facts, report);
        one_server(nodes, index, report);
    } else if let Ok(cluster) = ask(nodes, index, MEMBERS)
        && let Some((Endpoint::Tcp(host, port), replicas)) = cluster.weakest()
    {
        server::can_fail_over(&format!("{host}:{port}"), replicas, report);
    }
}

/// Checks that all addresses of a host name lead to one server, since each client uses the first that responds.
fn one_server(nodes: &Nodes, index: usize, report: &mut Report) {
    let mut servers: Vec<(String, String)> = Vec::new();
    let addresses = nodes.at_each_address(index);
    if addresses.len() < 2 {
        return;
    }
    for (ip, mut node) in addresses {
        let Ok(mut facts) = ask(&mut node, 0, INFO) else { continue };
        let id = facts.remove("run_id").unwrap_or_default();
        if servers.iter().all(|(known, _)| *known != id) {
            servers.push((id, ip.to_string()));
        }
    }
    if servers.len() > 1 {
        let ips: Vec<_> = servers.into_iter().map(|(_, ip)| ip).collect();
        let text = format!("this name leads to different servers: {}", ips.join(" and "));
        let hint = "name one of them; else two hosts may each get the lock from a different server";
        report.say(Verdict::Fail, "address", text, hint);
    }
}

fn ask<R: Request>(nodes: &mut Nodes, index: usize, request: R) -> Result<R::Reply, Fault> {
    nodes.ask_one(index, request, BootTime::now() + TTL, &mut Never).expect("not interruptible")
}

/// Acquires, renews, waits for, releases and erases a temporary lock. The inner result is that of the wait, whose
/// failure is not fatal: a run can poll instead.
fn try_lock_cycle(nodes: &mut Nodes, index: usize, key: &Key) -> Result<Result<(), Fault>, Fault> {
    let name = [key.as_bytes(), b":check:", Token::random().to_string().as_bytes()].concat();
    let (scratch, outer_runs) = (Key::scratch(name), OuterRuns::default());
    let holder = Holder::new("check", "redlock-run", std::process::id(), "check", None);
    let value = holder.new_attempt(SystemTime::now());
    let (token, period) = (value.token(), Period::new(TTL));
    let condition = Some(Condition::OncePer(period));
    let taken = Acquire {
        key: &scratch,
        token,
        value: Some(value),
        ttl: TTL,
        outer_runs: &outer_runs,
        condition,
        age: Duration::ZERO,
    };
    let mut waited = Ok(());
    let outcome = ask(nodes, index, taken).and_then(|grant| {
        let Grant::Taken { fencing, tick } = grant else { return Ok(()) };
        ask(nodes, index, Extend { key: &scratch, token, ttl: TTL, outer_runs: &outer_runs })?;
        let slots = std::slice::from_ref(&scratch);
        match ask(nodes, index, AwaitRelease { slots, longest: Duration::ZERO }) {
            Err(fault)
                if fault.kind.is_temporary() || fault.kind == FaultKind::Denied(Denied::NotOffered) =>
            {
                waited = Err(fault);
            }
            answer => drop(answer?),
        }
        let fencing = fencing.unwrap_or_default();
        let record = Some(Record::new(fencing, 0, RunEnd::Status(0), holder));
        let tick_record = Some(FinishedTick { command: Fingerprint::default(), ticks: vec![tick], period });
        let records = RunRecords { record, tick_record };
        ask(nodes, index, Release { key: &scratch, token, undoes: false, records: Some(&records) })?;
        Ok(())
    });
    let outcome = check_permissions(nodes, index, &scratch, outcome);
    let erased = ask(nodes, index, erase(&scratch));
    outcome.and(erased).map(|_| waited)
}

/// Tries each required Redis command separately, so that the error names the denied one, even if runs rarely use it.
fn check_permissions(
    nodes: &mut Nodes,
    index: usize,
    scratch: &Key,
    outcome: Result<(), Fault>,
) -> Result<(), Fault> {
    let missing = FaultKind::Denied(Denied::Command);
    if outcome.as_ref().is_err_and(|fault| fault.kind != missing) {
        return outcome;
    }
    let refused = |command: &&'static str| ask(nodes, index, run_alone(scratch, command)).err();
    NEEDED.iter().filter_map(refused).find(|fault| fault.kind == missing).map_or(outcome, Err)
}

/// Checks the nodes as a group. Returns `true` if two are the same server, in which case no run would start.
fn together(nodes: &Nodes, servers: &[Option<String>], report: &mut Report) -> bool {
    let count = nodes.count();
    if count == 1 {
        return false;
    }
    let (usable, needed) = (servers.len(), Votes::majority(count));
    let verdict = match usable {
        _ if usable == count => Verdict::Ok,
        _ if usable >= needed => Verdict::Warn,
        _ => Verdict::Fail,
    };
    let text = format!("{usable} of {count} nodes can hold a lock, {needed} are needed");
    report.say(verdict, "majority", text, "");
    if count.is_multiple_of(2) {
        let text = format!("{count} nodes tolerate no more failures than {} nodes do", count - 1);
        report.say(Verdict::Warn, "majority", text, "add or remove one node");
    }
    let named_twice =
        servers.iter().flatten().any(|id| servers.iter().flatten().filter(|other| *other == id).count() > 1);
    if named_twice {
        let text = "two of the addresses lead to the same server";
        report.say(Verdict::Fail, "majority", text, "the nodes of one lock must be independent servers");
    }
    named_twice
}

fn show(json: bool, findings: &[Finding]) -> Result<()> {
    let mut out = String::new();
    for finding in findings {
        if json {
            let _ = writeln!(out, "{}", serde_json::to_string(finding)?);
            continue;
        }
        let verdict = match finding.verdict {
            Verdict::Ok => "ok",
            Verdict::Warn => "warn",
            Verdict::Fail => "FAIL",
            Verdict::CannotTell => "?",
        };
        let node = if finding.node.is_empty() { String::new() } else { format!("{}: ", finding.node) };
        let _ = writeln!(out, "{verdict:5} {:12} {node}{}", finding.about, finding.text);
        if let Some(hint) = &finding.hint {
            let _ = writeln!(out, "{:5} {:12} hint: {hint}", "", "");
        }
    }
    print(out.as_bytes())
}
