//! Every flag that a message suggests belongs to the command that it is suggested for.
//!
//! A flag after `ordeal COMMAND` in backticks is for that command. Any other is for the command that prints it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::LazyLock;

use regex_lite::Regex;

use crate::cli::help::subcommands;
use crate::{execute, ordeal};

/// The commands that print the messages under a path, with their subcommands. The first match counts.
const PRINTED_BY: &[(&str, &[&str])] = &[
    ("client/mapreduce", &["mr"]),
    ("client/src/audience", &["node", "cluster", "serve"]),
    ("client/src/wire", &["node"]),
    ("client/src", &["kv"]),
    ("harness/builtin/src/resize", &["cluster"]),
    ("harness/builtin/src/restore", &["cluster"]),
    ("harness/crash/src", &["crash-test"]),
    ("harness/system/src/file/reconfigure", &["cluster"]),
    ("harness/results/src/verdict/rules", &["maelstrom"]),
    ("harness/src/cli/check", &["check"]),
    ("harness/src/cli/compare", &["compare"]),
    ("harness/src/cli/convert", &["convert"]),
    ("harness/src/cli/crash_test", &["crash-test"]),
    ("harness/src/cli/export", &["export"]),
    ("harness/src/cli/input", &["check"]),
    ("harness/src/cli/logs", &["logs"]),
    ("harness/src/cli/maelstrom", &["maelstrom"]),
    ("harness/src/cli/nightly", &["nightly"]),
    ("harness/src/cli/regress", &["regress"]),
    ("harness/src/cli/replay", &["replay"]),
    ("harness/src/cli/report", &["report"]),
    ("harness/src/cli/serve", &["serve"]),
    ("harness/src/cli/show", &["show"]),
    ("harness/src/cli/shrink", &["shrink"]),
    ("harness/src/cli/stream", &["check"]),
    ("harness/src/cli/system", &["system"]),
    ("harness/src/cli/watchdog", &["check"]),
    ("harness/reproduce/src/export", &["export"]),
    ("harness/reproduce/src/reproducer", &["replay", "shrink"]),
    ("harness/reproduce/src/subject", &["replay", "regress", "shrink"]),
    ("harness/local/src/kept", &["run"]),
    ("harness/local/src/tested", &["run"]),
    ("harness/local", &["cluster"]),
    ("harness/night/src/serve", &["serve"]),
    ("harness/night", &["nightly"]),
    ("harness/reproduce/src/crash_request", &["crash-test"]),
    ("harness/workload/src/own_check", &["check"]),
    ("harness", &["run"]),
    ("history/src", &["check", "convert"]),
    ("node/src", &["node"]),
    ("src", &["mutants"]),
];

/// Parts of strings whose flags are for another program or command, which the string or its context names.
const FOREIGN: &[&str] = &[
    "-A INPUT",
    "NFQUEUE --",
    "p --dport",
    "p --sport",
    "{iptables}-restore",
    "--features mutants",
    "container with --",
    "docker build --",
    "unshare --",
    "--parent is missing",
    "--machine is missing",
    "--die-with-parent is missing",
    ". ./hook;",
    "restart the nodes with",
];

/// The flags that the help of each command lists.
static FLAGS: LazyLock<BTreeMap<String, BTreeSet<String>>> = LazyLock::new(|| {
    let listed = Regex::new(r"(?m)^  (?:-\w, |    )(--[\w-]+)").unwrap();
    let (mut flags, mut open) = (BTreeMap::new(), vec![String::new()]);
    while let Some(command) = open.pop() {
        let help = execute(ordeal(command.split_whitespace()).arg("--help")).exits(0).stdout;
        open.extend(subcommands(&help).iter().map(|child| format!("{command}{child} ")));
        flags.insert(command, listed.captures_iter(&help).map(|found| found[1].to_owned()).collect());
    }
    flags
});

/// Asserts that the output of a command suggests no flag that would be rejected.
#[track_caller]
pub(crate) fn assert_accepted(output: &str, command: &str) {
    assert_eq!(rejected(output, &[command]), [""; 0], "{output}");
}

fn rejected(text: &str, printed_by: &[&str]) -> Vec<String> {
    static TOKENS: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"ordeal |args = |`cargo [^`]*`|var\(--\w+|[`\n]|</code>|\B--[a-z][a-z-]*").unwrap()
    });
    let has = |command: &str, flag: &str| {
        FLAGS.iter().any(|(path, flags)| path.starts_with(command) && flags.contains(flag))
    };
    let (mut named, mut rejected) = (None, Vec::new());
    for token in TOKENS.find_iter(text) {
        match token.as_str() {
            "ordeal " => {
                let rest = &text[token.end()..];
                named = FLAGS.keys().map(String::as_str).rfind(|path| rest.starts_with(path));
            }
            "args = " => named = Some("run "),
            flag if flag.starts_with("--") => {
                let commands = if named.is_some() { named.as_slice() } else { printed_by };
                rejected.extend((!commands.iter().any(|it| has(it, flag))).then(|| flag.to_owned()));
            }
            _ => named = None,
        }
    }
    rejected
}

/// Returns the strings of a source file that are sentences or commands, rather than arguments of a child process.
fn messages(source: &str) -> Vec<String> {
    let tokens = Regex::new(r##"(?s)//[^\n]*|'\\?"'|r#".*?"#|"((?:[^"\\]|\\.)*)""##).unwrap();
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let strings = tokens.captures_iter(code).filter_map(|found| Some(found.get(1)?.as_str()));
    let is_arguments = |text: &str| text.split_whitespace().all(|word| word.starts_with(['-', '{']));
    let messages = strings.filter(|text| text.contains("--") && !is_arguments(text));
    let messages = messages.filter(|text| !FOREIGN.iter().any(|part| text.contains(part)));
    // The tests of `--help` run its examples.
    let messages = messages.filter(|text| !text.contains("Examples:"));
    messages.map(|text| text.replace("\\\n", "").replace("\\n", "\n")).collect()
}

#[test]
fn every_suggested_flag_belongs_to_its_command() {
    assert_eq!(
        rejected("try --time 5s, `ordeal run --time 5s --jobs 2` or --budget", &["nightly"]),
        ["--time", "--jobs"]
    );
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut open =
        Vec::from(["client", "harness", "history/src", "node/src", "src"].map(|dir| root.join(dir)));
    let (mut count, mut wrong) = (0, Vec::new());
    while let Some(path) = open.pop() {
        let name = path.strip_prefix(root).unwrap().to_str().unwrap();
        let is_absent = name == "src/mutants" && !cfg!(feature = "mutants");
        if is_absent || ["tests", "tests.rs", "benches", "examples"].iter().any(|end| path.ends_with(end)) {
            continue;
        } else if path.is_dir() {
            open.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if name.ends_with(".rs") {
            let (_, commands) = PRINTED_BY.iter().find(|(start, _)| name.starts_with(start)).expect(name);
            let source = std::fs::read_to_string(&path).unwrap();
            for message in if source.contains("--") { messages(&source) } else { Vec::new() } {
                count += 1;
                wrong.extend(
                    rejected(&message, commands).iter().map(|flag| format!("{name}: {flag} in {message:?}")),
                );
            }
        }
    }
    assert!(count > 150 && wrong.is_empty(), "of {count} messages:\n{}", wrong.join("\n"));
}
