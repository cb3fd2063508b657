//! Findings of `ordeal crash-test --run`: root causes, suggested fixes, grouping and the HTML report.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::commands::{FAILURE, crash_test, example, result};
use crate::execute;
use crate::pages::report::Browser;

const LATEST: &str = "ordeal-runs/crash-tests/latest";
const SAVED: &str = "! grep -q saved || grep -q 1 data";

#[test]
fn a_finding_names_the_missing_sync_and_confirms_it() {
    let Some(example) = example() else { return };
    let either = "grep -q 0 old || grep -q 0 copy";
    for (run, check, disk, syncs, words) in [
        (
            "echo 1 > data; echo 1 > index; sync index .; echo saved; echo 2 >> index",
            SAVED,
            "ext4",
            json!(["work/data"]),
            "`data` was written at call 2 and never synced before `saved` was printed",
        ),
        (
            "echo 1 > new; sync new; mv new data; echo saved; touch later",
            SAVED,
            "ext4",
            json!(["work/"]),
            "`new` was renamed to `data` at call 4, and its directory was never synced before `saved` was printed",
        ),
        (
            "echo 0 > copy; rm old; touch later",
            either,
            "ext4",
            json!(["work/copy"]),
            "before `old` was removed at call 3",
        ),
        (
            "echo 1 > data; sync data; echo saved",
            SAVED,
            "strict",
            json!(["work/"]),
            "`data` was created at call 1",
        ),
    ] {
        let flags = format!("--json --set disk={disk}");
        let result = result(crash_test(&example, ["echo 0 > old", run, check], &flags), 10);
        let cause = &result["findings"][0]["cause"];
        assert_eq!((&cause["syncs"], &cause["confirmed"]), (&syncs, &true.into()), "{run}: {result}");
        assert!(cause["text"].as_str().unwrap().contains(words), "{run}: {cause}");
    }
}

#[test]
fn a_fix_has_every_sync_that_the_state_needs() {
    let Some(example) = example() else { return };
    let commands =
        ["true", "echo 1 > data; echo 1 > more; echo saved", "! grep -q saved || test -s data -a -s more"];
    let result = result(crash_test(&example, commands, "--json --fail-fast"), 10);
    let cause = &result["findings"][0]["cause"];
    let mut syncs: Vec<String> = serde_json::from_value(cause["syncs"].clone()).unwrap();
    syncs.sort();
    assert_eq!((json!(syncs), &cause["confirmed"]), (json!(["work/data", "work/more"]), &true.into()));
}

#[test]
fn no_sync_is_suggested_for_a_torn_write() {
    let Some(example) = example() else { return };
    let setup = "head -c 8192 /dev/zero > data; tr '\\0' b < data > new";
    let run = "dd if=new of=data bs=8192 conv=notrunc,fsync status=none";
    let check = "cmp -s data new || cmp -s -n 8192 data /dev/zero";
    let result = result(crash_test(&example, [setup, run, check], "--json"), 10);
    let cause = &result["findings"][0]["cause"];
    assert_eq!((&cause["syncs"], &cause["call"]), (&json!([]), &1.into()), "{result}");
}

#[test]
fn failures_are_grouped_by_their_cause() {
    let Some(example) = example() else { return };
    let run =
        "for name in left right; do echo 1 > $name; sync .; echo $name; mkdir $name.d; touch $name.t; done";
    let check = "for name in $(cat); do test -s $name || exit 1; done";
    let result = result(crash_test(&example, ["true", run, check], "--json"), 10);
    let findings = result["findings"].as_array().unwrap();
    let mut files = Vec::from_iter(findings.iter().map(|finding| finding["cause"]["syncs"][0].as_str()));
    files.sort_unstable();
    assert_eq!(files, [Some("work/left"), Some("work/right")], "{result}");
    let states: u64 = findings.iter().filter_map(|finding| finding["states"].as_u64()).sum();
    assert!(states > 2 && result["states"]["failed"] == states, "{result}");
}

