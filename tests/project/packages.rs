//! The contents of the packages that `make dist` builds, with a stub as the program, and the order
//! of their versions. `make try-dist` tests installing them.

use std::path::Path;
use std::{env, fs};

use redlock_run::escape::shell_word;

use crate::command_line::documentation::{links_lead_somewhere, pages_below};
use crate::support::jobs::write_executable;
use crate::support::{JobDir, Outcome, Run, tools};

const REPO_ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn in_shell(dir: &JobDir, line: &str) -> Outcome {
    let run =
        Run::of("sh", ["-ec", line]).env("CARGO_TARGET_DIR", dir.path()).env("HOME", dir.path());
    // The notices are made with cargo, which has its toolchain and the crates elsewhere than in
    // this HOME.
    let home = |name, folder| {
        env::var_os(name).map_or(env::home_dir().unwrap_or_default().join(folder), Into::into)
    };
    let run = run
        .env("CARGO_HOME", home("CARGO_HOME", ".cargo"))
        .env("RUSTUP_HOME", home("RUSTUP_HOME", ".rustup"));
    run.env("GIT_CONFIG_NOSYSTEM", "1").in_dir(dir.path()).finish()
}

/// Builds a package whose program is a stub that prints "packed".
pub(crate) fn pack(format: &str) -> JobDir {
    let dir = JobDir::new();
    fs::create_dir(dir.path().join("x86_64")).expect("a directory");
    write_executable(&dir.path().join("x86_64/redlock-run"), "#!/bin/sh\necho packed\n", 0o755);
    let script = shell_word(format!("{REPO_ROOT}/scripts/package").as_bytes());
    in_shell(&dir, &format!("{script} x86_64 {format}")).any_output().expect_status(0);
    dir
}

#[test]
fn the_archive_contains_every_file_that_its_docs_refer_to() {
    let dir = pack("tar");
    in_shell(&dir, "tar -xzf dist/*.tar.gz --strip-components=1; ./redlock-run")
        .stdout("packed\n")
        .expect_status(0);
    let pages = pages_below(dir.path());
    assert!(pages.len() > 10, "{pages:?}");
    links_lead_somewhere(pages);
    // The archive's README tells users to install this file.
    let manual =
        fs::read_to_string(dir.path().join("share/man/man1/redlock-run.1")).expect("the manual");
    assert_eq!(
        manual,
        fs::read_to_string(Path::new(REPO_ROOT).join("man/redlock-run.1")).expect("the manual")
    );
}

#[test]
fn the_debian_package_contains_every_file_that_its_docs_refer_to() {
    if tools::find("dpkg-deb").is_none() {
        return;
    }
    let dir = pack("deb");
    in_shell(&dir, "dpkg-deb --extract dist/*.deb root").expect_status(0);
    let pages = pages_below(&dir.path().join("root/usr/share/doc/redlock-run"));
    assert!(pages.len() > 10, "{pages:?}");
    links_lead_somewhere(pages);
}

#[test]
fn the_notices_have_the_licence_of_each_library_in_the_program() {
    let dir = pack("tar");
    let outcome = in_shell(&dir, "tar -xzOf dist/*.tar.gz --wildcards '*/THIRD-PARTY-NOTICES'");
    let notices = outcome.stdout_text();
    outcome.any_output().expect_status(0);
    let manifest =
        fs::read_to_string(Path::new(REPO_ROOT).join("Cargo.toml")).expect("the manifest");
    let lines = manifest.lines().skip_while(|line| *line != "[dependencies]").skip(1);
    let lines =
        lines.take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with('#'));
    // ring is linked by way of another crate.
    for name in
        lines.filter_map(|line| Some(line.split_once(" = ")?.0)).chain(["ring", "rust", "glibc"])
    {
        assert!(notices.contains(&format!("\n-- {name}/")), "{name}");
    }
    for text in
        ["GNU LESSER GENERAL PUBLIC LICENSE", "Apache License", "Permission is hereby granted"]
    {
        assert!(notices.contains(text), "{text}");
    }
    assert!(
        !notices.contains("\n-- tempfile/") && !notices.contains(".cargo/"),
        "only tests use it; no paths"
    );
}

#[test]
fn the_notices_name_the_package_of_the_c_library_with_its_full_version() {
    let dir = pack("");
    let query = in_shell(&dir, "dpkg-query --show --showformat '${Version}' libc6-dev:amd64");
    if query.code() != Some(0) {
        return crate::support::skip("the C library is not that of a Debian for x86-64");
    }
    let line = format!("\nPackage: libc6-dev {} of ", query.stdout_text());
    assert!(dir.read("image/amd64/THIRD-PARTY-NOTICES").contains(&line), "{line}");
}

#[test]
fn the_rpm_package_names_the_licence_of_the_c_library() {
    if tools::find("rpmbuild").is_none() {
        return;
    }
    in_shell(&pack("rpm"), "rpm -qp --queryformat '%{LICENSE}' dist/*.rpm")
        .stdout("(Apache-2.0 OR MIT) AND LGPL-2.1-or-later")
        .expect_status(0);
}

