//! Isolation checking through the command line: the documented example, Elle's samples and a list-append run.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json as value;

use crate::pages::report::{Browser, attribute};
use crate::{execute, json, ordeal};

/// Returns the first code block in this language from the manual page.
fn documented(language: &str) -> &'static str {
    let rest = include_str!("../../../docs/checking.md").split_once(&format!("```{language}\n")).unwrap().1;
    rest.split_once("```").unwrap().0
}

#[test]
fn the_documented_write_skew_is_explained_and_drawn() {
    let dir = tempfile::tempdir().unwrap();
    let run_here =
        |line: &str| execute(ordeal(line.split(' ')).args(["--model", "list-append"]).current_dir(&dir));
    fs::write(dir.path().join("skew.edn"), documented("edn")).unwrap();
    run_here("check skew.edn --consistency-models snapshot-isolation").exits(0);
    run_here("check skew.edn --consistency-models snapshot").exits(2).stderr_has("snapshot-isolation");
    let output = run_here("check skew.edn --consistency-models serializable").exits(10).stdout;
    assert!(documented("text").lines().all(|line| output.contains(line)), "{output}");

    let Some(browser) = Browser::new() else { return };
    fs::write(dir.path().join("skew.edn"), documented("edn").replace(":x", "\"</script><hr>\"")).unwrap();
    run_here("report skew.edn").exits(0);
    let dom = browser.inspect(&dir.path().join("report.html"));
    assert_eq!(dom.matches("class=\"edge rw\"").count(), 2);
    assert_eq!(attribute::<String>(&dom, "highlighted").split(' ').count(), 2);
    assert!(!dom.contains("<hr>"), "a key became markup");
}

#[test]
fn a_list_append_run_keeps_its_consistency_models() {
    let dir = tempfile::tempdir().unwrap();
    let run_here = |line: &str| execute(ordeal(line.split(' ')).current_dir(&dir));
    run_here("run --workload register --consistency-models serializable")
        .exits(2)
        .reports_error("register")
        .stderr_has("list-append");
    let words = "run --workload list-append --consistency-models snapshot-isolation --strategy uniform";
    let summary = json(
        &run_here(&format!("{words} --faults none --nodes 3 --time 2s --rate 300 --json")).exits(0).stdout,
    );
    assert!(summary["sentence"].as_str().unwrap().contains("satisfies snapshot-isolation"), "{summary}");
    let run = summary["dir"].as_str().unwrap();
    let replayed = json(&run_here("replay latest --times 1 --json").exits(0).stdout);
    let shown = json(&run_here(&format!("show {} --json", replayed["runs"][0].as_str().unwrap())).stdout);
    assert!(shown.to_string().contains("satisfies snapshot-isolation"), "{shown}");

    // A write skew satisfies the stored model, and a lost update does not.
    add_conflict(Path::new(run), 1_000_000, ["a", "b"]);
    run_here(&format!("check {run}")).exits(0);
    assert!(
        run_here(&format!("check {run} --consistency-models serializable"))
            .exits(10)
            .stdout
            .contains("G2-item")
    );
    add_conflict(Path::new(run), 2_000_000, ["c", "c"]);
    assert!(run_here(&format!("check {run}")).exits(10).stdout.contains("lost-update"));
    assert!(run_here(&format!("show {run} --failing")).stdout.contains("lost-update"));
    fs::remove_file(Path::new(run).join("verdict.json")).unwrap();
    run_here(&format!("report {run} --again")).exits(0);
    let page = fs::read_to_string(Path::new(run).join("report.html")).unwrap();
    assert!(
        page.contains("violates snapshot-isolation (lost-update)")
            && page.contains("Counterexample: lost-update")
    );
}

/// Adds two concurrent transactions to a run. Each finds one list empty and appends to the other.
fn add_conflict(run: &Path, id: u64, [one, other]: [&str; 2]) {
    let path = run.join("history.jsonl");
    let mut text = fs::read_to_string(&path).unwrap();
    for (op, read, written) in [(id, one, other), (id + 1, other, one)] {
        let ops = value!([{ "get": read }, { "append": [written, format!("{op} ")] }]);
        let call = value!({ "txn": { "compares": [], "then": ops, "else": [] } });
        let result = value!({ "txn": { "succeeded": true, "told": [{ "value": null }, { "made": null }] } });
        let invoke = value!({ "op": op, "client": op, "key": "{x}", "time_ns": 1, "call": call });
        let complete = value!({ "op": op, "time_ns": 2, "ok": result });
        text += &format!("{}\n{}\n", value!({ "invoke": invoke }), value!({ "return": complete }));
    }
    fs::write(path, text).unwrap();
}

#[test]
fn the_samples_of_elle_get_their_verdicts() {
    let corpus = std::env::var_os("ORDEAL_PEER_CORPUS").map(PathBuf::from);
    let Some(corpus) = corpus.filter(|corpus| corpus.join("elle").is_dir()) else {
        return test_support::skip_without_corpus("ORDEAL_PEER_CORPUS has no copy of Elle's histories");
    };
    let cases = [
        ("elle/histories/huge-scc.edn", "strict-serializable", Some("G2-item-realtime")),
        ("elle/histories/huge-scc.edn", "strong-snapshot-isolation", Some("-realtime")),
        ("elle/histories/paper-example.edn", "serializable", Some("G-single-item")),
        ("elle/histories/si-without-g-single.edn", "repeatable-read", Some("G2-item")),
        ("elle/histories/si-without-g-single.edn", "snapshot-isolation", None),
        ("elle-cli/histories/elle/paper-example.json", "strict-serializable", Some("G-single-item")),
        ("elle-cli/histories/elle/list-append-gh-30.edn", "serializable", Some("G2-item")),
        ("elle-cli/histories/elle/rw-register.edn", "strict-serializable", Some("garbage-read")),
    ];
    for (file, level, anomaly) in cases {
        let model = if file.contains("rw-register") { "rw-register" } else { "list-append" };
        let result = execute(
            ordeal(["check", "--model", model, "--consistency-models", level]).arg(corpus.join(file)),
        );
        let output = result.exits(if anomaly.is_some() { 10 } else { 0 }).stdout;
        assert!(output.contains(anomaly.unwrap_or("satisfies")), "{file}: {output}");
    }
}
