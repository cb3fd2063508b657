//! Source rules: dependencies between crates and modules, module headers, and forbidden constructs.
//! Each rule is also run on a deliberate violation.

#[path = "tidy/builds.rs"]
mod builds;
#[path = "tidy/imports.rs"]
mod imports;
#[path = "tidy/rust_version.rs"]
mod rust_version;

use std::fs;
use std::path::{Path, PathBuf};

use imports::{Import, imports};

/// A file of the workspace: its path from the root, with `/`, and its text.
struct Source {
    path: String,
    text: String,
}

/// The crates of ours that each package may depend on. Cargo refuses only cycles, which orders the layers of the harness.
const CRATE_EDGES: [(&str, &[&str]); 5] = [
    ("node", &["client", "wal"]),
    ("client", &[]),
    ("wal", &[]),
    ("history", &[]),
    // An edit of the harness must not rebuild the store's tests.
    ("node/tests", &["client", "node", "wal"]),
];

/// Which modules of `node` each module may import.
const NODE_MODULES: &[(&str, &[&str])] = &[
    ("raft", &[]),
    ("kv", &[]),
    ("shard", &["kv"]),
    ("controller", &["kv"]),
    ("mover", &["shard", "controller", "kv"]),
    ("engine", &["raft", "shard", "kv", "controller", "mover"]),
    ("storage", &["raft", "engine"]),
    ("server", &["engine", "storage", "raft", "config", "mover", "shard"]),
    ("config", &["engine", "storage", "raft"]),
    ("inspect", &["storage", "raft", "shard", "kv", "controller", "engine"]),
    ("stderr", &[]),
    ("cli", &["config", "server", "storage", "engine", "inspect", "stderr"]),
];

/// The only files that may make unchecked system calls.
const UNSAFE_FILES: [&str; 4] = [
    "wal/src/mmap.rs",
    "harness/lab/src/seccomp/listener.rs",
    "src/allocator.rs",
    "src/allocator/fallback.rs",
];

const EPISODES: &str = "harness/run/src/episodes/";
/// The folders of the episodes. Each may import those before it, and none the files beside them.
const EPISODE_FOLDERS: [&str; 3] = ["context", "scripts", "search"];

const NIGHT_POLICY: &str = "harness/night/src/policy/";
const SEARCH: &str = "harness/search/src/";
/// The sans-I/O modules of `node`, and the names that they, a night's policy and the search must not use.
const PURE_MODULES: [&str; 6] = ["raft", "kv", "shard", "controller", "mover", "engine"];
const IMPURE_WORDS: [&str; 12] = [
    "std::fs",
    "std::net",
    "std::thread",
    "std::time",
    "std::io",
    "std::env",
    "std::process",
    "HashMap",
    "HashSet",
    "println!",
    "mio::",
    "rand::rng(",
];

#[test]
fn crate_dependencies_follow_the_architecture() {
    let violations = edges_of_manifests(&manifests());
    assert!(violations.is_empty(), "{violations:#?}");
    let violation = [("wal".to_owned(), "[dependencies]\nordeal-node.workspace = true\n".to_owned())];
    assert_eq!(edges_of_manifests(&violation).len(), 1, "a forbidden edge must be seen");
}

#[test]
fn node_takes_only_the_wire_of_client_and_modules_keep_their_edges() {
    let sources = sources();
    let violations = [module_violations(&sources, "node/src/", NODE_MODULES), wire_violations(&sources)];
    assert!(violations.iter().all(Vec::is_empty), "{violations:#?}");
    let violation = [source(
        "node/src/raft/x.rs",
        "use crate::{raft::Raft, storage::{self, Storage as Disk}};\nuse ordeal_client::Client;\n",
    )];
    assert_eq!(module_violations(&violation, "node/src/", NODE_MODULES).len(), 1);
    assert_eq!(wire_violations(&violation).len(), 1);
}

#[test]
fn no_import_cycle_crosses_the_folders_of_the_episodes() {
    let violations = episode_violations(&sources());
    assert!(violations.is_empty(), "{violations:#?}");
    for (path, text, count) in [
        ("context/waits.rs", "use super::super::scripts::fits;", 1),
        ("context/mod.rs", "use super::{catalogue, order};", 1),
        ("scripts/reads.rs", "use crate::episodes::search::compose;", 1),
        ("search/compose.rs", "super::super::catalogue::find(super::targets::ranked())", 1),
        ("search/compose.rs", "use super::super::scripts::storage;", 0),
    ] {
        assert_eq!(episode_violations(&[source(&format!("{EPISODES}{path}"), text)]).len(), count, "{text}");
    }
}

