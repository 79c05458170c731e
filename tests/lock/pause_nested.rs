//! `pause` beside nested runs, slots, `acquire` and failing nodes.

use std::time::Duration;

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use super::waiters::{Waiters, end};
use crate::support::jobs::Gate;
use crate::support::wait::SOON;
use crate::support::{Mode, Proxy, Run, Running, Server, wait_until};

/// One node or three.
struct Servers(Vec<Server>);

impl Servers {
    fn of(nodes: usize) -> Self {
        Self((0..nodes).map(|_| Server::start()).collect())
    }

    fn urls(&self) -> String {
        self.0.iter().map(Server::url).collect::<Vec<_>>().join(" ")
    }

    fn run(&self, line: &str) -> Run {
        Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", self.urls())
    }

    /// A run whose job has started, and runs `script` when the gate opens.
    fn job(&self, options: &str, gate: &Gate, script: &str) -> Running {
        let script = format!("echo $$; {}; {script}", gate.wait());
        let args = options.split(' ').chain(["-c", &script]);
        let mut run = Run::without_url(args).env("REDLOCK_RUN_URL", self.urls()).spawn();
        run.job();
        run
    }

    /// A pause that waits for a job.
    fn waiting_pause(&self, names: &str) -> Running {
        let mut pause = self.run(&format!("pause -w 15s {names}")).spawn();
        pause.wait_for_stderr("waiting for ");
        pause
    }

    fn gate(&self) -> Gate {
        Gate::new(&self.0[0])
    }
}

#[track_caller]
fn succeeds(mut run: Running) {
    run.finish().any_output().expect_status(0);
}

#[test]
fn a_job_that_a_pause_waits_for_gets_its_nested_locks_and_no_other_run_does() {
    let nested = [
        "redlock-run -k child true",
        "redlock-run -n -k child -- redlock-run -n -k grandchild true",
        "redlock-run -n -s -k child true",
        "redlock-run -n --slots 2 -k child true",
        "redlock-run -n --once-per 1h -k child true",
        "redlock-run release --token $(redlock-run acquire -n --ttl 1m child) child",
    ];
    for (nodes, nested) in [1, 3].into_iter().flat_map(|nodes| nested.map(|line| (nodes, line))) {
        let redis_servers = Servers::of(nodes);
        let gate = redis_servers.gate();
        let parent = redis_servers.job("-k parent", &gate, &format!("{nested} && {nested}"));
        let pause = redis_servers.waiting_pause("parent child grandchild");
        for unrelated in ["-n -k child true", "-k other -- redlock-run -n -k child true"] {
            redis_servers.run(unrelated).finish().stderr_contains("is paused").expect_status(75);
        }
        gate.open();
        [parent, pause].into_iter().for_each(succeeds);
        redis_servers
            .run("-k other -- redlock-run -n -k child true")
            .finish()
            .any_output()
            .expect_status(75);
        let value = redis_servers.0[0].redis.get("child").unwrap_or_default();
        assert!(!value.contains('>'), "a complete pause has a mark: {value}");
    }
}

#[test]
fn two_waiting_pauses_do_not_block_the_jobs_of_each_other() {
    let redis_servers = Servers::of(1);
    let gate = redis_servers.gate();
    let jobs = ["-k a", "-k b"]
        .map(|options| redis_servers.job(options, &gate, "redlock-run -k child sleep 0.1"));
    let pauses = ["a child", "b child"].map(|names| redis_servers.waiting_pause(names));
    // Until the first pause is complete, the other job may still take the lock.
    gate.open();
    let [mut first, mut second] = jobs;
    wait_until("a job has finished", SOON, || {
        first.status().is_some() || second.status().is_some()
    });
    let [mut one, mut other] = pauses;
    wait_until("a pause is complete", SOON, || one.status().is_some() || other.status().is_some());
    // A complete pause keeps everybody out, so lift it for the other job.
    wait_until("both jobs have finished", SOON, || {
        drop(redis_servers.run("resume child").finish().any_output());
        first.status().is_some() && second.status().is_some()
    });
    [first, second, one, other].into_iter().for_each(succeeds);
}

