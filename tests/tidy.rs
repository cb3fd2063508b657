//! Source rules: dependencies between crates and modules, module headers, and forbidden constructs.
//! Each rule is also run on a deliberate violation.

#[path = "tidy/builds.rs"]
mod builds;
#[path = "tidy/imports.rs"]
mod imports;

use std::fs;
use std::path::{Path, PathBuf};

use imports::{Import, Internal, imports};

/// A file of the workspace: its path from the root, with `/`, and its text.
struct Source {
    path: String,
    text: String,
}

/// Which of our crates each crate may depend on.
const CRATE_EDGES: [(&str, &[&str]); 10] = [
    (".", &["client", "harness", "mapreduce", "node"]),
    ("harness", &["client", "history", "harness-core", "harness-store"]),
    ("harness/store", &["client", "history", "harness-core"]),
    ("harness/core", &["client", "history", "harness-lab"]),
    ("harness/lab", &["client", "history"]),
    ("node", &["client", "wal"]),
    ("client", &[]),
    ("wal", &[]),
    ("history", &[]),
    // An edit of the harness must not rebuild the store's tests.
    ("node/tests", &["client", "node", "wal"]),
];

/// The compatibility test imports every crate.
const DEV_EDGES: [(&str, &[&str]); 1] = [(".", &["history", "wal"])];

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
const UNSAFE_FILES: [&str; 3] =
    ["wal/src/mmap.rs", "harness/lab/src/seccomp/listener.rs", "src/allocator.rs"];

/// Modules that every module may import.
const SHARED_MODULES: [&str; 7] = ["escape", "node_id", "problem", "secrets", "text", "threads", "units"];
/// The modules of `harness` that may name the adapter of the built-in store. Those of `harness/core` cannot.
const ADAPTER_USERS: [&str; 3] = ["run", "system", "local_cluster"];
/// The one file below `plan` that may import it. The table of fault kinds defines what a system file's `faults` means.
const FAULT_LIST: &str = "harness/core/src/system/fault_list.rs";
/// Words that only some files under `harness/core/src/` may have, outside of tests.
const CONFINED_WORDS: [(&str, &[&str]); 5] = [
    // Released types hold later faults and triggers as text, which one file converts.
    ("Fault::Episode", &["plan/released.rs"]),
    ("Trigger::Passed", &["plan/released.rs"]),
    // A kind is known only to its own file, the table and its episodes.
    ("stop::KIND", &["plan/faults/mod.rs", "run/nemesis/episodes/scripts/services.rs"]),
    ("stop::of", &["run/nemesis/episodes/scripts/services.rs"]),
    // A released field, which becomes a set of kinds where it is read.
    ("only_stops", &["plan/options.rs", "system/capabilities.rs", "system/fault_list.rs"]),
];
/// Modules that only re-export, and so may name every module.
const FACADES: [&str; 4] = ["lib", "main", "compat", "internal"];