#[test]
fn sans_io_modules_do_no_io() {
    let violations = impure_violations(&sources());
    assert!(violations.is_empty(), "{violations:#?}");
    let violation = [source("node/src/kv/x.rs", "use std::collections::HashMap;\n")];
    assert_eq!(impure_violations(&violation).len(), 1);
    let violation =
        [source(&format!("{NIGHT_POLICY}x.rs"), "use std::time::Duration;\nuse std::time::Instant;\n")];
    assert_eq!(impure_violations(&violation).len(), 1);
}

#[test]
fn every_file_has_a_module_header() {
    let violations = shape_violations(&sources());
    assert!(violations.is_empty(), "{violations:#?}");
    assert_eq!(shape_violations(&[source("a.rs", "//! x\n"), source("b.rs", "use x;\n")]).len(), 1);
}

#[test]
fn nothing_is_silenced_unfinished_or_unsafe() {
    let violations = word_violations(&sources());
    assert!(violations.is_empty(), "{violations:#?}");
    let violation = [
        "#[al\u{6c}ow(dead_code)]",
        "#[ig\u{6e}ore]",
        "tod\u{6f}!()",
        "unsaf\u{65} { }",
        "use bincod\u{65}::x;",
    ];
    for text in violation {
        assert_eq!(word_violations(&[source("node/src/x.rs", text)]).len(), 1, "{text}");
    }
    let waits = "std::thread::sl\u{65}ep(x)";
    assert_eq!(word_violations(&[source("node/tests/x.rs", waits)]).len(), 1, "{waits}");
}

fn edges_of_manifests(manifests: &[(String, String)]) -> Vec<String> {
    let mut violations = Vec::new();
    for (package, manifest) in manifests {
        let (_, allowed) = CRATE_EDGES.iter().find(|(from, _)| from == package).expect("a listed package");
        let mut section = "";
        for line in manifest.lines() {
            if line.starts_with('[') {
                section = line;
            }
            let Some(name) = line.strip_prefix("ordeal-").and_then(|rest| rest.split(['.', ' ']).next())
            else {
                continue;
            };
            if section.ends_with("dependencies]") && !allowed.contains(&name) {
                violations.push(format!("{package} must not depend on {name} ({section})"));
            }
        }
    }
    violations
}

fn module_violations(sources: &[Source], base: &str, modules: &[(&str, &[&str])]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources {
        let Some(inside) = source.path.strip_prefix(base) else { continue };
        let module = inside.split(['/', '.']).next().unwrap_or_default();
        if module == "lib" {
            continue;
        }
        let Some((_, allowed)) = modules.iter().find(|(name, _)| *name == module) else {
            violations.push(format!("{}: module {module} is not in the plan of tests/tidy.rs", source.path));
            continue;
        };
        for Import { line, module: target } in imports(&source.text) {
            let is_listed = modules.iter().any(|(name, _)| *name == target);
            if is_listed && target != module && !allowed.contains(&target.as_str()) {
                violations.push(format!("{}:{line}: {module} must not import {target}", source.path));
            }
        }
    }
    violations
}

fn episode_violations(sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources {
        let inside = source.path.strip_prefix(EPISODES).and_then(|path| path.split_once('/'));
        let Some((folder, file)) = inside else { continue };
        let rank = EPISODE_FOLDERS.iter().position(|name| *name == folder).expect("a folder of the episodes");
        let parent = if file == "mod.rs" { "super::" } else { "super::super::" };
        for (number, line) in code_lines(source) {
            for path in [parent, "episodes::"].iter().flat_map(|prefix| line.split(prefix).skip(1)) {
                if !EPISODE_FOLDERS[..=rank].iter().any(|allowed| path.starts_with(allowed)) {
                    violations.push(format!("{}:{number}: {folder} must not import {path}", source.path));
                }
            }
        }
    }
    violations
}

