//! The ledger of steps that the nights and the shards of a results directory share.

use serde_json::Value;

use super::{Fixture, NIGHT};
use crate::json;

fn walking() -> Fixture {
    let fixture = Fixture::new("");
    let args = "['--net=proxy', '--nodes=3', '--nemesis=walk', '--faults=kill,pause', '--failover=100ms']";
    fixture.write("config.toml", &format!("canary = []\n[[profile]]\nname = 'walks'\nargs = {args}\n"));
    fixture
}

/// Returns how often the steps of a store have been tried, in milliseconds.
fn walked_ms(fixture: &Fixture, store: &str) -> u64 {
    let stored = json(&fixture.read(&format!("{store}/ledger.json")));
    stored["ledger"]["steps"]
        .as_object()
        .unwrap()
        .values()
        .map(|step| step["time_ms"].as_u64().unwrap())
        .sum()
}

fn covered_steps(report: &Value) -> u64 {
    report["search"]["steps"]["covered"].as_u64().unwrap_or_else(|| panic!("{report:#}"))
}

#[test]
#[ignore = "long"]
fn shards_go_on_from_the_last_night_and_a_merge_has_the_steps_of_all() {
    let fixture = walking();
    let first = fixture.night("all", "", "passed");
    let first_ms = walked_ms(&fixture, "all");
    assert!(
        covered_steps(&first) > 0 && first["search"]["triples"]["left_ms"].as_u64() > Some(0),
        "{first:#}"
    );

    let mut most = 0;
    for (store, shard) in [("a", "--shard 1/2"), ("b", "--shard 2/2")] {
        fixture.copy("all", store);
        most = most.max(covered_steps(&fixture.night(store, shard, "passed")));
        assert!(walked_ms(&fixture, store) > first_ms);
    }
    let merged = fixture.report("nightly merge a b --store all");
    assert!(covered_steps(&merged) >= most && most >= covered_steps(&first), "{merged:#}");
    assert_eq!(fixture.report("nightly merge a b --store all")["search"], merged["search"]);
    let text = fixture.run("show --store all").exits(0).stdout;
    assert!(text.contains("of their pairs") && !text.contains("goals"), "{text}");
    assert!(fixture.read("all/index.html").contains("Least time for the rest"));

    fixture.write("all/ledger.json", "{");
    fixture.run(&format!("{NIGHT} --store all")).exits(13).reports_error("ledger.json");
    assert_eq!(fixture.read("all/ledger.json"), "{");
}
