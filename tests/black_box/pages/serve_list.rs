//! The list of `ordeal serve` follows the files on disk, and its pages follow what is in progress.

use std::fs;
use std::process::Stdio;

use serde_json::json;

use super::nights::{FINDING, FIRST, RELEASE, add_night, fix};
use super::serve::Server;
use crate::support::example::Example;
use crate::support::tab::Tab;
use crate::{ChildGuard, json, wait_until};

const HEADING: &str = "document.querySelector('h1').innerText";

fn rows(server: &Server, query: &str) -> Vec<String> {
    server.get(&format!("/?{query}"), 200).split("<tr><td>").skip(1).map(str::to_owned).collect()
}

#[test]
fn a_row_is_that_of_the_records_on_disk() {
    let example = Example::unpacked(RELEASE);
    let second = add_night(&example, 1, fix);
    let server = Server::start(&example, "night");
    let nights = rows(&server, "kind=night");
    assert!(
        nights.len() == 2 && nights[0].contains("no findings") && nights[1].contains("1 new finding"),
        "{nights:#?}"
    );
    assert!(
        nights[0].contains("night of 2027-01-09") && nights[1].contains("night of 2027-01-08"),
        "{nights:#?}"
    );

    fs::remove_file(example.path(format!("night/nights/{second}.json"))).unwrap();
    let nights = rows(&server, "kind=night");
    assert!(
        nights.len() == 1 && nights[0].contains("1 new finding") && nights[0].contains("/index.html"),
        "{nights:#?}"
    );
    assert!(server.get("/index.html", 200).contains("<h1>Passed: 1 new finding"));

    // The text filter knows what the rows do not show.
    assert_eq!(rows(&server, &format!("text={FINDING}")).len(), 4, "the night and its three runs");
    assert_eq!(rows(&server, "text=not+linearizable").len(), 3);

    fs::remove_file(example.path(format!("night/nights/{FIRST}.json"))).unwrap();
    assert_eq!(rows(&server, "kind=night").len(), 0);
    server.get("/index.html", 404);
}

#[test]
fn all_times_are_in_one_zone_or_say_that_theirs_is_unknown() {
    let example = Example::unpacked(RELEASE);
    let start =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/start-1.json")).unwrap();
    example.write(&format!("night/failures/{FIRST}-1/start.json"), &start);
    let mut command = example.command("serve --port 0 --store night");
    command.env("TZ", "PST8");
    let server = Server::spawn(command);
    let in_zone = "2027-01-08 04:52 <span class=\"zone\">PST";
    assert!(rows(&server, "kind=night")[0].contains(in_zone));
    assert!(rows(&server, &format!("kind=run&text={FIRST}-1"))[0].contains(in_zone));
    assert!(rows(&server, &format!("kind=run&text={FIRST}-3"))[0].contains("(zone unknown)"));
    let compared = example.json(&format!("compare night/failures/{FIRST}-1 night/failures/{FIRST}-3"), 0);
    assert_eq!(compared["builds"], json!([json(&start)["build"], null]));
}

#[test]
fn a_comparison_that_cannot_be_made_keeps_the_filter() {
    let Some(mut tab) = Tab::new() else { return };
    let example = Example::unpacked(RELEASE);
    let server = Server::start(&example, "night");
    tab.open(&server.url("/?kind=run&text=stale"));
    for checked in 0..2 {
        tab.click("button", "compare");
        tab.wait("document.getElementById('refusal')");
        let state = "[document.querySelector('select').value, document.querySelector('[type=search]').value,
                      document.querySelectorAll('.results :checked').length]";
        assert_eq!(tab.eval(state), json!(["run", "stale", checked]));
        tab.click(".results input:not(:checked)", "");
    }
    tab.click("button", "compare");
    tab.wait("document.querySelector('.pairs')");
}

#[test]
fn a_run_without_a_verdict_has_its_system_and_its_violation_but_cannot_be_compared() {
    let Some((example, mut tab)) = Example::needing("system.toml").zip(Tab::new()) else { return };
    example.edit("server.py", "            return old\n", "            return 'garbage'\n");
    let mut command =
        example.command("run --system system.toml --nodes 1 --workload register --faults none --time 10m");
    let mut run = ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    wait_until("the run", || example.path("ordeal-runs/latest/events.jsonl").exists());
    wait_until("its lock", || example.run("list").stdout.contains("running"));
    let server = Server::start(&example, "ordeal-runs");
    tab.open(&server.url("/latest/report.html"));
    tab.wait("document.getElementById('live-problems').innerText.includes('violation seen: ')");

    let name =
        example.read("system.toml").split("name = \"").nth(1).unwrap().split('"').next().unwrap().to_owned();
    assert_eq!(rows(&server, &format!("system={name}&verdict=running")).len(), 1);
    run.0.kill().unwrap();
    wait_until("its end", || rows(&server, &format!("system={name}&verdict=inconclusive")).len() == 1);
    assert!(!rows(&server, "")[0].contains("checkbox"));
}

#[test]
fn a_crash_test_is_followed_to_its_end_and_one_that_failed_says_why() {
    let Some((example, mut tab)) = Example::with_simulated_disk("true").zip(Tab::new()) else { return };
    let start = |store: &str, run: &str| {
        let mut command = example.command(&format!("crash-test --store {store} --states 20"));
        command.args(["--setup", "echo old > f", "--run", run, "--check", "test -s f # <b>"]);
        ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    };
    fs::create_dir(example.path("s")).unwrap();
    let server = Server::start(&example, "s");
    // The command waits until the test has seen its page.
    let mut slow = start("s/slow", "until grep -q . \"$ORDEAL_HERE\"/go; do sleep 0.1; done; echo new > f");
    example.write("go", "");
    wait_until("the test", || example.path("s/slow/crash-tests/latest/commands.json").exists());
    tab.open(&server.url("/slow/crash-tests/latest/report.html"));
    assert_eq!(tab.eval(HEADING), "Crash test, running");
    example.write("go", "yes");
    tab.wait("document.getElementById('finding-1')");
    let facts = tab.text("dl");
    assert!(facts.contains("--setup\necho old > f") && facts.contains("--check\ntest -s f # <b>"), "{facts}");
    assert_eq!(slow.0.wait().unwrap().code(), Some(10));

    assert_eq!(start("s/broken", "echo no such thing >&2; exit 7").0.wait().unwrap().code(), Some(13));
    tab.open(&server.url("/broken/crash-tests/latest/report.html"));
    assert!(tab.text("pre").contains("--run exited with code 7\n  | no such thing"), "{}", tab.text("main"));
    example.run("show s/broken/crash-tests/latest").exits(3).stderr_has("no such thing");
    assert_eq!(rows(&server, "text=exited+with+code+7").len(), 1);
}
