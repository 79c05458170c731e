//! An index of public bug reports against other lock wrappers and libraries, limited to those that
//! need only one server and no terminal. Most are tested in other modules; the rest are tested
//! here.
//!
//! | report | test |
//! |---|---|
//! | hashicorp/consul#2022: the shell dies, its job keeps running | `release::a_job_that_was_stopped_keeps_its_lock_until_its_last_process_is_gone` |
//! | tiian/flom#15: the lock is released while the job cleans up | `release::a_job_that_cleans_up_for_longer_than_its_ttl_keeps_its_lock` |
//! | fish-shell/fish-shell#4007: a handler is installed for an ignored signal | `transparency::ignored_and_blocked_signals_of_the_job_are_those_of_a_direct_run` |
//! | hashicorp/consul#1210, #2489: a signal that kills only the wrapper | `signals::each_signal_reaches_the_job_exactly_once` |
//! | box/etcdb#28: the renewer outlives the holder | `signals::nothing_that_extends_the_lock_outlives_a_killed_wrapper` |
//! | MagnaCapax/PMSS#905: a daemon left by the job blocks the wrapper | `release::a_job_that_leaves_a_daemon_returns_at_once_and_the_daemon_lives` |
//! | hashicorp/consul#947: the exit code is lost | `exit_status::every_exit_code_is_passed_through` |
//! | openclaw/openclaw#24866: a missing command keeps the lock | `exit_status::a_command_that_does_not_exist_exits_127_without_locking` |
//! | simstudioai/sim#6864: a lost reply leaves the lock held | `lost_replies::a_lock_whose_reply_was_lost_is_given_back` |
//! | hashicorp/consul#9788: the job runs beyond the lease | `deadline::*` |
//! | craftcms/cms#11658: the release hangs | `release::a_release_that_finds_redis_stopped_gives_up_after_15_seconds_and_keeps_the_jobs_status` |
//! | linagora/cozy-stack#4911: one failed renewal is a lost lock | `renewal::one_failed_extension_is_repeated_until_it_succeeds` |
//! | Azure/AzureCacheForRedis#17: idle connections are cut | `renewal::idle_connections_may_be_cut_between_extensions` |
//! | mike-marcacci/node-redlock#296: the lease is counted from the first attempt | `wait::a_lease_counts_from_the_attempt_that_won_it` |
//! | kvz/cronlock#11: a crashed holder blocks others for a long time | `wait::a_waiter_takes_a_dead_holders_lock_when_its_lease_is_over` |
//! | langgenius/dify#32297: the release hides the job's failure | `lease_loss::a_lost_lock_does_not_hide_the_jobs_own_failure` |
//! | taskforcesh/bullmq#3351: missing rights show at the renewal | `acl::*` |
//! | Openpanel-dev/groupmq#16: NOSCRIPT for hours | `renewal::flushed_scripts_are_sent_again_unseen` |
//! | StackExchange/StackExchange.Redis#2264: READONLY | `refusals::*` |
//! | redis/redis#4561: LOADING | `refusals::*` |
//! | redis/redis#8623: OOM | `faults::a_redis_that_is_out_of_memory_still_grants_the_lock`, `renewal::a_holder_goes_on_under_memory_pressure` |
//! | mike-marcacci/node-redlock#107: the key holds another data type | `faults::a_list_at_the_key_exits_76_at_once_and_is_kept` |
//! | laravel/horizon#1738, ShedLock#65: no expiry, sub-second leases | `free_lock::a_lock_of_another_tool_is_busy_and_is_left_alone`, and here |
//! | redis-rs#517 and others: special characters in passwords | `passwords::passwords_with_any_character_work`, `bad_input::an_invalid_url_exits_64_and_shows_no_password` |
//! | ioredis#1211, lettuce#1379: start-up commands need rights | `acl::the_rights_in_the_hint_are_enough_for_the_whole_life_of_a_lock` |
//! | discourse/discourse#17886: a storm of polls | `contention::many_waiters_all_get_the_lock_without_flooding_redis` |
//! | ClusterLabs/resource-agents#1400: passwords in logs | `output::no_message_shows_a_password` |
//! | etcd-io/etcd#10840: the wrapper drops environment variables | here |
//! | hashicorp/consul#776, BOINC/boinc#6225: the wrapper consumes the job's options | `cli::everything_from_the_first_non_option_on_belongs_to_the_job` |
//! | jamesrwhite/minicron#276: busy looks like failure or success | `exit_status::a_busy_lock_is_distinguishable_from_a_job_that_exits_75` |
//! | etcd-io/etcd#4740, #12138: Redis down looks like busy | `faults::*`, and here |
//! | dada-mail#969: mails every minute | `output::success_prints_nothing_of_ours` |