#[test]
fn acquire_gives_its_locks_back_to_a_pause_and_takes_them_again_afterwards() {
    for nodes in [1, 3] {
        let redis_servers = Servers::of(nodes);
        let gate = redis_servers.gate();
        let job = redis_servers.job("-k b", &gate, "true");
        let mut acquire = redis_servers.run("acquire --ttl 1m -w 1m a b").spawn();
        acquire.wait_for_stderr("waiting: lock 'b'");
        let pause = redis_servers.waiting_pause("a b");
        gate.open();
        [job, pause].into_iter().for_each(succeeds);
        assert!(acquire.status().is_none());
        redis_servers.run("resume a b").finish().any_output().expect_status(0);
        let token = acquire.finish().any_output().stdout_text();
        redis_servers
            .run(&format!("release --token {} a b", token.trim()))
            .finish()
            .expect_status(0);
    }
}

#[test]
fn no_job_starts_in_an_unknown_slot_while_a_pause_waits() {
    let redis_servers = Servers::of(1);
    let gate = redis_servers.gate();
    let job = redis_servers.job("-k k --slots 2", &gate, "true");
    let pause = redis_servers.waiting_pause("k");
    redis_servers
        .run("-n -k k --slots 3 echo ran")
        .finish()
        .any_output()
        .stdout("")
        .expect_status(75);
    let mut waiter = redis_servers.run("-k k --slots 3 echo ran").spawn();
    wait_until("it waits or has run", SOON, || {
        redis_servers.0[0].waiters() == 1 || waiter.status().is_some()
    });
    gate.open();
    [job, pause].into_iter().for_each(succeeds);
    waiter.keeps_running(Duration::from_millis(300));
    redis_servers.run("resume k").finish().any_output().expect_status(0);
    waiter.finish().stdout("ran\n").expect_status(0);
}

/// The run has found the first slot busy before the pause began, and takes another after the pause
/// is complete.
#[test]
fn a_run_that_stalls_between_two_slots_does_not_start_inside_a_pause() {
    let server = Server::start();
    let (proxy, waiters) = (Proxy::on_socket(&server), Waiters::on(&server));
    let holder = waiters.holding(&["--ttl", "10m"]);
    // The holder's requests call ZREM too, and must not be taken for the other run's attempt.
    wait_until("the holder's start is recorded", SOON, || server.redis.exists("job:runs"));
    proxy.set(Mode::HoldReplies);
    let before = server.redis.calls("zrem");
    let mut late = waiters
        .run(&["-n", "--slots", "2", "--ttl", "10m", "--command-timeout", "20s"], "echo ran")
        .env("REDLOCK_RUN_URL", proxy.url())
        .spawn();
    wait_until("its first attempt was refused", SOON, || {
        proxy.seen().round_trips > 0 && server.redis.calls("zrem") > before
    });
    end(holder);
    waiters.command(&["pause", "job"]).finish().any_output().expect_status(0);
    proxy.set(Mode::Pass);
    late.finish().stderr_contains("is paused").expect_status(75);
    // The run does not wait for the reply to this release, which may still be in the proxy.
    wait_until("the slot is released", SOON, || !server.redis.exists("job:slot:2"));
}

/// The job takes its slot after the pause has read the records. With many names, the pause finds it
/// by a search.
#[test]
fn a_pause_waits_for_a_slot_that_was_taken_after_it_began() {
    for others in [0, 120] {
        let redis_servers = Servers::of(1);
        let gate = redis_servers.gate();
        let job = redis_servers.job("-k k", &gate, "true");
        let names: Vec<_> =
            (0..others).map(|number| format!("name-{number}")).chain(["k".into()]).collect();
        let mut pause = redis_servers.waiting_pause(&names.join(" "));
        // As a run of an earlier version would, which does not look for a pause.
        let value = redis_servers.0[0].redis.get("k").expect("the job's lock");
        redis_servers.0[0].redis.send(&["SET", "k:slot:7", &value, "PX", "600000"]);
        gate.open();
        succeeds(job);
        wait_until("it waits for that slot", SOON, || {
            redis_servers.0[0].redis.exists("k:slot:7:intent")
        });
        assert!(pause.status().is_none());
        redis_servers.0[0].redis.send(&["DEL", "k:slot:7"]);
        succeeds(pause);
    }
}

