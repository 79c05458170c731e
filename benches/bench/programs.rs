//! The versions of redlock-run that are measured.
//!
//! How fast a program starts depends on how its file came into the page cache, for example from a
//! linker, a copy or the disk. So each version runs from a fresh copy, and all are written alike.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::OnceLock;
use std::{env, fs, io};

struct Copies {
    ours: String,
    old: Vec<String>,
}

static COPIES: OnceLock<Copies> = OnceLock::new();

/// Copies the programs into the current directory. Ours is what `make build` has built, unless the
/// benchmark was started by hand.
pub(crate) fn copy_all() -> Result<(), String> {
    let ours = env::var("REDLOCK_RUN_BIN")
        .unwrap_or_else(|_| env!("CARGO_BIN_EXE_redlock-run").to_owned());
    let old = env::var("OLD").unwrap_or_default();
    let paths = [ours.as_str()].into_iter().chain(old.split(':').filter(|path| !path.is_empty()));
    let mut copies = Vec::new();
    for (number, path) in paths.enumerate() {
        let copy = copy(Path::new(path), number);
        copies.push(copy.map_err(|error| format!("cannot copy {path}: {error}"))?);
    }
    COPIES.get_or_init(|| Copies { ours: copies.remove(0), old: copies });
    Ok(())
}

/// The copy keeps the file's name, because a table shows that name.
fn copy(program: &Path, number: usize) -> io::Result<String> {
    let folder = env::current_dir()?.join(format!("program-{number}"));
    fs::create_dir(&folder)?;
    let copy = folder.join(program.file_name().unwrap_or_default());
    // `fs::copy` would choose its method by the file system of the source.
    fs::write(&copy, fs::read(program)?)?;
    fs::set_permissions(&copy, fs::Permissions::from_mode(0o755))?;
    Ok(copy.display().to_string())
}

/// The path of this version.
pub(crate) fn program() -> String {
    COPIES.get().expect("the programs are copied").ours.clone()
}

/// The paths of the versions in `OLD`.
pub(crate) fn old_programs() -> Vec<String> {
    COPIES.get().expect("the programs are copied").old.clone()
}
