//! A step of Ordeal's own that fails, or that another fault gets in the way of, is never blamed on the cluster.
//! `tests/overlaps.py` tries every pair of faults.

use test_support::{Need, require};

use crate::ORDEAL;
use crate::support::example::Example;

const SETTINGS: &str = "set nodes 3\nset time 2s\nset rate 300\nset seed 1";

fn with_schedule(faults: &str) -> Example {
    let example = Example::empty();
    example.write("schedule", &format!("{SETTINGS}\n{faults}\n"));
    example
}

/// Writes a node whose second start runs `script` and exits with an error, as if it refused its files.
fn write_refusing_node(example: &Example, script: &str) {
    let text = format!(
        "#!/bin/sh\nfor arg; do [ \"$last\" = --dir ] && dir=$arg; last=$arg; done\necho >>\"$dir.starts\"\n\
         if [ \"$(wc -l <\"$dir.starts\")\" = 2 ]; then {script}; exit 1; fi\nexec '{ORDEAL}' \"$@\"\n"
    );
    example.write_program("node", &text);
}

#[test]
#[ignore = "long"]
fn a_full_disk_does_not_keep_damaged_files_from_being_restored() {
    if !require(&[Need::KernelNetwork, Need::SimulatedDisks]) {
        return;
    }
    let example = with_schedule("set time 3s\n0.5 disk n1 full for 2\n1 damage n1 torn for 0");
    write_refusing_node(&example, "true");
    let summary = example.json("run --schedule schedule --node-bin node", 0);
    assert!(example.read("ordeal-runs/latest/events.jsonl").contains("with its files restored"), "{summary}");
}

#[test]
#[ignore = "long"]
fn files_that_cannot_be_restored_are_an_error_of_the_harness() {
    let example = with_schedule("1 damage n1 torn for 0");
    write_refusing_node(&example, "rm -r \"$dir.before\"");
    let summary = example.json("run --schedule schedule --net proxy --node-bin node", 13);
    let findings = summary["findings"].as_array().unwrap();
    assert!(findings.iter().all(|finding| finding["code"] == 13), "{findings:?}");
    assert!(findings[0]["what"].as_str().unwrap().contains("restore its files"), "{findings:?}");
}