use std::time::Duration;

use crate::support::jobs::{KEY, retry_if_stalled, sh};
use crate::support::server::free_port;
use crate::support::{Run, Server};

/// etcd-io/etcd#10840.
#[test]
fn the_job_gets_the_callers_environment_plus_the_documented_variables() {
    let server = Server::start();
    let run = |args: &[&str]| {
        Run::of(args[0], &args[1..])
            .env("REDLOCK_RUN_URL", server.url())
            .env("REDIS_URL", "redis://app")
            .env("ODD", "a\nb=c")
            .env("EMPTY", "")
            .finish()
    };
    let direct = run(&["env", "-0"]);
    let wrapped = run(&["redlock-run", "--key", KEY, "env", "-0"]);
    let lines = |outcome: &crate::support::Outcome| -> Vec<String> {
        let text = outcome.stdout_text();
        let is_relevant = |entry: &&str| !entry.is_empty() && !entry.starts_with("TEST_RUN_MARK=");
        text.split('\0').filter(is_relevant).map(String::from).collect()
    };
    let (before, after) = (lines(&direct), lines(&wrapped));
    for entry in &before {
        assert!(after.contains(entry), "{entry:?} is gone");
    }
    let mut added: Vec<&str> = after
        .iter()
        .filter(|entry| !before.contains(entry))
        .filter_map(|entry| entry.split_once('=').map(|(name, _)| name))
        .collect();
    added.sort_unstable();
    let expected = ["FENCING_TOKEN", "HELD", "KEY", "LEASE_MS", "TOKEN"];
    assert_eq!(added, expected.map(|name| format!("REDLOCK_RUN_{name}")));
    direct.any_output().expect_status(0);
    wrapped.any_output().expect_status(0);
}

/// viafintech/cronlocker#10: callers must be able to tell a failure from a skipped run.
#[test]
fn down_busy_and_failed_are_three_different_statuses() {
    let server = Server::start();
    let port = free_port();
    sh(&server, &["-n"], "exit 1").finish().expect_status(1);
    server.redis.send(&["SET", KEY, "foreign"]);
    sh(&server, &["-n"], "exit 1").finish().any_output().expect_status(75);
    let url = format!("redis://127.0.0.1:{port}");
    sh(&server, &["-n", "--url", &url], "exit 1").finish().any_output().expect_status(69);
    // -E 0 makes a busy lock a success, but must not hide that Redis is down.
    sh(&server, &["-n", "-E", "0", "--url", &url], "exit 1")
        .finish()
        .stderr_contains("cannot reach Redis")
        .expect_status(69);
}

/// zenstruck/schedule-bundle#90: by default, a lock only prevents overlap and is free as soon as
/// the job ends.
#[test]
fn two_runs_one_after_the_other_both_run() {
    let server = Server::start();
    for _ in 0..2 {
        sh(&server, &["-n"], "echo ran").finish().stdout("ran\n").expect_status(0);
    }
}

/// lukas-krecan/ShedLock#65: leases below a second are truncated to 0.
#[test]
fn leases_below_a_second_work() {
    let server = Server::start();
    let Some(outcome) = retry_if_stalled(Duration::from_millis(300), || {
        sh(&server, &["--ttl", "900ms"], "sleep 2.2; echo ran").finish()
    }) else {
        return;
    };
    outcome.stdout("ran\n").within(Duration::from_secs(15)).expect_status(0);
    assert!(!server.redis.exists(KEY));
}

/// ionelmc/python-redis-lock#59, redisson#1098: side keys end up in other hash slots.
#[test]
fn keys_with_braces_work_like_any_other() {
    let server = Server::start();
    for key in ["{a}b", "a}b", "{}x", "a{}b", "{job}"] {
        Run::on(&server, ["-n", "--key", key, "true"]).finish().expect_status(0);
        assert!(!server.redis.exists(key));
    }
}