/// The Dockerfile's `COPY` is a word of the shell too.
#[test]
fn the_image_gets_the_program_of_its_processor_or_none() {
    let text = |file| fs::read_to_string(Path::new(REPO_ROOT).join(file)).expect("a file");
    let dockerfile = text("Dockerfile");
    let after = |start| dockerfile.lines().find_map(|line| line.strip_prefix(start));
    let default = after("ARG PROCESSOR=").expect("the argument");
    let (source, _) = after("COPY target/").and_then(|rest| rest.split_once(' ')).expect("COPY");
    let dir = pack("");
    for (arguments, is_for_x86_64) in [
        ("TARGETARCH=amd64", true),
        ("PROCESSOR=amd64", true),
        ("TARGETARCH=arm64 PROCESSOR=amd64", false),
        ("", false),
    ] {
        let line = format!("PROCESSOR={default} {arguments}; ls {source}; {source}redlock-run");
        let outcome = in_shell(&dir, &line);
        let expected =
            if is_for_x86_64 { "THIRD-PARTY-NOTICES\nredlock-run\npacked\n" } else { "" };
        outcome.stdout(expected).any_output().expect_status(if is_for_x86_64 { 0 } else { 2 });
    }
    // The builders of Debian 12 ignore an exception with a wildcard in a directory.
    assert!(text(".dockerignore").ends_with("\n!target/image\n"));
}

/// Runs `make TARGET` with a C library that is marked for the x86-64 `level`, and with a cargo that
/// only says "building" and fails.
fn make_with_a_c_library_for(level: &str, target: &str) -> Option<Outcome> {
    let (cc, dir) = (tools::find("cc")?, JobDir::new());
    let mark = format!("cc -r -nostdlib -Wl,--fatal-warnings,-z,{level} -o crt1.o -x c /dev/null");
    if in_shell(&dir, &mark).code() != Some(0) {
        crate::support::skip("the linker cannot mark a file for a level of x86-64");
        return None;
    }
    let put = |name, line: &str| {
        write_executable(&dir.path().join(name), &format!("#!/bin/sh\n{line}\n"), 0o755);
    };
    put("cc", &format!("exec {} -B {} \"$@\"", cc.display(), dir.path().display()));
    put("cargo", "echo building; exit 1");
    let checkout = shell_word(REPO_ROOT.as_bytes());
    Some(in_shell(&dir, &format!("PATH=$PWD:$PATH make --silent -C {checkout} {target}")))
}

/// The program would die of SIGILL on an older CPU.
#[test]
fn make_dist_refuses_a_c_library_for_newer_cpus_and_other_builds_warn() {
    for (level, target, is_reported, builds) in [
        ("x86-64-v3", "dist", true, false),
        ("x86-64-v2", "dist", true, false),
        ("x86-64-baseline", "dist", false, true),
        ("x86-64-v3", "build", true, true),
        ("x86-64-v3", "deb", true, true),
    ] {
        let Some(outcome) = make_with_a_c_library_for(level, target) else { return };
        let said = outcome.stderr_text();
        outcome.check(said.contains("check-libc") == is_reported, "a report for newer CPUs only");
        outcome.check(said.contains(&format!("built for {level}")) == is_reported, "the level");
        outcome.stdout(if builds { "building\n" } else { "" }).any_output().expect_status(2);
    }
}

/// With a packaged `/etc/redlock-run.conf`, dpkg would prompt users who created that file before
/// installing.
#[test]
fn a_package_contains_a_config_template_and_no_file_in_etc() {
    for (format, tool, list) in
        [("deb", "dpkg-deb", "dpkg-deb -c"), ("rpm", "rpmbuild", "rpm -qlp")]
    {
        if tools::find(tool).is_none() {
            continue;
        }
        let outcome = in_shell(&pack(format), &format!("{list} dist/*.{format}"));
        let files = outcome.stdout_text();
        outcome.any_output().expect_status(0);
        for file in [
            "bin/redlock-run",
            "doc/redlock-run/redlock-run.conf",
            "man1/redlock-run.1.gz",
            "THIRD-PARTY-NOTICES",
        ] {
            assert!(files.contains(file), "{file}: {files}");
        }
        assert!(!files.contains("/etc"), "{files}");
    }
}

/// apt and dnf must consider every later build newer.
#[test]
fn each_version_is_larger_than_the_one_before() {
    if tools::find("git").is_none() || tools::find("dpkg").is_none() {
        return;
    }
    let dir = JobDir::new();
    fs::create_dir(dir.path().join("scripts")).expect("a directory");
    fs::copy(Path::new(REPO_ROOT).join("scripts/version"), dir.path().join("scripts/version"))
        .expect("a copy");
    let script = r#"
        commit() {
            echo "version = \"$1\"" >Cargo.toml
            git add Cargo.toml
            export GIT_COMMITTER_DATE="$2 12:00:00 +0000"
            git -c user.name=a -c user.email=a@example.com commit --quiet --allow-empty -m "$1"
        }
        older=0
        grows() {
            newer=$(scripts/version)
            dpkg --compare-versions "$older" lt "$newer"
            ! command -v rpm >/dev/null || [ "$(rpm --eval "%{lua: print(rpm.vercmp('$older', '$newer'))}" | tr -d '[:space:]')" = -1 ]
            older=$newer
            echo "$newer" | sed 's/g.*/g/'
        }
        refused() {
            if scripts/version; then exit 1; fi
            git tag -d "$1" >&2
        }
        git init --quiet
        commit 0.1.0 2026-12-24; grows
        commit 0.1.0 2026-12-25; grows
        git tag v0.1.0; refused v0.1.0
        commit 0.2.0 2026-12-26; git tag v0.3.0; refused v0.3.0
        git tag v0.2.0; grows
        commit 0.2.0 2026-12-27; grows
        commit 0.2.9 2026-12-27; grows
        commit 0.2.10 2026-12-27; grows
        commit 0.10.0 2026-12-28; git tag v0.10.0; grows"#;
    let versions = "0.1.0+20261224120000.g\n0.1.0+20261225120000.g\n0.2.0\n0.2.0+20261227120000.g\n\
        0.2.9+20261227120000.g\n0.2.10+20261227120000.g\n0.10.0\n";
    let outcome = in_shell(&dir, script);
    outcome
        .stderr_contains("raise the version")
        .stderr_contains("v0.3.0")
        .stdout(versions)
        .expect_status(0);
}
