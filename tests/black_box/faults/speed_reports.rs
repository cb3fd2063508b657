//! The speed of a run in its schedule, its reports and its replays.

use crate::support::example::TIME_LIMIT;
use crate::{execute, json, ordeal};

#[test]
fn a_schedule_is_rescaled_and_availability_limits_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let run = |args: &str| execute(ordeal(args.split(' ')).current_dir(&dir));
    std::fs::write(dir.path().join("fast"), "set speed 10\nset time 3s\n1 kill n1 for 0.5\n").unwrap();
    let plan = json(&run("run --schedule fast --speed 1 --dry-run --json").exits(0).stdout);
    let times = [&plan["settings"]["time_ms"], &plan["faults"][0]["at_ms"], &plan["faults"][0]["for_ms"]];
    assert_eq!(times, [30_000, 10_000, 5_000]);
    run("run --schedule fast --require recover<5s --dry-run").exits(2).reports_error("--require");
}

#[test]
fn a_violation_is_replayed_at_speed_1() {
    let dir = tempfile::tempdir().unwrap();
    let run = |args: &str| execute(ordeal(args.split(' ')).current_dir(&dir));
    // The run must not stop at its first violation, which may precede the partition and be of a kind that no replay has.
    let fault = "0 on answer 20: partition isolate follower for 3";
    let schedule = format!("set nodes 3\nset time {TIME_LIMIT}\nset read-level stale\n{fault}\n");
    std::fs::write(dir.path().join("stale"), schedule).unwrap();
    let summary = json(&run("run --schedule stale --speed 2 --until faults=1 --json").exits(10).stdout);
    let speed = &summary["coverage"]["speed"];
    assert_eq!((&speed["factor"], &speed["replay"]["result"]), (&2.into(), &"recurred".into()));
    let latest = json(&run("show latest --json").exits(0).stdout);
    assert_eq!((&latest["run"], &latest["coverage"]["speed"]), (&summary["run"], speed));
    run("check latest --require recover<5s").exits(2).reports_error("speed 2");
    run("logs latest").exits(0).stderr_has("2 times faster");
}
