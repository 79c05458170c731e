//! The manual's `--newest` recipes in a real Git repository, with one branch and with several.

use std::fs;

use super::deployments::only_the_newest;
use super::{Reader, code_below, section};
use crate::support::{Outcome, tools};

const GUIDE: &str = "docs/guide/deployments.md";
const HEADING: &str = "Never deploy an older commit over a newer one";

/// Tags three commits, a minute apart. `release` and `hotfix` are both children of `base`.
const HISTORY: &str = r#"set -e
commit() {
    GIT_COMMITTER_DATE="@$2 +0000" git -c user.name=test -c user.email=test@example.com \
        commit -q --allow-empty -m "$1"
    git tag "$1"
}
git -c init.defaultBranch=main init -q
commit base 1600000000
commit release 1600000060
git checkout -q -b maintenance base
commit hotfix 1600000120"#;

fn recipe_in_guide() -> String {
    code_below(GUIDE, HEADING).remove(0)
}

/// A reader with [`HISTORY`], whose deployment prints the name of its commit.
fn repository() -> Option<Reader> {
    tools::find("git")?;
    let reader = Reader::new();
    fs::remove_file(reader.dir.path().join("bin/git")).expect("the stand-in for git");
    reader.put("deploy.sh", "git show -s --format=%s");
    reader.run(HISTORY).expect_status(0);
    Some(reader)
}

fn deploy(reader: &Reader, commit: &str, recipe: &str) -> Outcome {
    reader.run(&format!("git checkout -q {commit} || exit\n{recipe}")).any_output()
}

#[track_caller]
fn assert_deployed(reader: &Reader, commit: &str, recipe: &str) {
    deploy(reader, commit, recipe).stdout(format!("{commit}\n")).expect_status(0);
}

#[track_caller]
fn assert_skipped(reader: &Reader, commit: &str, recipe: &str) {
    let outcome = deploy(reader, commit, recipe);
    outcome.stdout("").stderr_contains("started a newer run").expect_status(0);
}

#[test]
fn along_one_branch_only_an_older_commit_is_skipped() {
    for recipe in [recipe_in_guide(), only_the_newest()] {
        let Some(reader) = repository() else { return };
        assert_deployed(&reader, "base", &recipe);
        assert_deployed(&reader, "release", &recipe);
        assert_skipped(&reader, "base", &recipe);
    }
}

#[test]
fn after_a_hotfix_the_next_release_is_skipped_unless_newest_is_omitted() {
    assert!(section(GUIDE, HEADING).contains("several branches, omit `--newest`"));
    let without_newest =
        recipe_in_guide().replace(r#"--newest "$(git show -s --format=%ct)" "#, "");
    for recipe in [recipe_in_guide(), only_the_newest()] {
        let Some(reader) = repository() else { return };
        assert_deployed(&reader, "hotfix", &recipe);
        assert_skipped(&reader, "release", &recipe);
        assert_deployed(&reader, "release", &without_newest);
    }
}
