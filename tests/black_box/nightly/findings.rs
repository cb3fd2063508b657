//! A night keeps every failure that it meets, and accepting one accepts no other.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde_json::{Value, json};

use super::{Fixture, NIGHT, assert_fields, terminate};
use crate::run::warnings;
use crate::{ORDEAL, execute, json, ordeal, processes_of, wait_until};

const PANIC: &str = "panic in wal.rs: torn";
/// The script of a node that panics at every second start.
const PANICS: &str =
    "rm \"$dir.up\" && printf \"thread 'main' panicked at src/wal.rs:7:1:\\ntorn\\n\" >&2 && exit 101
                      touch \"$dir.up\"";
const ALWAYS_LAGS: &str = "lags = lambda key: not key.startswith('probe')";

fn failing(report: &Value) -> Vec<&str> {
    let groups = report["groups"].as_array().unwrap().iter().filter(|group| group["fails_night"] == true);
    groups.map(|group| group["signature"].as_str().unwrap()).collect()
}

/// Returns a night's directory for the system of the tests of warnings.
fn files_system(definitions: &str, config: &str) -> Option<Fixture> {
    let fixture = Fixture(warnings::system("", definitions)?.0);
    fixture.write(
        "config.toml",
        &format!("{config}\n[[profile]]\nname = 'quick'\nargs = ['--schedule=schedule']"),
    );
    Some(fixture)
}

/// Copies stored records into a new results directory.
fn install_records(fixture: &Fixture, name: &str, store: &str) {
    fs::create_dir_all(fixture.path(store).join("nights")).unwrap();
    fixture.write(&format!("{store}/nightly.lock"), "");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases").join(name);
    for entry in fs::read_dir(source).unwrap().flatten() {
        fs::copy(entry.path(), fixture.path(store).join("nights").join(entry.file_name())).unwrap();
    }
}

#[test]
#[ignore = "long"]
fn an_entry_accepts_a_failure_only_if_it_names_it_whole_and_all_of_its_conditions_hold() {
    let entry =
        |signature: &str, keys: &str| format!("{{signature = '{signature}', reason = 'filed', {keys}}}");
    let all = "faults = ['kill'], workload = 'register', profile = 'quick', log = 'wal.rs'";
    let fixture = Fixture::new(&format!("canary = []\nknown = [{}]", entry(PANIC, all)));
    fixture.write("faults", &format!("set workload register\n{}", fixture.read("faults")));
    fixture.node("buggy", PANICS);
    let report = fixture.night("s", "--node-bin buggy", "(group ");
    assert_fields(&report["groups"][0], &json!({"accepted": "filed", "fails_night": false}));

    let others = ["faults = ['partition']", "workload = 'set'", "profile = 'other'", "log = 'disk full'"];
    let mut entries = Vec::from(others.map(|keys| entry(PANIC, keys)));
    entries.push(entry("panic in wal.rs", "profile = 'quick'"));
    fixture
        .write("config.toml", &fixture.read("config.toml").replace(&entry(PANIC, all), &entries.join(", ")));
    let report = fixture.report(&format!("{NIGHT} --store s --node-bin buggy --fail-fast"));
    let group = &report["groups"][0];
    assert_fields(group, &json!({"accepted_runs": 0, "fails_night": true}));
    assert_eq!(group["accepted_only_with"].as_array().unwrap().len(), others.len(), "{group:#}");
    assert_eq!(report["ambiguous_known"][0]["successors"][0]["id"], group["id"], "{report:#}");
    assert_eq!(report["nights"][1]["exit"], 0);
}

#[test]
#[ignore = "long"]
fn an_accepted_anomaly_does_not_hide_an_unreadable_assertion() {
    let known = "known = [{signature = 'lost write, lost for good', reason = 'by design'}, \
                 {signature = 'stale read', reason = 'by design'}]";
    let Some(fixture) = files_system(&format!("refuses = False\n{ALWAYS_LAGS}"), known) else { return };
    let torn = r#"print('{"antithesis_assert": {', file=open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "a"), flush=True)"#;
    fixture.write("server.py", &format!("import os\n{torn}\n{}", fixture.read("server.py")));
    let report = fixture.report(&format!("{NIGHT} --system system.toml --fail-fast"));
    let failing = failing(&report);
    assert!(matches!(failing[..], [only] if only.contains("unreadable assertions")), "{report:#}");
}