#[test]
fn a_job_restores_its_lock_on_a_node_that_returns_while_a_pause_waits() {
    let mut redis_servers = Servers::of(3);
    redis_servers.0[2].kill();
    let gate = redis_servers.gate();
    let mut job = redis_servers.job("-k k --ttl 6s", &gate, "true");
    let pause = redis_servers.waiting_pause("k");
    redis_servers.0[2].start_again();
    let holder = format!("\"pid\":{},", job.pid());
    wait_until("the job has that node", SOON, || {
        redis_servers.0[2].redis.get("k").is_some_and(|it| it.contains(&holder))
    });
    redis_servers.0[1].kill();
    job.keeps_running(Duration::from_secs(6));
    gate.open();
    [job, pause].into_iter().for_each(succeeds);
}

#[test]
fn resume_says_that_it_has_lifted_an_earlier_pause_although_a_waiting_one_returns() {
    let redis_servers = Servers::of(1);
    let _job = redis_servers.job("-k a", &redis_servers.gate(), "true");
    succeeds(redis_servers.run("pause b").spawn());
    let mut pause = redis_servers.waiting_pause("a b");
    redis_servers
        .run("resume b")
        .finish()
        .stderr_contains("job 'b' was resumed, but a pause by ")
        .stderr_contains("a queued run may have started, and any earlier pause was lifted")
        .expect_status(75);
    pause.signal(SIGTERM);
    pause.finish().any_output().expect_status(75);
    succeeds(redis_servers.run("-n -k b true").spawn());
}

