//! The manual's tables of episodes, weak kinds and system-file keys list exactly what the code has.
//!
//! No command prints all weak kinds or all keys, so those are read from the source. `fault_kinds` checks the table
//! of faults.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use regex_lite::Regex;

use crate::{execute, ordeal};

type Names = BTreeSet<String>;

#[test]
fn the_manual_lists_every_episode() {
    let error = execute(&mut ordeal(["run", "--dry-run", "--nemesis", "unknown"])).exits(2).stderr;
    let mut episodes = captures("([a-z0-9-]+)", between(&error, "the episodes are ", "\n"));
    // The hint leaves out the episodes of actions, and those that only stand for a fault kind.
    for name in ["action-NAME", "slow-disks", "sync-stall"] {
        episodes.insert(name.to_owned());
    }
    assert_tables_list("docs/schedules.md", "Episode", &episodes);
}

#[test]
fn the_manual_lists_every_weak_kind() {
    let mut of_runs = weak_kinds("harness/results/src/verdict");
    of_runs.insert(ordeal_harness::Weakness::FEW_OPERATIONS.to_owned());
    of_runs.insert(ordeal_harness::Weakness::UNAVAILABLE_FAULTS.to_owned());
    assert_tables_list("docs/verdicts.md", "`kind`", &of_runs);
    assert_tables_list("docs/crash-test.md", "`kind`", &weak_kinds("harness/crash/src"));
}

#[test]
fn the_manual_lists_every_check() {
    let source = read("harness/output/src/checks.rs");
    let names = captures(r#"Check::\w+ => "([a-z ]+)""#, &source);
    assert_tables_list(
        "docs/verdicts.md",
        "Check",
        &names.iter().map(|name| name.replace(' ', "-")).collect(),
    );
}

#[test]
fn the_manual_lists_every_key_of_a_system_file() {
    let source = read("harness/system/src/file/schema.rs");
    let fields = between(&source, "struct SystemFile {", "\n}");
    let mut keys = captures(r"pub\(crate\) (\w+):", fields);
    for field in captures(r#"(?:skip|rename = "\w+")\)\]\s+pub\(crate\) (\w+):"#, fields) {
        keys.remove(&field);
    }
    keys.extend(captures(r#"rename = "(\w+)""#, fields));
    assert_tables_list("docs/systems.md", "Key", &keys);
}

#[test]
fn the_manual_lists_every_key_of_a_role() {
    let source = read("harness/system/src/file/roles.rs");
    let mut keys = captures(r"(\w+): ", between(&source, "struct RoleTable {", "$("));
    keys.extend(captures(r"(\w+): ", between(&source, "\nrole_table! {", "\n}")));
    assert_tables_list("docs/systems.md", "Key of a role", &keys);
}

/// Asserts that a page has exactly these names in the first columns that have this heading.
#[track_caller]
fn assert_tables_list(page: &str, heading: &str, expected: &Names) {
    let mut listed = Names::new();
    for paragraph in read(page).split("\n\n") {
        if !paragraph.starts_with(&format!("| {heading} |")) {
            continue;
        }
        for row in paragraph.lines().skip(2) {
            // `[[process]]` and `[workload.NAME]` stand for `process` and `workload`.
            listed.extend(captures(r"`\[*([A-Za-z0-9_-]+)[^`]*`", between(row, "|", "|")));
        }
    }
    assert!(!listed.is_empty(), "{page} has no table with the heading {heading}");
    let missing = Vec::from_iter(expected.difference(&listed));
    assert!(missing.is_empty(), "{page} lacks {missing:?}");
    let stale = Vec::from_iter(listed.difference(expected));
    assert!(stale.is_empty(), "{page} lists {stale:?}, which the code does not have");
}

/// Returns the weak kinds in a directory's files. Each is an argument, a constant, or the start of a tuple.
fn weak_kinds(dir: &str) -> Names {
    let pattern = r#"(?:weakness\(\s*|Weakness::new\(\s*|note_undecided\(\s*|const (?:KIND|[A-Z]+_FAULTS): &str = )"([a-z-]+)""#;
    let mut kinds = Names::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(dir)).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            continue;
        }
        let source = fs::read_to_string(path).unwrap();
        kinds.extend(captures(pattern, &source));
        for choice in source.split("let (kind, reason, hint) =").skip(1) {
            kinds.extend(captures(r#" \("([a-z-]+)","#, between(choice, "{", "\n}")));
        }
    }
    kinds
}

/// Returns the first group of each match.
fn captures(pattern: &str, text: &str) -> Names {
    let regex = Regex::new(pattern).unwrap();
    let mut names = Names::new();
    for groups in regex.captures_iter(text) {
        names.insert(groups[1].to_owned());
    }
    names
}

/// Returns the text between the first `start` and the next `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let rest = text.split_once(start).expect(start).1;
    rest.split_once(end).expect(end).0
}

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect(path)
}