#[test]
#[ignore = "long"]
fn a_crash_in_the_canary_is_tried_on_the_real_configuration() {
    let fixture = Fixture::new("canary = ['--net=proxy', '--schedule=canary', '--read-level=stale']");
    fixture.write("canary", &fixture.read("faults"));
    fixture.write("faults", &fixture.read("faults").replace("kill", "pause"));
    fixture.node("buggy", PANICS);
    let report = fixture.report(&format!("{NIGHT} --node-bin buggy --fail-fast"));
    assert_eq!(failing(&report), [format!("cluster failure: {PANIC}")], "{report:#}");
    let group = &report["groups"][0];
    assert_eq!(group["reports"][0]["profile"], "the canary's faults");
    assert!(!group["schedule"].as_str().unwrap().contains("stale"), "{group:#}");

    // The id of the group stands for its run.
    let id = group["id"].as_str().unwrap();
    let export = format!("export {id} --store ordeal-nightly -o bug-{id}");
    fixture.run("show ordeal-nightly").exits(0).stdout_has(&format!("    ordeal {export}\n"));
    assert!(fixture.read("ordeal-nightly/summary.md").contains(&format!("ordeal export {id} --store ")));
    for command in ["show", "logs"] {
        fixture.run(&format!("{command} {id} --store ordeal-nightly")).exits(0).stdout_has("wal.rs");
    }
    // The exported node calls `ordeal` by its name.
    let path =
        format!("{}:{}", Path::new(ORDEAL).parent().unwrap().display(), std::env::var("PATH").unwrap());
    execute(ordeal(export.split(' ')).env("PATH", path).current_dir(&fixture.0)).exits(0);
    assert!(fixture.read(&format!("bug-{id}/README.md")).contains("wal.rs"));
}

#[test]
#[ignore = "long"]
fn a_canary_ends_at_its_first_violation() {
    let definitions = format!("refuses = False\n{ALWAYS_LAGS}");
    let Some(fixture) = files_system(&definitions, "canary = ['--faults=none']") else { return };
    let line = "nightly --system system.toml --config config.toml --budget 700h --run-time 10h --jobs 1";
    terminate(fixture.start(line, |log| log.contains("canary: caught")));
}

#[test]
#[ignore = "long"]
fn the_warning_of_a_passing_run_reaches_the_report() {
    let Some(fixture) = files_system("refuses = False\nlags = lambda key: False", "") else { return };
    let report = fixture.night("s", "--system system.toml", "quick: passed");
    assert!(report["warnings"][0]["text"].as_str().unwrap().contains("KeyError"), "{report:#}");
    for file in ["s/index.html", "s/summary.md", "junit.xml"] {
        assert!(fixture.read(file).contains("KeyError"), "{file}");
    }
}

#[test]
#[ignore = "long"]
fn a_run_that_is_killed_keeps_the_crash_that_it_had_also_if_its_night_is_killed_too() {
    let fixture = Fixture::new("canary = []");
    let script = "echo >> \"$dir.n\"\ncase $(wc -l < \"$dir.n\") in 1) ;; 2) echo FATAL: no log; exit 1;; *) sleep 999;; esac";
    fixture.node("buggy", script);
    let has_crashed = |dir: &std::path::PathBuf| dir.join("latest/problems.json").exists();
    for store in ["terminated", "killed"] {
        let night = fixture.start(&format!("{NIGHT} --store {store} --node-bin buggy"), |_| {
            fixture.list(&format!("{store}/work")).iter().any(has_crashed)
        });
        if store == "terminated" {
            assert_eq!(terminate(night), Some(12));
        } else {
            drop(night);
            wait_until("the run dies with nightly", || processes_of(&fixture.path(store)).is_empty());
            fixture.run(&format!("nightly --store {store} --resume --budget 1s")).exits(12);
        }
        let report = json(&fixture.read(&format!("{store}/report.json")));
        assert_eq!(failing(&report), ["cluster failure: a node exited: FATAL: no log"], "{report:#}");
        let page = report["groups"][0]["reports"][0]["path"].as_str().unwrap();
        assert!(
            page.ends_with("report.html")
                && fixture.read(&format!("{store}/{page}")).contains("FATAL: no log")
        );
    }
}

/// The night was killed during the retry of a set-up error.
#[test]
fn a_stored_night_makes_the_retry_that_it_had_not_finished() {
    let fixture = Fixture::new("");
    install_records(&fixture, "nightly-2-unfinished", "s");
    terminate(fixture.start("nightly --store s --resume", |log| log.contains("(retry): passed")));
    let report = fixture.report("nightly --store s --resume --budget 1s");
    assert_eq!(report["exit"], 0, "{report:#}");
    assert_fields(&report["groups"][0], &json!({"inconclusive": true, "transient": 1}));
}