#[test]
fn the_error_of_a_check_is_shown_however_much_follows_it() {
    let Some(example) = example() else { return };
    let check =
        "test -s f || { echo Error: empty; seq 20 | sed 's/.*/    at read (check.js:&:1)/'; exit 1; }";
    let result = result(crash_test(&example, ["echo 0 > f", "echo 1 > f", check], "--json"), 10);
    assert_eq!(result["findings"][0]["output"], json!(["Error: empty, at read (check.js:1:1)"]));
    let shown = example.run("show").exits(0).stdout;
    let log = shown.lines().find_map(|line| line.strip_prefix("  output    ")).expect("the path of the log");
    assert_eq!(std::fs::read_to_string(log).unwrap().lines().count(), 21);
}

#[test]
fn a_test_is_listed_and_shown_even_after_its_store_has_moved() {
    let Some(example) = example() else { return };
    let printed = crash_test(&example, ["true", "echo 1 > data; echo saved", SAVED], "").exits(10).stdout;
    for name in ["latest", LATEST, FAILURE] {
        assert_eq!(example.run(&format!("show {name}")).exits(0).stdout, printed);
    }
    std::fs::rename(example.path("ordeal-runs"), example.path("moved")).unwrap();
    let row = example.json("list --store moved", 0);
    assert_eq!((&row["kind"], &row["exit"]), (&"crash-test".into(), &10.into()));
    let shown = example.json(&format!("show --store moved {}", row["run"].as_str().unwrap()), 0);
    assert!(Path::new(shown["findings"][0]["image"].as_str().unwrap()).is_dir(), "{shown}");
    example.write("moved/crash-tests/latest/result.json", "{");
    example.run("show --store moved").exits(3).reports_error("result.json");
    assert_eq!(example.json("list --store moved", 0)["verdict"], "damaged");
}

#[test]
fn a_stored_test_with_version_2_of_its_commands_opens_and_fails_again() {
    let Some(example) = example() else { return };
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/crash-commands-2/test.tar.xz");
    execute(Command::new("tar").arg("-xf").arg(archive).current_dir(example.root())).exits(0);
    let syncs = |result: Value| result["findings"][0]["cause"]["syncs"].clone();
    assert_eq!(syncs(example.json("show crash-commands-2", 0)), json!(["work/data"]));
    assert_eq!(
        syncs(example.json("crash-test --recheck crash-commands-2/failure-1", 10)),
        json!(["work/data"])
    );
    example.run("report crash-commands-2 --again").exits(0);
    assert!(example.read("crash-commands-2/report.html").contains("<g class=\"lost\">"));
}

#[test]
fn the_page_marks_what_was_lost_and_keeps_names_as_text() {
    let (Some(example), Some(browser)) = (example(), Browser::new()) else { return };
    let save = "echo 1 > data; for n in $(seq 40); do echo $n > new; sync new; mv new '<img src=x>'; done";
    let run = format!("{save}; echo '<script>saved'");
    crash_test(&example, ["true", &run, SAVED], "--fail-fast").exits(10);
    let page = example.run("report").exits(0).stdout;
    let dom = browser.inspect_static(Path::new(page.trim_end()));
    assert!(!dom.contains("<img") && !dom.contains("<script>saved"), "{dom}");
    for part in [
        ">&lt;img src=x&gt;</text>",
        "<g class=\"lost\"><title>2: write work/data",
        "<g class=\"sync\">",
        "<g class=\"acknowledged\">",
        "<g class=\"gap\">",
        ">crash</text>",
    ] {
        assert!(dom.contains(part), "{part}: {dom}");
    }

    let passed = result(
        crash_test(&example, ["true", "echo 1 > data; echo 1 > kept; sync kept", "true"], "--json"),
        0,
    );
    assert_eq!(passed["never_synced"], json!(["data"]));
    let dom = browser.inspect_static(&example.path(LATEST).join("report.html"));
    assert!(dom.contains("<li><code>data</code>") && !dom.contains("class=\"lost\""), "{dom}");
}
