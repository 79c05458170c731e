//! The files of `src/` have no dependency cycles, so each can be understood from the files below
//! it.

use std::collections::{BTreeMap, BTreeSet};

use super::layers::sources;

/// The segments of a path, as in `["crate", "node", "Nodes"]`.
type Segments = Vec<String>;

/// The imports of one source file.
struct File {
    /// The absolute paths that it uses.
    uses: Vec<Segments>,
    /// Maps each re-exported name to its absolute path.
    reexports: BTreeMap<String, Segments>,
}

/// The module of a file: `key/name.rs` is `crate::key::name`, and `key/mod.rs` is `crate::key`.
fn module(path: &str) -> Segments {
    let stem = path.trim_end_matches(".rs");
    let stem = stem.strip_suffix("/mod").unwrap_or(stem);
    let inner = stem.split('/').filter(|part| *part != "lib").map(ToOwned::to_owned);
    ["crate".to_owned()].into_iter().chain(inner).collect()
}

/// Splits source code into words and punctuation, skipping comments, strings and tests.
fn tokens(text: &str) -> Vec<String> {
    let without_tests = text.split("#[cfg(test)]").next().unwrap_or_default();
    let code = without_tests.lines().map(|line| line.split("//").next().unwrap_or_default());
    let code = code.collect::<Vec<_>>().join("\n").replace("::", ":");
    let mut found: Vec<String> = Vec::new();
    for (number, part) in code.split('"').enumerate() {
        let mut word = String::new();
        for c in part.chars().filter(|_| number % 2 == 0).chain([' ']) {
            if c.is_alphanumeric() || c == '_' {
                word.push(c);
                continue;
            }
            found.extend((!word.is_empty()).then(|| std::mem::take(&mut word)));
            found.extend((!c.is_whitespace()).then(|| c.to_string()));
        }
    }
    found
}

/// Parses a tree such as `a::{b, c::d as e}`, starting at `at`. Adds each path to `found` with its
/// local name.
fn parse_use_tree(
    tokens: &[String],
    at: &mut usize,
    prefix: &Segments,
    found: &mut Vec<(String, Segments)>,
) {
    let mut path = prefix.clone();
    while let Some(token) = tokens.get(*at) {
        *at += 1;
        match token.as_str() {
            "{" => {
                while tokens.get(*at).is_some_and(|token| token != "}") {
                    parse_use_tree(tokens, at, &path, found);
                    *at += usize::from(tokens.get(*at).is_some_and(|token| token == ","));
                }
                *at += 1;
                return;
            }
            "self" if !path.is_empty() => {}
            word if word.chars().all(|c| c.is_alphanumeric() || c == '_') => {
                path.push(word.to_owned());
            }
            _ => {}
        }
        match tokens.get(*at).map(String::as_str) {
            Some(":") => *at += 1,
            Some("as") => {
                found.push((tokens[*at + 1].clone(), path));
                *at += 2;
                return;
            }
            _ => {
                found.push((path.last().cloned().unwrap_or_default(), path));
                return;
            }
        }
    }
}

fn parse(module: &Segments, text: &str) -> File {
    let tokens = tokens(text);
    let mut file = File { uses: Vec::new(), reexports: BTreeMap::new() };
    let (mut at, mut imports) = (0, false);
    while at < tokens.len() {
        imports |= tokens[at] == "use";
        let is_path = matches!(tokens[at].as_str(), "crate" | "super" | "self")
            && tokens.get(at + 1).is_some_and(|token| token == ":");
        // An import may also start with a child module, as in `pub use fault::Fault`.
        let starts_import = imports && tokens[at] == "use";
        if !is_path && !starts_import {
            imports &= tokens[at] != ";";
            at += 1;
            continue;
        }
        let is_public = starts_import && (at > 0 && matches!(tokens[at - 1].as_str(), "pub" | ")"));
        at += usize::from(starts_import);
        let mut found = Vec::new();
        parse_use_tree(&tokens, &mut at, &Vec::new(), &mut found);
        for (name, path) in found {
            let Some(path) = absolute(module, &path) else { continue };
            if is_public {
                file.reexports.insert(name, path);
            } else {
                file.uses.push(path);
            }
        }
    }
    file
}

/// Makes `path` absolute. The name of another crate is treated as a child of `module`, and matches
/// no file.
fn absolute(module: &Segments, path: &Segments) -> Option<Segments> {
    let supers = path.iter().take_while(|name| *name == "super").count();
    let rest = || path[supers..].iter().filter(|name| *name != "self").cloned();
    match path.first()?.as_str() {
        "crate" => Some(path.clone()),
        "super" => Some(
            module[..module.len().checked_sub(supers)?].iter().cloned().chain(rest()).collect(),
        ),
        _ => Some(module.iter().cloned().chain(rest()).collect()),
    }
}

/// The file that defines the item at `path`, following re-exports.
fn definition(files: &BTreeMap<Segments, File>, path: &Segments) -> Option<Segments> {
    let length = (1..=path.len()).rev().find(|length| files.contains_key(&path[..*length]))?;
    let (module, rest) = path.split_at(length);
    let reexported = rest.first().and_then(|name| files[module].reexports.get(name));
    match reexported {
        Some(next) if next != path => {
            definition(files, &next.iter().chain(&rest[1..]).cloned().collect())
        }
        _ => Some(module.to_vec()),
    }
}

/// The files that depend on each other, directly or indirectly.
fn files_in_cycles(sources: &[(String, String)]) -> BTreeSet<String> {
    let parse = |(path, text): &(String, String)| (module(path), parse(&module(path), text));
    let files: BTreeMap<Segments, File> = sources.iter().map(parse).collect();
    let dependencies = |module: &Segments| -> BTreeSet<Segments> {
        let used = files[module].uses.iter().filter_map(|path| definition(&files, path));
        used.filter(|used| used != module && *used != ["crate"]).collect()
    };
    let direct: BTreeMap<&Segments, BTreeSet<Segments>> =
        files.keys().map(|module| (module, dependencies(module))).collect();
    let in_a_cycle = files.keys().filter(|module| {
        let (mut seen, mut pending) = (BTreeSet::new(), vec![*module]);
        while let Some(next) = pending.pop() {
            pending.extend(direct[next].iter().filter(|used| seen.insert(*used)));
        }
        seen.contains(module)
    });
    in_a_cycle.map(|module| module[1..].join("/")).collect()
}

#[test]
fn source_files_have_no_dependency_cycles() {
    let found = files_in_cycles(&sources());
    assert!(found.is_empty(), "files in a cycle: {found:?}");
}

#[test]
fn a_cycle_is_detected_through_every_form_of_path() {
    let files = |list: &[(&str, &str)]| -> Vec<(String, String)> {
        list.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect()
    };
    let acyclic = [
        ("lib.rs", "pub mod a; mod b;"),
        ("a/mod.rs", "mod c; pub use c::{C, D as E};"),
        ("a/c.rs", "use crate::b::B; // use crate::d::D"),
        ("b.rs", "pub struct B; #[cfg(test)] mod tests { use crate::a::C; }"),
        ("d.rs", "use crate::{a::{C, E}, b};"),
    ];
    assert!(files_in_cycles(&files(&acyclic)).is_empty());
    for back_edge in ["use crate::a::C;", "use super::a::{E};", "fn f() { crate::a::C::new() }"] {
        let mut cyclic = acyclic;
        cyclic[3].1 = back_edge;
        assert_eq!(
            files_in_cycles(&files(&cyclic)),
            ["a/c", "b"].map(ToOwned::to_owned).into(),
            "{back_edge}"
        );
    }
}
