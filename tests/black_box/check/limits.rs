//! `--memory` and `--timeout` end a check in any phase, with `unknown` or the violation found so far.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::Command;

use crate::{execute, json, ordeal};

/// Writes a history of many small sets, each with one element. The first set is read as `first`.
fn write_sets(path: &Path, sets: usize, first: &str) {
    let mut file = BufWriter::new(File::create(path).unwrap());
    for key in 0..sets {
        let read = if key == 0 { first } else { "[1]" };
        for (kind, f, value) in
            [("invoke", "add", "1"), ("ok", "add", "1"), ("invoke", "read", "nil"), ("ok", "read", read)]
        {
            writeln!(file, "{{:process 0 :type :{kind} :f :{f} :key {key} :value {value}}}").unwrap();
        }
    }
    file.flush().unwrap();
}

#[test]
fn the_memory_limit_holds_while_reading_and_spares_the_other_files() {
    let dir = tempfile::tempdir().unwrap();
    let files = [("large", 250_000, "[1]"), ("broken", 250_000, "[1 1]"), ("small", 3, "[1]")].map(
        |(name, sets, first)| {
            write_sets(&dir.path().join(name), sets, first);
            dir.path().join(name)
        },
    );
    let output =
        execute(ordeal(["check", "-m", "set-full", "--memory", "64", "--json"]).args(&files)).exits(10);
    let lines = Vec::from_iter(output.stdout.lines().map(json));
    assert_eq!(Vec::from_iter(lines.iter().map(|line| line["exit"].clone())), [11, 10, 0, 10]);
    assert_eq!((&lines[1]["counts"]["operations"], &lines[3]["files"]), (&0.into(), &3.into()));
    execute(ordeal(["show", "--failing", "-m", "set-full", "--memory", "64"]).arg(&files[0])).exits(11);
    for flags in ["--memory 100", ""] {
        let script = format!(r#"ulimit -c 0 -v 400000; exec "$0" check "$1" -m set-full {flags}"#);
        execute(Command::new("bash").args(["-c", &script, env!("CARGO_BIN_EXE_ordeal")]).arg(&files[0]))
            .exits(11);
    }
}

#[test]
fn the_time_limit_holds_while_reading() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("echoes");
    let echo = "{:process 0 :type :invoke :f :echo :value 1}\n{:process 0 :type :ok :f :echo :value 1}\n";
    std::fs::write(&path, echo.repeat(100_000)).unwrap();
    // The members of a gzip file add up, here to 50 million operations.
    let member = Command::new("gzip").arg("-c").arg(&path).output().unwrap().stdout;
    std::fs::write(&path, member.repeat(500)).unwrap();
    let output =
        execute(ordeal(["check", "-m", "echo", "--timeout", "100ms", "--json"]).arg(&path)).exits(11);
    assert!(json(&output.stdout)["check_ms"].as_u64().unwrap() < 5_000, "{}", output.stdout);
}