#[test]
#[ignore = "long"]
fn a_failure_that_cannot_be_replayed_is_not_cleared() {
    let fixture = Fixture::new("canary = []");
    fixture.node("buggy", PANICS);
    fixture.run(&format!("{NIGHT} --store s --node-bin buggy --fail-fast")).exits(12);
    fixture.edit_record("s", |record| {
        record["groups"][format!("cluster failure: {PANIC}")]["examples"][0]["recipe"]["schedule"] =
            json!("0 dance n1");
    });
    let group = &fixture.night("s", "", "quick: passed")["groups"][0];
    assert_fields(group, &json!({"status": "known", "tested": false}));
    assert!(group["builds"]["first_without"].is_null() && group["not_replayed"].is_string(), "{group:#}");
}

/// The first night had two crashes in one group, and accepted it. The second had one of them under another group too.
#[test]
fn groups_of_version_1_keep_their_history_under_the_signatures_of_their_causes() {
    let fixture = Fixture::new("");
    for version in ["nightly-1", "nightly-2"] {
        install_records(&fixture, version, version);
        let report = fixture.report(&format!("nightly merge {version} --store merged-{version}"));
        let groups = report["groups"].as_array().unwrap();
        assert_eq!(
            Value::from_iter(groups.iter().map(|it| json!([it["signature"], it["status"], it["tested"]]))),
            json!([
                ["cluster failure: a node exited: cannot start: lock file exists", "known", true],
                ["cluster failure: a node exited: cannot start: journal is corrupt", "known", false],
            ]),
            "{version}"
        );
        assert_eq!(groups[0]["first_seen"], report["nights"][1]["started"]);
        assert_eq!([&report["nights"][0]["exit"], &report["nights"][1]["exit"]], [12, 0]);
    }
}

#[test]
fn one_more_night_rewrites_only_the_pages_that_have_changed() {
    let fixture = Fixture::new("");
    install_records(&fixture, "nightly-2", "pattern");
    let pattern = json(&fs::read_to_string(&fixture.list("pattern/nights")[0]).unwrap());
    let merge = |days: std::ops::Range<i64>| {
        fs::create_dir_all(fixture.path("new/nights")).unwrap();
        for day in days {
            let mut record = pattern.clone();
            record["id"] = json!(format!("d{day}"));
            record["previous"] = json!(format!("d{}", day - 1));
            record["merged_ms"] = Value::Null;
            record["started_ms"] = json!(day * 86_400_000);
            fixture.write(&format!("new/nights/d{day}.json"), &record.to_string());
        }
        fixture.report("nightly merge new --store all");
    };
    merge(1..5);
    fixture.write("all/pages/d1.html", "as it was");
    fixture.write("all/pages/d2.html", "<a href=\"../failures/deleted/report.html\">");
    fs::remove_file(fixture.path("all/pages/d3.html")).unwrap();
    let inode = fixture.path("all/nights/d1.json").metadata().unwrap().ino();
    merge(5..6);
    let is_drawn = [1, 2, 3, 4, 5].map(|day| fixture.read(&format!("all/pages/d{day}.html")).contains("<h1"));
    assert_eq!(is_drawn, [false, true, true, true, true]);
    assert_eq!(fixture.path("all/nights/d1.json").metadata().unwrap().ino(), inode);
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn an_accepted_anomaly_hides_neither_a_stuck_node_nor_another_anomaly() {
        let known = "known = [{signature = 'lost write, lost for good', reason = 'by design'}]";
        let Some(fixture) = files_system(&format!("refuses = True\n{ALWAYS_LAGS}"), known) else { return };
        // Some reads return what nobody wrote.
        let garbled =
            "reply.update(value='?') if op['f'] == 'read' and op['key'] == 'k1' else None; print(json";
        fixture.write("client.py", &fixture.read("client.py").replace("print(json", garbled));
        let stale = "{signature = 'stale read', reason = 'by design'}, ";
        fixture.write("config.toml", &fixture.read("config.toml").replacen("[{", &format!("[{stale}{{"), 1));
        let report = fixture.report(&format!("{NIGHT} --system system.toml --fail-fast"));
        let classes = Vec::from_iter(failing(&report).into_iter().map(|it| it.split(':').next().unwrap()));
        assert_eq!(classes, ["violation", "cluster failure"], "{report:#}");
        assert_eq!(report["runs"], 1);
    }
}
