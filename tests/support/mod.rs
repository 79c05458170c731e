//! Test helpers: private Redis servers, network faults, runs with a clean environment, real
//! terminals, and waiting for conditions.

#[allow(dead_code)] // Not used by the other test programs.
pub(crate) mod balancer;
pub(crate) mod bash;
pub(crate) mod certificates;
pub(crate) mod client;
pub(crate) mod cluster;
#[allow(dead_code)] // Not used by the other test programs.
pub(crate) mod configured;
pub(crate) mod container;
pub(crate) mod dns;
pub(crate) mod downloads;
pub(crate) mod fake;
#[allow(dead_code)] // Not used by the trials and chaos programs.
pub(crate) mod far;
#[allow(dead_code)] // Parts are used only by other test programs.
pub(crate) mod flavour;
pub(crate) mod freezer;
pub(crate) mod hang;
pub(crate) mod host;
pub(crate) mod job_dir;
pub(crate) mod jobs;
pub(crate) mod lanes;
pub(crate) mod lease;
#[allow(dead_code)] // Not used by the other test programs.
pub(crate) mod links;
#[allow(dead_code)] // Parts are used only by other test programs.
pub(crate) mod moment;
#[allow(dead_code)] // Parts are used only by other test programs.
pub(crate) mod network;
pub(crate) mod outcome;
#[allow(dead_code)] // Not used by the other test programs.
pub(crate) mod past;
pub(crate) mod proc;
#[allow(dead_code)] // Parts are used only by other test programs.
pub(crate) mod program;
pub(crate) mod proxy;
pub(crate) mod pty;
pub(crate) mod pump;
pub(crate) mod resp;
#[allow(dead_code)] // Parts are used only by other test programs.
pub(crate) mod rng;
pub(crate) mod run;
pub(crate) mod running;
pub(crate) mod scratch;
mod seccomp;
pub(crate) mod sentinels;
pub(crate) mod server;
mod signals;
mod skipped;
#[allow(dead_code)] // Not used by the other test programs.
pub(crate) mod snapshot;
pub(crate) mod stalls;
pub(crate) mod tools;
pub(crate) mod wait;

pub(crate) use client::Client;
pub(crate) use job_dir::JobDir;
#[allow(unused_imports)] // Not used by the other test programs.
pub(crate) use lanes::{crowd, in_parallel};
pub(crate) use outcome::Outcome;
pub(crate) use proc::Process;
pub(crate) use proxy::Proxy;
pub(crate) use pump::Mode;
pub(crate) use run::Run;
pub(crate) use running::Running;
pub(crate) use server::Server;
pub(crate) use skipped::skip;
pub(crate) use wait::wait_until;

/// How often to repeat a trial: `REDLOCK_TRIALS`, or `default`.
#[allow(dead_code)] // Not used by the trials program, which has its own count.
pub(crate) fn trials(default: u32) -> u32 {
    std::env::var("REDLOCK_TRIALS")
        .map_or(default, |count| count.parse().expect("REDLOCK_TRIALS is a number"))
}
