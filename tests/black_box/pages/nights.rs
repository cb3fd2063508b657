//! The pages of earlier nights stay true, and two nights can be compared.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::explorer::url;
use super::serve::Server;
use crate::support::example::Example;
use crate::support::tab::Tab;
use crate::{ORDEAL, execute, json};

pub(super) const RELEASE: &str = "tests/releases/96000fc/release-96000fc.tar.xz";
/// The record of the archive's night, and its finding, which is accepted.
pub(super) const FIRST: &str = "20270108T125248-810188";
pub(super) const FINDING: &str = "dea1060d";
const DAY_MS: i64 = 24 * 3_600 * 1_000;

/// Adds a night to the store `night`, so many days after the archive's. Returns the id of its record.
pub(super) fn add_night(example: &Example, days: i64, edit: impl FnOnce(&mut Value)) -> String {
    let mut record = json(&example.read(&format!("night/nights/{FIRST}.json")));
    let id = format!("202701{:02}T125248-1", 8 + days);
    record["id"] = json!(id);
    record["previous"] = json!(FIRST);
    record["started_ms"] = json!(record["started_ms"].as_i64().unwrap() + days * DAY_MS);
    edit(&mut record);
    example.write(&format!("night/nights/{id}.json"), &record.to_string());
    id
}

/// Makes a night pass, with a build in which the replays of the finding pass too.
pub(super) fn fix(record: &mut Value) {
    record["groups"] = json!({});
    record["replays"] = json!({"violation: stale read": {"failed": 0, "runs": 9}});
    record["build"]["label"] = json!("fixed");
}

/// Writes the reports and the pages of the store `night` anew, as a night does at its end.
fn publish(example: &Example) {
    example.run("nightly merge night --store night").exits(0);
}

#[test]
fn the_command_of_an_earlier_night_repeats_its_own_schedule_from_any_directory() {
    let Some(mut tab) = Tab::new() else { return };
    let example = Example::unpacked(RELEASE);
    let first = format!("night/nights/{FIRST}.json");
    let mut record = json(&example.read(&first));
    record["directory"] = json!(example.root());
    example.write(&first, &record.to_string());
    add_night(&example, 1, |record| {
        let group = &mut record["groups"]["violation: stale read"];
        group["triage"] = json!({"recipe": {"args": [], "schedule": "set seed 4711\n1 kill n1 for 1\n"}, "shrunk_from": 9, "rate": {"failed": 4, "runs": 4}});
    });
    let page = format!("night/pages/{FIRST}.html");
    publish(&example);
    assert!(example.read(&format!("night/schedules/{FINDING}")).contains("seed 4711"));

    // An accepted finding is folded.
    let unfold = |tab: &mut Tab, page: &str| {
        tab.open(&url(&example.path(page)));
        tab.click(".group > summary", "stale read");
    };
    let mut planned_by = |page: &str| {
        unfold(&mut tab, page);
        let command = tab.text(".command").trim_end().replacen("ordeal", ORDEAL, 1) + " --dry-run";
        execute(Command::new("sh").args(["-c", &command]).current_dir("/")).exits(0).stdout
    };
    assert!(planned_by(&page).contains("set seed 7\n"));
    assert!(planned_by("night/index.html").contains("set seed 4711\n"));

    // Its runs make room for later ones.
    assert!(
        example
            .read(&page)
            .contains(&format!("ordeal export {}/night/failures/{FIRST}-", example.root().display()))
    );
    fs::remove_dir_all(example.path("night/failures")).unwrap();
    publish(&example);
    unfold(&mut tab, &page);
    assert!(
        tab.text(".deleted").contains("have been deleted") && !tab.text(".group").contains("ordeal export")
    );
}

#[test]
fn a_link_unfolds_a_finding_that_is_no_longer_seen() {
    let Some(mut tab) = Tab::new() else { return };
    let example = Example::unpacked(RELEASE);
    add_night(&example, 1, fix);
    let server = Server::start(&example, "night");
    let is_open = "document.querySelector('.group').open";
    tab.open(&server.url("/index.html"));
    assert_eq!(tab.eval(is_open), false);
    tab.click("#trend a", FINDING);
    tab.wait(is_open);
    tab.open(&server.url(&format!("/index.html#g{FINDING}")));
    tab.wait(is_open);
}

#[test]
fn two_nights_are_compared_by_their_findings_and_builds() {
    let example = Example::unpacked(RELEASE);
    example.run("compare night").exits(3).reports_error("fewer than two nights");
    let second = add_night(&example, 1, |record| {
        fix(record);
        record["settings"]["budget_ms"] = json!(3_600_000);
    });
    let compared = example.json("compare night", 0);
    let finding = json!({"id": FINDING, "title": "violation: stale read", "presence": ["seen", "not_seen"], "runs": [4, 0]});
    assert_eq!((&compared["findings"], &compared["exits"]), (&json!([finding]), &json!([0, 0])));
    assert_eq!(compared["settings"]["budget"][1], "1h");
    assert_eq!(example.json(&format!("compare night/pages/{FIRST}.html"), 0), compared);
    assert_eq!(
        example.json(&format!("compare night/nights/{FIRST}.json night/pages/{second}.html"), 0),
        compared
    );
    example.run("compare night").exits(0).stdout_has("Build of the system: changed").stdout_has("B  fixed (");
    example.run("compare night/pages/missing.html").exits(3).reports_error("has no night missing");
    example.run(&format!("compare night night/failures/{FIRST}-1")).exits(2).reports_error("another night");

    let Some(mut tab) = Tab::new() else { return };
    let server = Server::start(&example, "night");
    tab.open(&server.url("/?kind=night"));
    for id in [FIRST, &second] {
        tab.click(&format!("input[value*='{id}']"), "");
    }
    tab.click("button", "compare");
    tab.wait("document.querySelector('.pairs')");
    assert!(tab.text(".pairs").contains(&format!("4 runs\tnot seen\t{FINDING}")), "{}", tab.text(".pairs"));
}
