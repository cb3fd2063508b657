//! Every `--help` has two examples, and none of them is a usage error. Every `-h` fits a screen.

use crate::{execute, ordeal};

#[test]
#[ignore = "long"]
fn every_help_has_two_examples_that_work() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut seen = 0;
    let mut open = vec![Vec::new()];
    while let Some(path) = open.pop() {
        let help = execute(ordeal(path.iter().map(String::as_str).chain(["--help"])).env("COLUMNS", "200"))
            .exits(0)
            .stdout;
        let brief = execute(ordeal(path.iter().map(String::as_str).chain(["-h"])).env("COLUMNS", "100"))
            .exits(0)
            .stdout;
        assert!(brief.lines().count() <= 45, "`-h` is too long:\n{brief}");
        let children = subcommands(&help);
        for example in examples(&help, &path) {
            assert_accepted(&example, dir.path());
        }
        open.extend(children.into_iter().map(|child| [path.clone(), vec![child]].concat()));
        seen += 1;
    }
    assert!(seen >= 22, "the walk finds all commands: {seen}");
}

#[test]
fn the_flags_of_the_built_in_store_stand_apart() {
    for command in ["run", "cluster up", "crash-test", "nightly"] {
        let help = execute(&mut ordeal(command.split(' ').chain(["--help"]))).exits(0).stdout;
        let (general, store) = help.split_once("\nBuilt-in store:\n").expect(command);
        assert!(general.contains("System under test:") && store.contains("--node-arg <ARG>"), "{help}");
        for flag in ["--groups <", "--shards <", "--replicas <", "--node-bin <", "--read-level <", "--tls"] {
            assert!(!general.contains(flag), "{command}: {flag}");
        }
    }
}

pub(crate) fn subcommands(help: &str) -> Vec<String> {
    let headings = [
        "Commands:",
        "Testing:",
        "Inspecting:",
        "Operating:",
        "Injecting faults:",
        "The built-in store:",
        "Installing:",
    ];
    let sections = help.split("\n\n").filter(|section| headings.iter().any(|it| section.starts_with(it)));
    let names =
        sections.flat_map(str::lines).filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    let names = names.filter_map(|line| line.split_whitespace().next());
    names.filter(|name| *name != "help").map(str::to_owned).collect()
}

fn examples(help: &str, path: &[String]) -> Vec<String> {
    let long = help.lines().find(|line| line.trim().starts_with("ordeal") && line.chars().count() > 80);
    assert_eq!(long, None, "`ordeal {}`: a long line wraps in most terminals", path.join(" "));
    // A trailing backslash continues the line, as in a shell.
    let help = help.replace("\\\n", " ");
    let lines = help.lines().skip_while(|line| *line != "Examples:").skip(1).map(str::trim);
    let examples: Vec<String> = lines.filter(|line| line.starts_with("ordeal")).map(str::to_owned).collect();
    assert!(examples.len() >= 2, "`ordeal {}` has {} examples:\n{help}", path.join(" "), examples.len());
    examples
}

/// Runs an example in an empty directory, and accepts any outcome but a usage error. Long-running commands
/// are only parsed here; other tests run them.
fn assert_accepted(example: &str, dir: &std::path::Path) {
    let mut words = shell_words(example);
    assert_eq!(words.remove(0), "ordeal", "{example}");
    let stays = words.first().is_some_and(|word| ["mutants", "crash-test", "serve"].contains(&word.as_str()))
        || words.starts_with(&["cluster".to_owned(), "up".to_owned()])
        || words.starts_with(&["node".to_owned(), "start".to_owned()]);
    if stays {
        words.push("--help".to_owned());
    } else if words.first().is_some_and(|word| word == "run" || word == "nightly")
        && !words.contains(&"merge".to_owned())
        && !words.contains(&"--dry-run".to_owned())
    {
        words.push("--dry-run".to_owned());
    } else if words.first().is_some_and(|word| word == "kv") && !words.contains(&"--timeout".to_owned()) {
        // No cluster is running.
        words.extend(["--timeout".to_owned(), "100ms".to_owned()]);
    }
    if words.iter().any(|word| word == "--watch") {
        return;
    }
    let mut command = ordeal(&words);
    command.current_dir(dir).env("ORDEAL_ENDPOINTS", "127.0.0.1:9").stdin(std::process::Stdio::null());
    let result = execute(&mut command);
    let is_usage = result.code == Some(2) && result.stderr.contains("Usage:");
    assert!(!is_usage, "`{example}` is not a valid command:\n{}", result.stderr);
    assert!(!result.stderr.contains("panicked"), "`{example}`:\n{}", result.stderr);
}

/// Splits a line like a shell, handling quotes, comments and redirections.
fn shell_words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for character in line.chars() {
        match (quote, character) {
            (None, '"' | '\'') => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            (None, ' ') => words.push(String::new()),
            (None, '#' | '>') if words.last().is_some_and(String::is_empty) => break,
            (_, character) => words.last_mut().expect("one word at least").push(character),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

#[test]
fn only_benchmarks_and_nights_say_that_the_build_is_not_optimized() {
    let dir = tempfile::tempdir().unwrap();
    for (line, depends_on_speed) in [
        ("kv bench --endpoints not-an-address", true),
        ("nightly --config missing.toml", true),
        ("nightly --config missing.toml --dry-run", false),
        ("nightly merge missing", false),
        ("kv get key --endpoints not-an-address", false),
    ] {
        let stderr = execute(ordeal(line.split(' ')).current_dir(&dir)).stderr;
        let has_note = stderr.contains("development build");
        assert_eq!(has_note, depends_on_speed && cfg!(debug_assertions), "{line}: {stderr}");
    }
}
