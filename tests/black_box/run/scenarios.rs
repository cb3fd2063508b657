//! A few quick scenarios on real nodes. `ordeal run --scenario all` runs the rest.

use crate::{execute, ordeal};

#[test]
#[ignore = "long"]
fn quick_scenarios_are_run_and_stored() {
    let dir = tempfile::tempdir().expect("a directory");
    let names = ["basic-agree", "rejoin", "persist-3", "kv-unreliable-one-key"];
    let mut command = ordeal(["run", "--seed", "5", "--json", "--store"]);
    command.arg(dir.path()).args(names.map(|name| format!("--scenario={name}")));
    let result = execute(&mut command).exits(0);
    let summaries: Vec<serde_json::Value> =
        result.stdout.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect();
    let summary = |at: usize, field: &str| summaries[at][field].clone();
    assert_eq!(summaries.iter().map(|entry| entry["scenario"].as_str()).collect::<Vec<_>>(), names.map(Some));
    for (at, name) in names.iter().enumerate() {
        assert_eq!((summary(at, "verdict"), summary(at, "exit")), ("valid".into(), 0.into()), "{name}");
        let measures = summary(at, "measures");
        let elected =
            |entry: &serde_json::Value| entry["name"] == "leader elected" && entry["at_most"] == 5_000.0;
        assert!(measures.as_array().expect("measures").iter().any(elected), "{measures}");
    }
    // The faults took effect: cuts in the second scenario, kills in the third, and frame loss in the fourth.
    assert!(summary(1, "wire")["frames"]["swallowed"].as_u64() > Some(0), "{}", summary(1, "wire"));
    assert!(summary(2, "faults").as_array().expect("faults").iter().any(|entry| entry["kind"] == "kill"));
    assert!(summary(3, "wire")["frames"]["lost"].as_u64() > Some(0), "{}", summary(3, "wire"));
    let store = dir.path().display().to_string();
    let listed = execute(&mut ordeal(["list", "--store", &store])).exits(0).stdout;
    assert!(names.iter().all(|name| listed.contains(name)), "{listed}");
    let shown = execute(&mut ordeal(["show", "--store", &store])).exits(0).stdout;
    assert!(shown.contains("scenario kv-unreliable-one-key") && shown.contains("lost"), "{shown}");
}

#[test]
fn the_catalog_lists_every_scenario_and_unknown_names_are_refused() {
    let listed = execute(&mut ordeal(["catalog", "--json"])).exits(0).stdout;
    let rows: Vec<serde_json::Value> =
        listed.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect();
    assert!(
        rows.len() > 50
            && rows.iter().all(|row| row["source"].as_str().is_some_and(|source| [
                "Test",
                "test-mr.sh ",
                "not in the suite"
            ]
            .iter()
            .any(|origin| source.starts_with(origin))))
    );
    let text = execute(&mut ordeal(["catalog"])).exits(0).stdout;
    assert_eq!(text.lines().count(), rows.len());
    execute(&mut ordeal(["run", "--scenario", "figure9"])).exits(2).reports_error("figure9");
}
