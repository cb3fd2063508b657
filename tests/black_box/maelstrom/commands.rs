//! A Maelstrom test is an ordinary run for the other commands.

use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::Fixture;
use crate::pages::report::Browser;
use crate::{ChildGuard, json, wait_until};

#[test]
#[ignore = "long"]
fn a_failure_is_checked_again_replayed_and_shrunk() {
    let Some(fixture) = Fixture::new() else { return };
    let flags = "--nemesis partition --nemesis-interval 0.4 --recovery-time 0.5 --node-count 2 broken";
    fixture.example("broadcast", flags, 10);
    let faults = |file: &str| {
        let plan = json(&fixture.run(&format!("run --schedule {file} --dry-run --json")).exits(0).stdout);
        plan["faults"].as_array().map(Vec::len)
    };
    fixture.run("check latest").exits(10);
    assert_eq!(json(&fixture.run("replay latest --times 1 --json").exits(10).stdout)["same"], 1);
    fixture.run("shrink latest --budget 3s").exits(0);
    assert!(faults("ordeal-runs/latest/shrunk") <= faults("ordeal-runs/latest/schedule"));
}

#[test]
fn a_night_finds_a_failure() {
    let Some(fixture) = Fixture::new() else { return };
    let target = "--system maelstrom --node-bin examples/echo.py --workload echo --node-arg broken";
    let mut command = fixture.command(&format!("nightly --budget 1h --jobs 1 --run-time 1s {target}"));
    let log = std::fs::File::create(fixture.dir.path("log")).unwrap();
    let mut night = ChildGuard(command.stdout(Stdio::null()).stderr(log).spawn().unwrap());
    wait_until("a failure", || {
        std::fs::read_to_string(fixture.dir.path("log")).unwrap().contains("wrong echo")
    });
    kill(Pid::from_raw(night.0.id().cast_signed()), Signal::SIGTERM).unwrap();
    night.0.wait().unwrap();
    let report = json(&fixture.run("nightly --resume --budget 1s --json").exits(10).stdout);
    assert!(report.to_string().contains("wrong echo"), "{report}");
}

#[test]
fn the_report_draws_the_messages_around_a_violation_and_links_the_logs() {
    let (Some(fixture), Some(browser)) = (Fixture::new(), Browser::new()) else { return };
    fixture.example_until("lin-kv", "--concurrency 2 broken", 300).exits(10);
    let page = fixture.dir.path("ordeal-runs/latest/report.html");
    let dom = browser.inspect(&page);
    let (_, diagram) = dom.split_once("id=\"messages\"").expect("a diagram");
    let (diagram, _) = diagram.split_once("</section>").unwrap();
    for expected in ["Messages around the violation", ">seq-kv<", "packet passed shows", "read"] {
        assert!(diagram.contains(expected), "no {expected} in {diagram}");
    }
    for log in ["nodes/n0/log", "nodes/n1/log", "nodes/n2/log", "messages.log"] {
        assert!(dom.contains(&format!("href=\"{log}\"")) && !fixture.latest(log).is_empty(), "{log}");
    }
    fixture.run("report latest --again --around 1.5s").exits(0);
    assert!(browser.inspect(&page).contains("Messages around 1.5"));
}

#[test]
fn maelstroms_spellings_are_accepted() {
    let Some(fixture) = Fixture::new() else { return };
    let dry_run = "maelstrom test --bin examples/echo.py --dry-run --json";
    let ssh = "--username a --password b --ssh-private-key c --strict-host-key-checking";
    fixture.run(&format!("{dry_run} {ssh} --availability 9/10 --nemesis-interval 1/2")).exits(0);
    crate::execute(fixture.command(dry_run).args(["--nemesis", "partition, kill"])).exits(0);
    fixture
        .run(&format!("{dry_run} -w txn-list-append --consistency-models wishful"))
        .exits(2)
        .stderr_has("wishful");

    let with_file = format!("{dry_run} --nodes-file nodes --node c");
    fixture.run(&with_file).exits(2).reports_error("nodes");
    std::fs::write(fixture.dir.path("nodes"), "a\r\n\n b \n").unwrap();
    assert_eq!(json(&fixture.run(&with_file).exits(0).stdout)["settings"]["nodes"], 3);
    std::fs::write(fixture.dir.path("nodes"), "a\nlin-kv\n").unwrap();
    fixture.run(&with_file).exits(2).reports_error("line 2");
}

#[test]
fn a_short_test_suggests_only_flags_of_its_own() {
    let Some(fixture) = Fixture::new() else { return };
    let line = "maelstrom test -w echo --bin examples/echo.py --node-count 3 --time-limit 2 --rate 100 \
                --nemesis episodes --seed 1";
    let text = fixture.run(line).exits(0).stdout;
    assert!(text.contains("--time-limit 8"), "{text}");
    crate::run::hints::assert_accepted(&text, "maelstrom test");
}
