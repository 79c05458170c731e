//! Ends each recipe that holds a lock in five ways, while a rival asks for the same lock.

use std::sync::Mutex;
use std::time::Duration;

use nix::sys::signal::Signal::{SIGINT, SIGKILL, SIGTERM};
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use super::deployments::{JOB, keep_jobs_out, only_the_newest, several_steps_in_man_page};
use super::recipes::{WORKS, wait_for_a_waiter};
use super::{Reader, code_below};
use crate::support::wait::SOON;
use crate::support::{Running, in_parallel, wait_until};

/// The default lease. The rival's wait covers several of these, but no `--ttl` of a recipe.
const LEASE: &str = "6s";
const RIVALS_WAIT: &str = "40s";

/// How long the runner gives a cancelled step after INT, and again after TERM.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

struct Recipe {
    name: &'static str,
    script: String,
    /// The lock that the rival asks for.
    key: String,
    /// What the guide tells the reader to add to `deploy.sh`.
    trap: &'static str,
}

impl Recipe {
    /// A recipe whose rival uses the script's first `--key`.
    fn new(name: &'static str, script: String) -> Self {
        let key = script.split_whitespace().skip_while(|word| *word != "--key").nth(1);
        Self { name, key: key.expect("a key").into(), script, trap: "" }
    }
}

fn recipes() -> Vec<Recipe> {
    let deployment = |heading, index| {
        Recipe::new(heading, code_below("docs/guide/deployments.md", heading).remove(index))
    };
    let pool =
        code_below("docs/guide/pools-and-shared-locks.md", "Hold one slot over several steps");
    vec![
        deployment("One deployment at a time", 0),
        deployment("Give a clean-up enough time", 1),
        deployment("Never deploy an older commit over a newer one", 0),
        Recipe::new("Deploy only the newest waiting commit", only_the_newest()),
        Recipe::new("Hold one slot", pool[0].replace("printenv REDLOCK_RUN_SLOT", "./deploy")),
        Recipe {
            name: "Keep cron jobs out",
            script: keep_jobs_out(),
            key: JOB.into(),
            trap: "trap 'exit 1' TERM INT",
        },
        Recipe {
            name: "man page",
            script: several_steps_in_man_page(),
            key: "staging".into(),
            trap: "",
        },
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Success,
    FailingStep,
    /// As in GitHub Actions: the shell gets INT and TERM, and then its process group is killed.
    Cancellation,
    /// `kill -9` of the script's process group.
    Kill,
    LostLock,
}

impl Ending {
    const ALL: [Self; 5] =
        [Self::Success, Self::FailingStep, Self::Cancellation, Self::Kill, Self::LostLock];

    /// `code` is `None` if a signal killed the script.
    fn allows(self, code: Option<i32>) -> bool {
        match self {
            Self::Success => code == Some(0),
            Self::FailingStep => code == Some(3),
            Self::LostLock => code == Some(79),
            Self::Cancellation | Self::Kill => code != Some(0),
        }
    }
}

/// The work holds a local file lock until its last process exits, including during its rollback,
/// so the rival can detect an overlap.
fn reader_with_work(recipe: &Recipe, ending: Ending) -> Reader {
    let reader = Reader::new();
    let code = if ending == Ending::FailingStep { 3 } else { 0 };
    let rollback = "trap 'sleep 1; exit 1' TERM INT";
    reader.put("migrate", &format!("exec 9>busy; flock 9; {rollback}; {WORKS}; exit {code}"));
    for name in ["deploy.sh", "deploy"] {
        reader.put(name, &format!("{}\n./migrate && echo yes >done", recipe.trap));
    }
    reader.put("test", ":");
    reader.put("rival", "flock -n busy true || echo yes >overlap");
    reader.put("recipe", &recipe.script);
    reader
}

fn cancel(script: &mut Running) {
    for signal in [SIGINT, SIGTERM] {
        script.signal(signal);
        if script.exits_within(GRACE_PERIOD) {
            break;
        }
    }
    kill_group(script);
}

fn kill_group(script: &Running) {
    // The group may already be empty.
    let _ = killpg(Pid::from_raw(script.pid()), SIGKILL);
}

/// Returns the rules that the recipe breaks with this ending.
fn violations(recipe: &Recipe, ending: Ending) -> Vec<String> {
    let (reader, key) = (reader_with_work(recipe, ending), &recipe.key);
    let step = reader.shell("exec ./recipe").env("REDLOCK_RUN_TTL", LEASE).env("CI", "true");
    let mut script = step.in_own_process_group().without_terminal().spawn();
    wait_until("the work has started", SOON, || reader.dir.has("starts"));
    if ending == Ending::LostLock {
        assert_eq!(reader.server.redis.query::<u32>(&["DEL", key]), 1, "{}", recipe.name);
    }
    let mut rival = reader.shell(&format!("redlock-run -w {RIVALS_WAIT} -k {key} ./rival")).spawn();
    if ending == Ending::LostLock {
        wait_until("the rival has run", SOON, || rival.status().is_some());
    } else {
        wait_for_a_waiter(&reader, key);
    }
    match ending {
        Ending::Success | Ending::FailingStep | Ending::LostLock => reader.dir.script("ends", ""),
        Ending::Cancellation => cancel(&mut script),
        Ending::Kill => kill_group(&script),
    }
    let (code, rivals_code) = (script.finish().code(), rival.finish().code());
    let rules = [
        (ending.allows(code), &*format!("exit code {code:?}")),
        (ending != Ending::Success || reader.dir.has("done"), "the work was not done"),
        (ending == Ending::LostLock || !reader.dir.has("overlap"), "the rival overlapped the work"),
        (rivals_code == Some(0), "the rival stayed blocked"),
    ];
    let broken = rules.iter().filter(|(holds, _)| !holds);
    broken.map(|(_, violation)| format!("{}, {ending:?}: {violation}", recipe.name)).collect()
}

#[test]
fn however_a_recipe_ends_its_exit_code_is_true_and_the_rival_gets_its_turn() {
    let (recipes, found) = (recipes(), Mutex::new(Vec::new()));
    let cases: Vec<_> =
        recipes.iter().flat_map(|recipe| Ending::ALL.map(|ending| (recipe, ending))).collect();
    in_parallel(cases.len().try_into().expect("a small number"), |index| {
        let (recipe, ending) = cases[index as usize];
        let broken = violations(recipe, ending);
        found.lock().expect("no panic").extend(broken);
    });
    let found = found.into_inner().expect("no panic");
    assert!(found.is_empty(), "{}", found.join("\n"));
}
