//! Verdicts on the files of other tools, through `check`, `show`, `report` and `convert`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{CommandOutput, execute, json, ordeal};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn case(name: &str) -> PathBuf {
    root().join("tests/cases").join(name)
}

fn run(command: &str, file: &Path, args: &str) -> CommandOutput {
    println!("ordeal {command} {} {args}", file.display());
    execute(ordeal([command]).arg(file).args(args.split_whitespace()))
}

fn rows(table: &Path) -> Vec<Vec<String>> {
    let text = fs::read_to_string(table).expect("a table");
    text.lines().skip(1).map(|line| line.split('\t').map(str::to_owned).collect()).collect()
}

#[test]
fn every_case_has_its_verdict_in_every_command() {
    let dir = tempfile::tempdir().expect("a directory");
    for row in rows(&case("EXPECTED.tsv")) {
        let (file, args, code) = (case(&row[0]), &row[1], row[2].parse().expect("an exit code"));
        run("check", &file, args).exits(code);
        if code == 3 {
            continue;
        }
        let failing = run("show", &file, &format!("{args} --failing --json"));
        let failing = failing.exits(if code == 11 { 11 } else { 0 }).stdout;
        assert_eq!(failing.lines().any(|line| json(line)["named"] == true), code == 10, "{failing}");
        assert!(run("report", &file, &format!("{args} -o -")).exits(0).stdout.contains("</html>"));
        for copy in ["copy.edn", "copy.json"].map(|name| dir.path().join(name)) {
            run("convert", &file, &format!("{} --force {args}", copy.display())).exits(0);
            run("check", &copy, &args.replace("--format jepsen-log", "")).exits(code);
        }
    }
}

#[test]
fn a_lossy_conversion_is_never_valid() {
    let dir = tempfile::tempdir().expect("a directory");
    let copy = dir.path().join("copy.jsonl");
    for name in ["etcd-list-a.json", "etcd-condition-a.json", "sniff-versions-a.edn"] {
        run("convert", &case(name), &format!("{} --force", copy.display())).exits(0).stderr_has("left out");
        assert!(run("check", &copy, "").exits(11).stdout.contains("left out"));
    }
}

#[test]
fn elle_output_is_one_array_of_micro_operations() {
    let dir = tempfile::tempdir().expect("a directory");
    let own = dir.path().join("own.jsonl");
    run("convert", &case("no-f-a.edn"), &own.display().to_string()).exits(0);
    run("check", &own, "-c serializable").exits(10);
    run("check", &own, "-c read-committed").exits(0);
    let entries = json(&run("convert", &own, "- --to elle").exits(0).stdout);
    assert_eq!(entries[3]["value"], serde_json::json!([["r", "{txn}1", [1]], ["r", "{txn}2", null]]));
    let register = json(&run("convert", &case("log-keys-a.log"), "- --to elle --key 2").exits(0).stdout);
    assert_eq!((&register[1]["value"], &register[2]), (&4.into(), &().into()));
}

#[test]
fn timestamps_that_contradict_the_lines_are_quoted_as_written() {
    let file = case("time-order-a.json");
    run("check", &file, "").exits(10);
    run("check", &file, "--order lines").exits(0).stderr_has("4000000000");
    let rows = run("show", &file, "--order lines --key register --json").exits(0).stdout;
    assert_eq!(json(rows.lines().last().expect("three rows"))["invoked_ns"], 4_000_000_000_u64);
}

#[test]
fn control_characters_never_reach_the_terminal() {
    let commands = [
        ("check", ""),
        ("check", "--key x"),
        ("check", "--model set"),
        ("show", ""),
        ("show", "--failing"),
        ("show", "--limit 9"),
    ];
    for (command, args) in commands {
        let CommandOutput { stdout, stderr, .. } = run(command, &case("terminal-escape.json"), args);
        let output = stdout + &stderr;
        assert!(output.contains("RED") && !output.contains(['\x1b', '\x07']), "{output:?}");
    }
}

#[test]
fn hints_name_the_flag_or_file_to_use() {
    run("check", &case("initial-a.edn"), "").exits(10).stderr_has("--initial 0");
    run("check", &case("drain-a.edn"), "").exits(3).stderr_has("--model queue");
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("test.jepsen"), b"JEPSEN\0\0\0\x01").expect("a file");
    run("check", dir.path(), "").exits(3).reports_error("test.jepsen").stderr_has("history.edn");
}

#[test]
fn the_documented_python_emitter_works() {
    let docs = fs::read_to_string(root().join("docs/formats.md")).expect("the page");
    let blocks: Vec<&str> =
        docs.split("```python\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert!(blocks[0].lines().count() <= 10);
    let dir = tempfile::tempdir().expect("a directory");
    let script = blocks.concat();
    for (script, code) in [(script.clone(), 0), (script.replace("store.get(\"x\")", "None"), 10)] {
        let Ok(status) = Command::new("python3").args(["-c", &script]).current_dir(dir.path()).status()
        else {
            return test_support::skip("python3 is not installed");
        };
        assert!(status.success());
        run("check", &dir.path().join("history.jsonl"), "").exits(code);
    }
}

/// `ORDEAL_PEER_CORPUS` names a directory of public histories with an `EXPECTED.tsv` (see docs/checking.md).
#[test]
fn public_histories_get_the_verdicts_of_their_own_checkers() {
    let Some(corpus) = std::env::var_os("ORDEAL_PEER_CORPUS").map(PathBuf::from) else {
        return test_support::skip_without_corpus("ORDEAL_PEER_CORPUS is not set");
    };
    let mut mismatches = Vec::new();
    for row in rows(&corpus.join("EXPECTED.tsv")) {
        let code = match &row[3] {
            // Elle overlooks that this file reads a value that was never written.
            _ if row[0].contains("elle/rw-register.") => 10,
            // This file has no read. Jepsen's counter checker passes it, although nothing was tested.
            _ if row[0].contains("jepsen/counter.") => 11,
            verdict if verdict.starts_with("invalid") => 10,
            verdict if verdict.starts_with("valid") => 0,
            _ => continue,
        };
        let args = match row[2].split_once(", ").unwrap_or_default() {
            (model @ ("list-append" | "rw-register"), levels) => {
                format!("-m {model} -c {}", levels.replace(" + ", ","))
            }
            ("mutex", _) => "-m mutex".to_owned(),
            (model, _) if model.ends_with('0') => format!("{} --initial 0", row[5]),
            _ => row[5].clone(),
        };
        let (mut file, dir) = (corpus.join(&row[0]), tempfile::tempdir().expect("a directory"));
        if row[0].ends_with(".tar.gz") {
            execute(
                Command::new("tar")
                    .arg("-xf")
                    .arg(&file)
                    .args(["--strip-components=2", "-C"])
                    .arg(dir.path()),
            )
            .exits(0);
            file = dir.path().to_owned();
        }
        let result = run("check", &file, &args);
        mismatches.extend(
            (result.code != Some(code))
                .then(|| format!("{} {args}: {}{}", row[0], result.stdout, result.stderr)),
        );
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}