/// Which modules of `harness` each module may import.
const HARNESS_MODULES: &[(&str, &[&str])] = &[
    ("exit", &[]),
    ("rng", &[]),
    ("latch", &[]),
    ("mask", &[]),
    ("node_id", &[]),
    ("threads", &["latch"]),
    ("units", &[]),
    ("failure", &["exit"]),
    ("op", &[]),
    ("text", &[]),
    ("problem", &["exit"]),
    ("escape", &[]),
    ("secrets", &["lab"]),
    ("waits", &["latch"]),
    ("terminal", &["exit", "latch", "waits"]),
    ("restart", &["cluster", "lab", "op", "system", "verdict", "workload", "exit", "mask"]),
    ("lab", &["rng", "mask"]),
    ("observe", &["lab", "mask"]),
    ("system", &["lab", "op"]),
    ("test", &["cli", "artifacts", "lab", "plan", "report", "run", "workload", "exit"]),
    ("cluster", &["lab", "system", "observe", "mask", "waits"]),
    ("plan", &["lab", "cluster", "system", "observe", "rng"]),
    ("workload", &["op", "system", "lab", "plan", "observe", "rng", "latch", "mask", "waits"]),
    ("artifacts", &["plan", "cluster", "system", "lab", "mask", "exit"]),
    ("verdict", &["op", "system", "workload", "plan", "artifacts", "cluster", "lab", "exit", "mask"]),
    ("report", &["system", "plan", "artifacts", "cluster", "lab", "verdict", "exit", "mask"]),
    (
        "run",
        &[
            "failure",
            "restart",
            "terminal",
            "plan",
            "workload",
            "cluster",
            "system",
            "lab",
            "artifacts",
            "verdict",
            "report",
            "observe",
            "op",
            "mask",
            "exit",
            "rng",
            "latch",
        ],
    ),
    (
        "scenario",
        &[
            "run",
            "plan",
            "workload",
            "cluster",
            "system",
            "lab",
            "artifacts",
            "verdict",
            "report",
            "exit",
            "rng",
            "latch",
        ],
    ),
    (
        "nightly",
        &[
            "crash_test",
            "observe",
            "verdict",
            "workload",
            "run",
            "scenario",
            "plan",
            "system",
            "lab",
            "artifacts",
            "report",
            "shrink",
            "exit",
            "rng",
        ],
    ),
    (
        "crash_test",
        &[
            "report",
            "restart",
            "terminal",
            "plan",
            "workload",
            "cluster",
            "system",
            "lab",
            "artifacts",
            "verdict",
            "op",
            "exit",
            "rng",
            "mask",
            "latch",
        ],
    ),
    ("adapter", &["op", "plan", "rng", "run", "system", "workload"]),
    ("shrink", &["plan", "rng"]),
    (
        "export",
        &[
            "artifacts",
            "crash_test",
            "lab",
            "observe",
            "plan",
            "report",
            "run",
            "shrink",
            "system",
            "verdict",
            "exit",
        ],
    ),
    ("serve", &["artifacts", "crash_test", "nightly", "plan", "report", "run", "verdict", "exit"]),
    ("doctor", &["lab", "system", "exit"]),
    ("local_cluster", &["artifacts", "plan", "cluster", "system", "lab", "run", "exit", "rng"]),
    (
        "cli",
        &[
            "crash_test",
            "failure",
            "observe",
            "workload",
            "test",
            "plan",
            "system",
            "lab",
            "artifacts",
            "verdict",
            "report",
            "run",
            "scenario",
            "shrink",
            "export",
            "nightly",
            "serve",
            "doctor",
            "local_cluster",
            "exit",
            "rng",
            "latch",
        ],
    ),
];

const EPISODES: &str = "harness/core/src/run/nemesis/episodes/";
/// The folders of the episodes. Each may import those before it, and none the files beside them.
const EPISODE_FOLDERS: [&str; 3] = ["context", "scripts", "search"];

/// The sans-I/O modules of `node`, and the names that they must not use.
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
    let violations = [
        module_violations(&sources, "node/src/", NODE_MODULES),
        module_violations(&sources, "harness/src/", HARNESS_MODULES),
        module_violations(&sources, "harness/core/src/", HARNESS_MODULES),
        module_violations(&sources, "harness/store/src/", HARNESS_MODULES),
        wire_violations(&sources),
    ];
    assert!(violations.iter().all(Vec::is_empty), "{violations:#?}");
    let violation =
        [source("node/src/raft/x.rs", "use crate::storage::Storage;\nuse ordeal_client::Client;\n")];
    assert_eq!(module_violations(&violation, "node/src/", NODE_MODULES).len(), 1);
    assert_eq!(wire_violations(&violation).len(), 1);
}

#[test]
fn imports_are_seen_in_groups_and_through_internal() {
    for (text, count) in [
        ("use crate::{plan::Plan, run::{self, Ended as End}};", 2),
        ("use ordeal_harness_core::run::RunConfig;", 1),
        ("use ordeal_harness_core::internal::{\n    Lock,\n    Session,\n};", 1),
        ("use ordeal_harness_core::internal::spec::TestSpec;", 1),
        ("use ordeal_harness_core::internal::*;", 1),
        ("use ordeal_harness_core::internal::{Lock, millis};", 0),
    ] {
        let violations = module_violations(
            &[source("harness/core/src/op/x.rs", text)],
            "harness/core/src/",
            HARNESS_MODULES,
        );
        assert_eq!(violations.len(), count, "{text}: {violations:?}");
    }
}

#[test]
fn no_import_cycle_joins_runs_and_crash_tests() {
    assert!(!can_import("run", "crash_test") && !can_import("crash_test", "run"));
    assert!(can_import("run", "restart") && can_import("crash_test", "lab"), "edges must be seen");
}

#[test]
fn no_import_cycle_crosses_the_folders_of_the_episodes() {
    let violations = episode_violations(&sources());
    assert!(violations.is_empty(), "{violations:#?}");
    for (path, text, count) in [
        ("context/waits.rs", "use super::super::scripts::fits;", 1),
        ("context/mod.rs", "use super::{catalogue, order};", 1),
        ("scripts/reads.rs", "use crate::run::nemesis::episodes::search::compose;", 1),
        ("search/compose.rs", "super::super::catalogue::find(super::targets::ranked())", 1),
        ("search/compose.rs", "use super::super::scripts::storage;", 0),
    ] {
        assert_eq!(episode_violations(&[source(&format!("{EPISODES}{path}"), text)]).len(), count, "{text}");
    }
}

