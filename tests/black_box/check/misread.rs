//! Files and results that are easy to misread: line ends, renamed settings, a cut-off history and empty lists.

use serde_json::json;
use test_support::{Need, require};

use crate::support::example::Example;

/// The script makes a directory, and the only fault waits for a line that never comes.
#[test]
fn a_script_saved_on_windows_runs_unchanged_and_an_unfired_trigger_earns_no_pass() {
    if !require(&[Need::KernelNetwork]) {
        return;
    }
    let example = Example::empty();
    let system = "name = 'plain'\ncommands = { dir = 'test' }\nready = { log = 'up' }\n[[process]]\n\
                  command = ['sh', '-c', \"\"\"\nmkdir {{ here }}/state\necho up\nexec sleep 600\"\"\"]\n";
    example.write("system.toml", &system.replace('\n', "\r\n"));
    example.write_program("test/parallel_driver_idle", "#!/bin/sh\nsleep 0.1\n");
    example.write("schedule", "set nodes 1\nset time 1s\n0.1 on log \"never printed\": kill n1 for 0.5\n");

    let summary = example.json("run --system system.toml --schedule schedule", 11);
    assert!(example.path("state").is_dir());
    let for_replays = example.read("ordeal-runs/latest/system.toml");
    assert!(!for_replays.contains('\r') && !for_replays.contains("\\r"), "{for_replays}");
    assert!(
        summary["outcome"]["headline"].as_str().unwrap().contains("its trigger never fired"),
        "{summary}"
    );
}

/// The keys are those of each release's `embed/config.go`, which reads them in any case.
#[test]
fn every_release_of_etcd_gets_the_settings_of_its_preset() {
    if !require(&[Need::KernelNetwork]) {
        return;
    }
    let example = Example::empty();
    let root = example.root().display();
    // The first exit of a node ends the others, so one may be killed while it copies.
    let copy = format!("cp etcd.yaml '{root}'/$$ && mv '{root}'/$$ '{root}/etcd.yaml'");
    example.write_program("etcd", &format!("#!/bin/sh\n[ \"$1\" = --version ] || {{ {copy}; }}\n"));
    example
        .run(&format!(
            "system check etcd --set bin={root}/etcd --set catch_up_entries=7 --set compaction_batch=9"
        ))
        .exits(13);
    let file = example.read("etcd.yaml");
    let old_batch = "experimental-compaction-batch-limit";
    let old_entries = "experimental-snapshot-catch-up-entries";
    for (release, entries, batch) in [
        ("3.4", "snapshotcatchupentries", old_batch),
        ("3.5.14", old_entries, old_batch),
        ("3.6 and 3.7", "snapshot-catchup-entries", "compaction-batch-limit"),
    ] {
        for line in [format!("\n{entries}: 7\n"), format!("\n{batch}: 9\n")] {
            assert!(file.to_lowercase().contains(&line), "{release} lacks {line}");
        }
    }
    // 3.6 refuses these beside their new names.
    assert!(!file.contains(old_batch) && !file.contains(old_entries), "{file}");
}

#[test]
fn the_page_of_a_cut_off_history_says_so() {
    let example = Example::empty();
    example
        .run("run --nodes 1 --clients 2 --time 1s --faults none --net proxy --node-arg=--sync=never")
        .exits(0);
    let title = "incomplete history</title>";
    example.run("report latest --again").exits(0);
    assert!(!example.read("ordeal-runs/latest/report.html").contains(title));

    // A cut between two lines leaves no torn one.
    let file = "ordeal-runs/latest/history.jsonl";
    example.write(file, &String::from_iter(example.read(file).split_inclusive('\n').take(5)));
    example.run("report latest --again").exits(0);
    let page = example.read("ordeal-runs/latest/report.html");
    assert!(page.contains(title) && page.contains("The history is cut off"));
}

#[test]
fn check_lists_the_anomalies_of_every_model() {
    let example = Example::empty();
    for (model, key, write, read) in [
        ("set-full", "s", json!(["add", 4, 4]), json!(["read", null, []])),
        ("counter-bounds", "s", json!(["add", 4, 4]), json!(["read", null, 0])),
        ("watch", "s", json!(["put", 4, {"revision": 7}]), json!(["watch", 0, [[7, 5]]])),
        (
            "list-append",
            "x",
            json!(["txn", [["append", "x", 1]], [["append", "x", 1]]]),
            json!(["txn", [["r", "x", null]], [["r", "x", []]]]),
        ),
    ] {
        let mut history = String::new();
        for (process, operation) in [write, read].iter().enumerate() {
            for (step, kind) in [(1, "invoke"), (2, "ok")] {
                let time = 2 * process + step;
                let mut line = json!({"process": process, "type": kind, "f": operation[0], "value": operation[step], "time": time});
                if model != "list-append" {
                    line["key"] = json!(key);
                }
                history += &format!("{line}\n");
            }
        }
        example.write("history.json", &history);
        let result = example.json(&format!("check history.json --model {model}"), 10);
        let anomalies = result["anomalies"].as_array().unwrap();
        assert_eq!(json!(anomalies.len()), result["anomalies_count"], "{result}");
        assert!(anomalies[0]["kind"] != "" && anomalies[0]["at_ns"] != 0, "{result}");
        assert_eq!(anomalies[0]["key"], key, "{result}");
    }
}