#[test]
fn resume_says_that_it_has_failed_if_the_pause_still_waits_but_not_if_that_was_killed() {
    let redis_servers = Servers::of(1);
    let _job = redis_servers.job("-k b", &redis_servers.gate(), "true");
    let mut pause = redis_servers.waiting_pause("a b");
    // The pause's own entry at a lock that it holds is no waiter.
    redis_servers
        .run("status --json a")
        .finish()
        .stdout_contains(r#""waiting":[]"#)
        .expect_status(0);
    for names in ["a b", "a"] {
        let outcome = redis_servers
            .run(&format!("resume {names}"))
            .finish()
            .stderr_contains("and paused it again");
        outcome.stderr_contains(&format!("(pid {})", pause.pid())).expect_status(75);
        wait_until("the pause has the free lock again", SOON, || {
            redis_servers.0[0].redis.exists("a")
        });
    }
    pause.signal(SIGKILL);
    drop(pause.finish().any_output());
    redis_servers.run("resume a b").finish().stderr_contains("resumed job 'a'").expect_status(0);
    assert!(!redis_servers.0[0].redis.exists("a"));
}

/// A request on a connection that the pause has given up can arrive at any later time. The test
/// sends each step again.
#[test]
fn a_late_request_does_not_undo_a_complete_pause() {
    for (nodes, step) in [(1, "hold"), (3, "hold"), (3, "stand")] {
        let redis_servers = Servers::of(nodes);
        let (gate, proxy) = (redis_servers.gate(), Proxy::on_socket(&redis_servers.0[0]));
        let job = redis_servers.job("-k a", &gate, "true");
        let urls = redis_servers.urls().replace(&redis_servers.0[0].url(), proxy.url());
        let pause = redis_servers.run("pause a").env("REDLOCK_RUN_URL", urls).spawn();
        let requests = || {
            let (sent, mut parser) = (proxy.seen().requests, redis::Parser::new());
            let mut sent = sent.as_slice();
            let commands = std::iter::from_fn(|| {
                redis::from_redis_value(parser.parse_value(&mut sent).ok()?).ok()
            });
            commands
                .filter(|words: &Vec<String>| words.iter().any(|word| word == step))
                .collect::<Vec<_>>()
        };
        wait_until("the pause has sent the step", SOON, || !requests().is_empty());
        gate.open();
        [job, pause].into_iter().for_each(succeeds);
        let late = requests().swap_remove(0);
        for server in &redis_servers.0 {
            server.redis.send(&late.iter().map(String::as_str).collect::<Vec<_>>());
            // The late request has also written an entry, which would keep runs out for some
            // seconds.
            server.redis.send(&["DEL", "a:intent"]);
        }
        redis_servers
            .run("-k other -- redlock-run -n -k a true")
            .finish()
            .stderr_contains("is paused")
            .expect_status(75);
    }
}

#[test]
fn a_name_without_any_record_is_paused_with_a_warning_and_never_shown_as_idle() {
    let redis_servers = Servers::of(1);
    redis_servers.run("-k nightly true").finish().expect_status(0);
    let known = redis_servers.run("pause nightly").finish().any_output();
    known.check(!known.stderr_text().contains("warning"), "no warning");
    redis_servers
        .run("pause nighlty")
        .finish()
        .stderr_contains("warning: no runs recorded for 'nighlty'")
        .expect_status(0);
    redis_servers.run("-n -k nighlty true").finish().any_output().expect_status(75);
    redis_servers.run("resume nighlty nightly").finish().any_output().expect_status(0);
    let table = Run::of("script", ["-qec", "redlock-run status", "/dev/null"])
        .env("REDLOCK_RUN_URL", redis_servers.urls());
    let table = table.env("NO_COLOR", "1").finish().any_output().stdout_text();
    let row = |name: &str| {
        table.lines().find(|line| line.starts_with(name)).unwrap_or_default().to_owned()
    };
    assert!(
        row("nightly").contains("idle") && row("nighlty").contains("no recorded runs"),
        "{table}"
    );
}

#[test]
fn a_pause_that_gives_up_names_the_cure_for_a_wait_through_a_third_lock() {
    let redis_servers = Servers::of(1);
    let gate = redis_servers.gate();
    let third = redis_servers.job("-k third", &gate, "redlock-run -k child true");
    let parent = redis_servers.job("-k parent", &gate, "redlock-run -k third true");
    redis_servers
        .run("pause -w 0 parent child")
        .finish()
        .stderr_contains("pause that other lock too")
        .expect_status(75);
    let pause = redis_servers.waiting_pause("parent child third");
    gate.open();
    [third, parent, pause].into_iter().for_each(succeeds);
}

/// The job needs a lock that a short pause has, and a long pause waits for that job.
#[test]
fn a_waiting_pause_does_not_prolong_a_complete_one() {
    for is_short_first in [true, false] {
        let redis_servers = Servers::of(1);
        let gate = redis_servers.gate();
        let parent = redis_servers.job("-k parent", &gate, "redlock-run -k child true");
        let short = || succeeds(redis_servers.run("pause --for 3s child").spawn());
        is_short_first.then(short);
        let long = redis_servers.waiting_pause("parent child");
        (!is_short_first).then(short);
        gate.open();
        [parent, long].into_iter().for_each(succeeds);
        redis_servers
            .run("-n -k child true")
            .finish()
            .stderr_contains("is paused")
            .expect_status(75);
    }
}

#[test]
fn a_pause_inside_a_slot_says_whether_the_next_job_can_start_there() {
    for (slot, said, next_job) in [
        ("1", ["slot 1 of lock 'g' is not paused", "only the other slots are paused"], 0),
        ("2", ["an outer run still holds slot 'g:slot:2'", "job 'g' is paused"], 75),
    ] {
        let server = Server::start();
        let run =
            |line: &str| Run::on(&server, line.split(' ')).env("REDLOCK_RUN_SLOT", slot).finish();
        let paused = run("-k g --slots 3 redlock-run pause g")
            .stderr_contains("no other paused job is running");
        paused.stderr_contains(said[0]).stderr_contains(said[1]).expect_status(0);
        run("-k g --slots 3 -nq true").expect_status(next_job);
    }
}