#[test]
fn released_encodings_and_single_kinds_stay_in_their_files() {
    let violations = confinement_violations(&sources());
    assert!(violations.is_empty(), "{violations:#?}");
    let violation = [source("harness/core/src/run/x.rs", "Fault::Episode { name, .. } => stop::KIND.name")];
    assert_eq!(confinement_violations(&violation).len(), 2);
}

#[test]
fn sans_io_modules_do_no_io() {
    let violations = impure_violations(&sources());
    assert!(violations.is_empty(), "{violations:#?}");
    let violation = [source("node/src/kv/x.rs", "use std::collections::HashMap;\n")];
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

#[test]
fn the_readme_names_the_two_commands() {
    let readme = fs::read_to_string(root().join("README.md")).expect("README.md");
    for command in ["cargo run -- run", "cargo test"] {
        assert!(readme.contains(command), "README.md does not name `{command}`");
    }
}

fn edges_of_manifests(manifests: &[(String, String)]) -> Vec<String> {
    let mut violations = Vec::new();
    for (package, manifest) in manifests {
        let allowed = |table: &[(&str, &[&str])], name: &str| {
            table.iter().any(|(from, to)| from == package && to.contains(&name))
        };
        let mut section = "";
        for line in manifest.lines() {
            if line.starts_with('[') {
                section = line;
            }
            let Some(name) = line.strip_prefix("ordeal-").and_then(|rest| rest.split(['.', ' ']).next())
            else {
                continue;
            };
            let is_allowed = match section {
                "[dependencies]" => allowed(&CRATE_EDGES, name),
                "[dev-dependencies]" => allowed(&CRATE_EDGES, name) || allowed(&DEV_EDGES, name),
                _ => true,
            };
            if !is_allowed {
                violations.push(format!("{package} must not depend on {name} ({section})"));
            }
        }
    }
    violations
}

fn module_violations(sources: &[Source], base: &str, modules: &[(&str, &[&str])]) -> Vec<String> {
    let mut internal = Internal::default();
    internal.read(include_str!("../harness/core/src/internal.rs"));
    internal.read(include_str!("../harness/store/src/internal.rs"));
    let mut violations = Vec::new();
    for source in sources {
        let Some(inside) = source.path.strip_prefix(base) else { continue };
        let module = inside.split(['/', '.']).next().unwrap_or_default();
        if FACADES.contains(&module) {
            continue;
        }
        let Some((_, allowed)) = modules.iter().find(|(name, _)| *name == module) else {
            violations.push(format!("{}: module {module} is not in the plan of tests/tidy.rs", source.path));
            continue;
        };
        for Import { line, module: target } in imports(&source.text, &internal) {
            let is_listed = modules.iter().any(|(name, _)| *name == target);
            let is_allowed = allowed.iter().chain(&SHARED_MODULES).any(|name| *name == target)
                || (target == "adapter" && ADAPTER_USERS.contains(&module))
                || (target == "plan" && source.path == FAULT_LIST);
            if target == "internal" {
                violations
                    .push(format!("{}:{line}: cannot tell which module this import is from", source.path));
            } else if is_listed && target != module && !is_allowed {
                violations.push(format!("{}:{line}: {module} must not import {target}", source.path));
            }
        }
    }
    violations
}

/// Returns whether one module of the harness may import another, directly or through others.
fn can_import(from: &str, to: &str) -> bool {
    let mut reached = vec![from];
    let mut next = 0;
    while let Some(&module) = reached.get(next) {
        let (_, imports) = HARNESS_MODULES.iter().find(|(name, _)| *name == module).expect("a module");
        for import in *imports {
            if !reached.contains(import) {
                reached.push(import);
            }
        }
        next += 1;
    }
    reached.contains(&to)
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

fn confinement_violations(sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources {
        if source.path.starts_with("tests/") || source.path.ends_with("tests.rs") {
            continue;
        }
        let inside = source.path.trim_start_matches("harness/core/src/");
        for (number, line) in code_lines(source).take_while(|(_, line)| *line != "mod tests {") {
            for (word, files) in CONFINED_WORDS {
                if line.contains(word) && !files.contains(&inside) {
                    violations.push(format!("{}:{number}: only {files:?} may have {word}", source.path));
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
        if !PURE_MODULES.iter().any(|module| source.path.starts_with(&format!("node/src/{module}/"))) {
            continue;
        }
        for (number, line) in code_lines(source) {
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
    let silenced = [concat!("#[al", "low("), concat!("#![al", "low("), concat!("#[ig", "nore")];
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
                report("only the WAL's mapping, the seccomp filter and the allocator's options may");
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