fn wire_violations(sources: &[Source]) -> Vec<String> {
    let in_node = sources.iter().filter(|source| source.path.starts_with("node/src/"));
    in_node
        .flat_map(|source| {
            code_lines(source)
                .filter(|(_, line)| {
                    let is_allowed = |rest: &str| {
                        ["::wire", "::tls", "::audience", "::duration", "::size", "::http"]
                            .iter()
                            .any(|it| rest.starts_with(it))
                    };
                    !line.split("ordeal_client").skip(1).all(is_allowed)
                })
                .map(|(number, _)| format!("{}:{number}: node takes only ordeal_client::wire", source.path))
                .collect::<Vec<_>>()
        })
        .collect()
}

fn impure_violations(sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources {
        let is_policy = source.path.starts_with(NIGHT_POLICY) && !source.path.contains("/tests/");
        let in_search = source.path.strip_prefix(SEARCH);
        let is_search = in_search.is_some_and(|path| path != "file.rs" && !path.starts_with("model/"));
        if !is_policy
            && !is_search
            && !PURE_MODULES.iter().any(|module| source.path.starts_with(&format!("node/src/{module}/")))
        {
            continue;
        }
        // A length of time is no clock.
        for (number, line) in
            code_lines(source).filter(|(_, line)| !is_policy || *line != "use std::time::Duration;")
        {
            for word in IMPURE_WORDS.iter().filter(|word| line.contains(**word)) {
                violations.push(format!("{}:{number}: a pure module names {word}", source.path));
            }
        }
    }
    violations
}

fn shape_violations(sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources {
        if !source.text.starts_with("//!") {
            violations.push(format!("{}: does not say with //! what it is for", source.path));
        }
    }
    violations
}

fn word_violations(sources: &[Source]) -> Vec<String> {
    // Spelled in parts, so that this file does not violate the rule itself.
    let silenced = [
        concat!("#[al", "low("),
        concat!("#![al", "low("),
        concat!("#[ig", "nore"),
        concat!("doc(hid", "den)"),
    ];
    // `.ci/run` runs the long tests with a second command.
    let long = concat!("#[ig", "nore = \"long\"]");
    let unfinished = [concat!("tod", "o!("), concat!("unimple", "mented!("), concat!("FIX", "ME")];
    let unsafe_keyword = concat!("unsa", "fe ");
    let codec = concat!("binc", "ode::");
    let wait = concat!("thread::sl", "eep");
    let mut violations = Vec::new();
    for source in sources {
        for (number, line) in code_lines(source) {
            let mut report = |what: &str| violations.push(format!("{}:{number}: {what}", source.path));
            for word in silenced.iter().chain(&unfinished) {
                if line.contains(word) && line.trim() != long {
                    report(word);
                }
            }
            if line.contains(unsafe_keyword) && !UNSAFE_FILES.contains(&&*source.path) {
                report("only the WAL's mapping, the seccomp filter and the allocator may");
            }
            if line.contains(codec) && source.path != "client/src/wire/codec.rs" {
                report("only client/src/wire/codec.rs names the codec");
            }
            if line.contains(wait) && (source.path.contains("tests/") || source.path.starts_with("node/sim/"))
            {
                report("a test waits for a condition, not for time");
            }
        }
    }
    violations
}

/// Lines that are not comments, numbered from 1.
fn code_lines(source: &Source) -> impl Iterator<Item = (usize, &str)> {
    let lines = source.text.lines().enumerate().map(|(at, line)| (at + 1, line));
    lines.filter(|(_, line)| !line.trim_start().starts_with("//"))
}

fn source(path: &str, text: &str) -> Source {
    Source { path: path.to_owned(), text: text.to_owned() }
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn manifests() -> Vec<(String, String)> {
    let read =
        |package: &str| fs::read_to_string(root().join(package).join("Cargo.toml")).expect("a manifest");
    CRATE_EDGES.iter().map(|(package, _)| ((*package).to_owned(), read(package))).collect()
}

fn sources() -> Vec<Source> {
    let mut found = Vec::new();
    for top in ["src", "tests", "node", "client", "harness", "wal", "history"] {
        collect(&root().join(top), &mut found);
    }
    assert!(found.len() > 20, "the walk finds the workspace");
    found
}

fn collect(dir: &Path, found: &mut Vec<Source>) {
    for entry in fs::read_dir(dir).expect("a directory of the workspace") {
        let path = entry.expect("an entry").path();
        if path.is_dir() && !path.ends_with("target") {
            collect(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("a source file");
            let relative =
                path.strip_prefix(root()).expect("below the root").to_string_lossy().replace('\\', "/");
            found.push(Source { path: relative, text });
        }
    }
}
