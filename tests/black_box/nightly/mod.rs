//! `ordeal nightly` and rolling upgrades. These test the executor and the reports; the decisions have scripts beside the
//! policy. Nights get a long budget and are stopped when the awaited event has
//! happened, so the tests do not depend on the machine's speed.

mod changes;
mod findings;
mod ledger;
mod masking;
mod recipes;
mod speed;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::pages::report::Browser;
use crate::reproduce::stored_results::repeat_command;
use crate::support::example::Example;
use crate::{ChildGuard, CommandOutput, ORDEAL, execute, json, ordeal, processes_of, wait_until};

const MARKUP: &str = "</pre><img src=x> ]]> & 'a'";
const PROFILE: &str = "[[profile]]\nname = 'quick'\nargs = ['--net=proxy', '--schedule=faults']\n";
const FAULTS: &str = "set nodes 1\nset clients 2\nset rate 100\nset time 1s\n\
                      set node-arg --sync=never\n0.1 pause n1 for 0.1\n0.4 kill n1 for 0.1\n";
pub(crate) const NIGHT: &str = "nightly --budget 1h --jobs 1 --run-time 1s --config config.toml";

/// A working directory with a configuration whose runs take a second.
pub(crate) struct Fixture(pub(crate) tempfile::TempDir);

impl Fixture {
    pub(crate) fn new(config: &str) -> Fixture {
        let fixture = Fixture(tempfile::tempdir().unwrap());
        fixture.write("faults", FAULTS);
        fixture.write("config.toml", &format!("{config}\n{PROFILE}"));
        fixture
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Writes a node executable that runs `script` first, with the data directory in `$dir`.
    pub(crate) fn node(&self, name: &str, script: &str) {
        let find_dir = r#"for arg; do [ "$last" = --dir ] && dir=$arg; last=$arg; done"#;
        self.write(name, &format!("#!/bin/sh\n{find_dir}\n{script}\nexec '{ORDEAL}' \"$@\"\n"));
        fs::set_permissions(self.path(name), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    }

    /// Writes the node `buggy`, which panics at every second start.
    fn buggy_node(&self) {
        self.write(
            "panic",
            &format!("thread 'main' panicked at src/wal.rs:7:1:\n{MARKUP} \x1b[31m\0\u{ffff}\n"),
        );
        let panic = self.path("panic");
        self.node("buggy", &format!("rm \"$dir.up\" && cat {panic:?} >&2 && exit 101\ntouch \"$dir.up\""));
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = ordeal(line.split_whitespace());
        command.current_dir(self.0.path());
        command
    }

    pub(crate) fn run(&self, line: &str) -> CommandOutput {
        execute(&mut self.command(line))
    }

    /// Starts a command, and waits until `is_ready` accepts its log.
    pub(crate) fn start(&self, line: &str, is_ready: impl Fn(&str) -> bool) -> ChildGuard {
        let log = File::create(self.path("log")).unwrap();
        let mut child = ChildGuard(self.command(line).stdout(Stdio::null()).stderr(log).spawn().unwrap());
        let deadline = Instant::now() + Duration::from_secs(300);
        while !is_ready(&self.read("log")) {
            assert!(
                child.0.try_wait().unwrap().is_none() && Instant::now() < deadline,
                "{}",
                self.read("log")
            );
            std::thread::park_timeout(Duration::from_millis(20));
        }
        child
    }

    /// Runs a night until its log contains `text`, completes it, and returns its report.
    pub(crate) fn night(&self, store: &str, args: &str, text: &str) -> Value {
        terminate(self.start(&format!("{NIGHT} --store {store} {args}"), |log| log.contains(text)));
        self.report(&format!("nightly --store {store} --resume --budget 1s"))
    }

    /// Runs a command, and checks that its exit code, JSON and JUnit file agree.
    pub(crate) fn report(&self, line: &str) -> Value {
        let result = self.run(&format!("{line} --json --junit junit.xml"));
        assert!(!result.stdout.is_empty(), "{}", result.stderr);
        let (report, xml) = (json(&result.stdout), self.read("junit.xml"));
        assert_eq!(report["exit"], json!(result.code));
        let xml = roxmltree::Document::parse(&xml).unwrap();
        let is_red = xml.descendants().any(|node| node.has_tag_name("failure") || node.has_tag_name("error"));
        assert_eq!(is_red, report["exit"] != 0);
        report
    }

    fn copy(&self, from: &str, to: &str) {
        execute(Command::new("cp").args(["-a", from, to]).current_dir(self.0.path())).exits(0);
    }

    /// Changes the only record of a store.
    pub(crate) fn edit_record(&self, store: &str, edit: impl FnOnce(&mut Value)) {
        let path = self.list(&format!("{store}/nights")).remove(0);
        let mut record = json(&fs::read_to_string(&path).unwrap());
        edit(&mut record);
        fs::write(path, record.to_string()).unwrap();
    }

    pub(crate) fn list(&self, dir: &str) -> Vec<PathBuf> {
        fs::read_dir(self.path(dir)).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
    }
}

pub(crate) fn terminate(mut child: ChildGuard) -> Option<i32> {
    kill(Pid::from_raw(child.0.id().cast_signed()), Signal::SIGTERM).unwrap();
    child.0.wait().unwrap().code()
}

#[track_caller]
pub(crate) fn assert_fields(value: &Value, expected: &Value) {
    for (name, field) in expected.as_object().unwrap() {
        assert_eq!(&value[name], field, "{name} of {value:#}");
    }
}

#[test]
#[ignore = "long"]
fn a_failure_is_new_and_shrunk_then_known_then_no_longer_seen() {
    let fixture = Fixture::new("canary = []");
    fixture.buggy_node();
    let is_shrunk = |dir: &PathBuf| {
        fs::read_to_string(dir.join("shrunk-run/schedule")).is_ok_and(|text| !text.contains("pause n1"))
    };
    let line = format!("{NIGHT} --store s --node-bin buggy");
    assert_eq!(terminate(fixture.start(&line, |_| fixture.list("s/work").iter().any(is_shrunk))), Some(12));
    let group = &json(&fixture.read("s/report.json"))["groups"][0];
    assert_fields(group, &json!({"status": "new", "shrunk_from": 2, "faults": 1}));
    let page = Path::new("s").join(group["reports"][0]["path"].as_str().unwrap());
    assert!(page.ends_with("shrunk-run/report.html"), "{group:#}");
    assert!(
        fixture.read(page.to_str().unwrap()).contains("href=\"../../../pages/"),
        "it leads back to its night"
    );
    let shown = fixture.run(&format!("show {}", page.ancestors().nth(2).unwrap().display())).exits(0).stdout;
    assert!(shown.contains("shrunk from 2 faults to 1"), "{shown}");
    fixture.run(group["command"].as_str().unwrap().strip_prefix("ordeal").unwrap()).exits(12);

    let second = fixture.report(&format!("{line} --fail-fast"));
    assert_eq!(second["profiles"]["quick"]["runs"], 0, "the stored schedule runs first");
    assert!(!fixture.read("s/index.html").contains(" goals"), "a replay says nothing about coverage");
    assert_fields(&second["groups"][0], &json!({"id": group["id"], "status": "known", "fails_night": true}));

    let third = fixture.night("s", "", "passed");
    assert_eq!((&third["exit"], &third["groups"][0]["status"]), (&json!(0), &json!("no_longer_seen")));

    let known =
        format!("canary = []\nknown = [{{signature = {}, reason = 'filed'}}]\n{PROFILE}", group["id"]);
    fixture.write("config.toml", &known);
    let fourth = fixture.night("s", "--node-bin buggy", "quick: cluster failure");
    assert_fields(&fourth["groups"][0], &json!({"accepted": "filed", "fails_night": false}));
    assert!(fourth["groups"][0]["runs"].as_u64() >= Some(2), "{fourth:#}");
}

#[test]
#[ignore = "long"]
fn another_bug_in_a_replay_of_a_shrink_gets_a_group() {
    let fixture = Fixture::new("canary = []");
    let message = "mkdir \"$0.once\" 2> /dev/null && echo the first bug || echo a later one";
    let panic = format!("{{ echo \"thread 'main' panicked at src/wal.rs:7:1:\"; {message}; }} >&2");
    fixture.node("buggy", &format!("rm \"$dir.up\" && {panic} && exit 101\ntouch \"$dir.up\""));
    let has_other = |dir: &PathBuf| {
        fs::read_to_string(dir.join("stderr.txt")).is_ok_and(|text| text.contains("another failure"))
    };
    let night = fixture.start(&format!("{NIGHT} --store s --node-bin buggy"), |_| {
        fixture.list("s/work").iter().any(has_other)
    });
    assert_eq!(terminate(night), Some(12));
    let report = json(&fixture.read("s/report.json"));
    let groups = report["groups"].as_array().unwrap();
    assert_eq!(Vec::from_iter(groups.iter().map(|group| &group["runs"])), [1, 1], "{report:#}");
}

#[test]
#[ignore = "long"]
fn a_known_crash_neither_ends_its_run_nor_excuses_other_problems() {
    // The id that earlier releases gave `cluster failure: panic in wal.rs: entry # is torn`.
    let fixture = Fixture::new("canary = []\nknown = [{signature = '3f9f112a', reason = 'filed'}]");
    fixture.write("faults", &format!("{}1.5 kill n1 for 0.1\n", FAULTS.replace("time 1s", "time 3s")));
    // Its backtrace is longer than the last lines that a crash event keeps.
    let panic =
        "printf \"thread 'main' panicked at src/wal.rs:7:1:\\nentry $$ is torn\\n\"; seq 60; exit 101";
    let node = |later: &str| {
        let script =
            format!("echo >> \"$dir.n\"\ncase $(wc -l < \"$dir.n\") in 2) {panic};; {later} esac >&2");
        fixture.node("buggy", &script);
    };
    node("");
    let report = fixture.night("alone", "--node-bin buggy", "(group ");
    assert_eq!(
        (&report["exit"], &report["groups"][0]["accepted"]),
        (&json!(0), &json!("filed")),
        "{report:#}"
    );

    node("4) echo 'error: no manifest'; exit 3;;");
    fixture.write(
        "config.toml",
        &fixture.read("config.toml").replace("args = [", "args = ['--require-ops=99999', "),
    );
    let report = fixture.report(&format!("{NIGHT} --node-bin buggy --fail-fast"));
    assert_fields(&report, &json!({"exit": 12, "runs": 1}));
    let groups = report["groups"].as_array().unwrap().iter();
    assert_eq!(
        Value::from_iter(groups.map(|it| json!([it["signature"], it["fails_night"]]))),
        json!([
            ["cluster failure: a node exited: error: no manifest", true],
            ["requirement missed: # operations completed, but # are required", true],
            ["cluster failure: panic in wal.rs: entry # is torn", false],
        ])
    );
    assert_eq!(fixture.read("junit.xml").matches("<failure ").count(), 2);
}

#[test]
fn shards_merge_to_their_sum_and_node_output_stays_text() {
    let fixture = Fixture::new("canary = []");
    fixture.buggy_node();
    let a = fixture.night("a", "--shard 1/2", "passed");
    let mut second =
        fixture.command(&format!("{NIGHT} --store b --shard auto --node-bin buggy --fail-fast --json"));
    for name in ["SLURM_ARRAY_TASK_ID", "BUILDKITE_PARALLEL_JOB", "CI_NODE_INDEX"] {
        second.env_remove(name);
    }
    execute(&mut second).exits(2).reports_error("not a task of a Slurm array");
    let b = json(&execute(second.envs([("CI_NODE_INDEX", "2"), ("CI_NODE_TOTAL", "2")])).exits(12).stdout);
    assert_eq!((&a["exit"], &fixture.report("nightly merge a --store all")["exit"]), (&json!(0), &json!(13)));
    let merged = fixture.report("nightly merge a b b --store all");
    assert_fields(&merged, &json!({"exit": 12, "shards": 2}));
    for field in ["runs", "passed", "failed", "operations"] {
        assert_eq!(merged[field], a[field].as_u64().unwrap() + b[field].as_u64().unwrap(), "{field}");
    }

    let starts = |store: &str| {
        let memory = json(&fixture.read(&format!("{store}/memory.json")));
        let system = memory["systems"].as_object().unwrap().values().next().unwrap();
        system["events"]["start"]["seen"]["boot"].as_u64().unwrap()
    };
    assert_eq!(starts("all"), starts("a").max(starts("b")));

    for store in ["b", "all"] {
        let page = fixture.path(store).join(merged["groups"][0]["reports"][0]["path"].as_str().unwrap());
        let dir = page.parent().unwrap().canonicalize().unwrap();
        let expected = format!("ordeal replay {}", dir.display());
        assert_eq!(repeat_command(&fs::read_to_string(&page).unwrap()), expected);
    }

    let xml = fixture.read("junit.xml");
    let xml = roxmltree::Document::parse(&xml).unwrap();
    assert!(
        xml.descendants().find(|node| node.has_tag_name("failure")).unwrap().text().unwrap().contains(MARKUP)
    );
    assert!(fixture.read("all/summary.md").contains(r"\</pre\>\<img"));
    assert!(
        fixture.read("all/summary.md").contains(&format!("\n    {MARKUP}")),
        "the last output is a block"
    );
    assert!(!merged["groups"][0]["message"].as_str().unwrap().contains(MARKUP), "{merged:#}");
    assert!(!fixture.run("nightly merge b --store all").stdout.contains('\x1b'));

    let Some(browser) = Browser::new() else { return };
    let script = "const all = (selector) => [...document.querySelectorAll(selector)];
        document.body.textContent = '@' + JSON.stringify({
          headings: all('h2').map((heading) => heading.innerText),
          images: document.images.length,
          markupIsText: all('.group b')[0].innerText.includes('<img src=x>'),
          command: all('.command')[0].innerText,
          aboveTheFinding: all('header + :has(+ .group)')[0]?.tagName,
          commandIsVisible: all('.command')[0].checkVisibility(),
          trendLinksToGroup: all(all('#trend td:last-child a')[0].hash).length,
          report: all('.group a')[0].getAttribute('href'),
        }) + '@';";
    fixture.write("probe.html", &format!("{}<script>{script}</script>", fixture.read("all/index.html")));
    let page = json(browser.dom(&fixture.path("probe.html"), "").rsplit('@').nth(1).unwrap());
    assert_fields(&page, &json!({"headings": ["Findings", "Figures", "Coverage", "Trend"], "images": 0}));
    let schedule = fixture.path("all/schedule-versions").canonicalize().unwrap();
    assert!(
        page["command"].as_str().unwrap().contains(&format!("--schedule={}/", schedule.display())),
        "{page}"
    );
    assert_eq!(page["aboveTheFinding"], "H2");
    assert_fields(&page, &json!({"markupIsText": true, "commandIsVisible": true, "trendLinksToGroup": 1}));
    assert!(fixture.read(&format!("all/{}", page["report"].as_str().unwrap())).contains("<h1"));
}

#[test]
fn a_merge_fails_for_a_shard_that_has_not_run_and_can_be_repeated() {
    let fixture = Fixture::new("canary = []");
    fixture.night("a", "--shard 1/2", "passed");
    fixture.night("b", "--shard 2/2", "passed");
    for _ in 0..2 {
        assert_fields(&fixture.report("nightly merge a b --store all"), &json!({"exit": 0, "shards": 2}));
    }

    // The commands that read a run take the results of nights too, or say where their runs are.
    fs::remove_file(fixture.path("all/index.html")).unwrap();
    assert_eq!(fixture.run("report all").exits(0).stdout, "all/index.html\n");
    assert!(fixture.read("all/index.html").contains("</html>"));
    assert!(fixture.run("show --store all").exits(0).stdout.contains("all/index.html"));
    fixture.run("logs all").exits(3).stderr_has("all/failures");

    // The next night's shards get copies, and none starts. Their merge may not have the earlier results either.
    fixture.copy("all", "c");
    fixture.copy("all", "d");
    for store in ["all", "empty"] {
        let report = fixture.report(&format!("nightly merge c d --store {store}"));
        assert_eq!((&report["exit"], report["problems"].as_array().unwrap().len()), (&json!(13), 2));
        assert!(!fixture.read(&format!("{store}/index.html")).contains("Passed:"));
        let shown = json(&fixture.run(&format!("show {store} --json")).exits(0).stdout);
        assert_eq!((&shown["exit"], &shown["problems"]), (&report["exit"], &report["problems"]));
    }
    assert_eq!(fixture.report("nightly merge all --store all")["exit"], 0);
    // The directory may also have run that night itself.
    fixture.night("own", "", "passed");
    fixture.copy("own", "copy");
    assert_eq!(fixture.report("nightly merge copy --store own")["exit"], 13);

    // A merge in two steps has no idle shard.
    fixture.run("nightly merge a --store left").exits(13);
    fixture.run("nightly merge b --store right").exits(13);
    assert_eq!(fixture.report("nightly merge left right --store both")["exit"], 0);

    // A shard that keeps its own directory leaves its error there, until it starts again.
    fixture.run(&format!("{NIGHT} --store b --shard 2/2 --node-bin missing")).exits(13);
    let report = fixture.report("nightly merge a b --store all");
    assert_eq!(report["exit"], 13);
    assert!(report["problems"][0]["what"].as_str().unwrap().contains("missing"), "{report:#}");
    fixture.run("nightly --store b --shard 2/2 --budget 1s --config config.toml").exits(14);
    assert!(!fixture.path("b/failed-start.txt").exists());
}

#[test]
fn a_late_shard_does_not_hide_the_failure_of_an_earlier_one() {
    let fixture = Fixture::new("canary = []");
    fixture.buggy_node();
    fixture.run(&format!("{NIGHT} --store a --shard 1/2 --node-bin buggy --fail-fast")).exits(12);
    fixture.night("b", "--shard 2/2", "passed");
    fixture.edit_record("a", |record| {
        record["started_ms"] = json!(record["started_ms"].as_i64().unwrap() - 48 * 3_600_000);
    });
    let report = fixture.report("nightly merge a b --store late");
    assert_fields(&report, &json!({"exit": 12, "shards": 2}));
    assert_eq!(report["groups"][0]["status"], "new");

    // Tasks of different jobs are different nights, and the earlier one has not been reported yet.
    fixture.edit_record("a", |record| record["settings"]["batch_job"] = json!("Slurm 1"));
    fixture.edit_record("b", |record| record["settings"]["batch_job"] = json!("Slurm 2"));
    for _ in 0..2 {
        assert_fields(&fixture.report("nightly merge a b --store jobs"), &json!({"exit": 12, "shards": 1}));
    }
}

#[test]
#[ignore = "long"]
fn a_night_survives_a_second_nightly_and_kill_9() {
    let fixture = Fixture::new("canary = []");
    let line = format!("{NIGHT} --store s");
    let night = fixture.start(&line, |log| log.matches("passed").count() >= 2);
    fixture.run(&line).exits(13).reports_error("in use");
    drop(night);
    wait_until("the runs die with nightly", || processes_of(&fixture.path("s")).is_empty());
    let before = fixture.report("nightly merge s --store s")["passed"].as_u64();
    assert!(before >= Some(1));

    fs::create_dir(fixture.path("s/work/mine")).unwrap();
    fixture.run("nightly --store s --resume --shard 1/2").exits(2).reports_error("shard");
    assert_eq!(
        terminate(fixture.start("nightly --store s --resume", |log| log.contains("passed"))),
        Some(130)
    );
    let report = json(&fixture.read("s/report.json"));
    assert!(report["passed"].as_u64() > before && report["nights"][1].is_null(), "{report:#}");
    assert_eq!(fixture.list("s/work"), [fixture.path("s/work/mine")]);
}

#[test]
#[ignore = "long"]
fn a_night_fails_if_its_canary_passes_or_it_tests_nothing() {
    let fixture = Fixture::new("canary = ['--net=proxy', '--schedule=faults']");
    let report = fixture.night("s", "", "quick: passed");
    assert_fields(&report, &json!({"exit": 14, "canary": "missed", "failed": 0}));
    let merged = fixture.report("nightly merge s --store all");
    assert_eq!(merged["canary_runs"].as_array().unwrap().len(), 3);
    // As after a download from CI, no page may keep the old path.
    fs::create_dir(fixture.path("download")).unwrap();
    execute(Command::new("cp").arg("-a").arg(fixture.path("all")).arg(fixture.path("download"))).exits(0);
    execute(ordeal(["report", "--again"]).arg(fixture.path("download/all"))).exits(0);
    let mut search = Command::new("grep");
    search.args(["-rlF", "--include=*.html"]).arg(fixture.path("all")).arg(fixture.path("download"));
    execute(&mut search).exits(1);
    let listing = execute(ordeal(["list", "--store"]).arg(fixture.path("all"))).exits(0).stdout;
    assert_eq!(listing.matches("canary, meant to fail: valid").count(), 3, "{listing}");
    assert!(
        fixture.read(&format!("all/{}", merged["canary_runs"][2]["path"].as_str().unwrap())).contains("<h1")
    );
    let report = Fixture::new("canary = []").report("nightly --budget 1s --config config.toml");
    assert_fields(&report, &json!({"exit": 14, "canary": "none", "runs": 0}));
}

#[test]
#[ignore = "long"]
fn a_night_reports_its_weak_profiles_first() {
    let fixture = Fixture::new("canary = []");
    // The trigger never fires, so no pause is injected.
    fixture.write("faults", &FAULTS.replace("0.1 pause", "0.1 on answer 1000000: pause"));
    terminate(fixture.start(&format!("{NIGHT} --require-coverage"), |log| log.contains("quick: passed")));
    let night = fixture.run("nightly --resume --budget 1s --require-coverage").exits(14);
    let lines = Vec::from_iter(night.stdout.lines().take(3));
    assert!(
        lines[2].starts_with("  quick is weak") && lines[2].contains("never injected: pause"),
        "{lines:?}"
    );
    assert_eq!(json(&fixture.read("ordeal-nightly/report.json"))["weak"][0]["profile"], "quick");
    crate::run::hints::assert_accepted(&night.stdout, "nightly");
}

#[test]
#[ignore = "long"]
fn a_night_that_leaves_out_a_required_profile_is_weak() {
    let default = PROFILE.replace("quick", "default");
    let fixture = Fixture::new(&format!("canary = []\n{default}time = '2h'"));
    let report = fixture.night("s", "", "passed");
    assert_eq!(report["exit"], 0);
    assert_fields(
        report["weak"].as_array().unwrap().last().unwrap(),
        &json!({"profile": "default", "passed": 0}),
    );
    let text = fixture.run("nightly merge s --store s").exits(0).stdout;
    assert!(text.starts_with("Passed, but weak"), "{text}");
    crate::run::hints::assert_accepted(&text, "nightly");
    assert_eq!(fixture.night("required", "--require-coverage", "passed")["exit"], 14);
}

#[test]
#[ignore = "long"]
fn a_night_uses_the_time_of_a_system_file_and_groups_its_checker_by_reason() {
    let Some(example) = Example::needing("system.toml") else { return };
    let fixture = Fixture(example.0);
    let tickets = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/tickets");
    execute(
        Command::new("sh")
            .args(["-c", "cp \"$0\"/*.py \"$0\"/system.toml .", tickets])
            .current_dir(&fixture.0),
    )
    .exits(0);
    fixture.write(
        "system.toml",
        &fixture.read("system.toml").replace("defaults = {", "defaults = { time = '1s',"),
    );
    let checker = "import json, sys
sys.stdin.read()
with open(__file__ + '.calls', 'a') as calls:
    n = calls.tell()
    calls.write('x')
print(json.dumps({'valid': False, 'reason': f'ticket {n} was ' + ['skipped', 'reused'][n % 2]}))";
    fixture.write("checker.py", checker);
    // The id of `violation: violation`, the one group that earlier releases made of these.
    let config = "canary = []\ntriage-percent = 0\nknown = [{signature = '5a539ee1', reason = 'filed'}]
        profile = [{name = 'quick', args = ['--faults=none', '--nodes=1']}]";
    fixture.write("config.toml", config);
    let line = "nightly --system system.toml --budget 1h --jobs 1 --config config.toml";
    terminate(fixture.start(line, |log| log.matches("(group ").count() >= 3));
    let report = json(&fixture.read("ordeal-nightly/report.json"));
    assert_eq!(report["ambiguous_known"][0]["successors"].as_array().unwrap().len(), 2, "{report:#}");
    let groups = &report["groups"];
    let mut violations = Vec::from_iter(groups.as_array().unwrap().iter().filter(|it| it["code"] == 10));
    violations.sort_by_key(|group| group["signature"].as_str());
    assert_eq!(violations.len(), 2, "{groups:#}");
    for (group, reason) in violations.iter().zip(["reused", "skipped"]) {
        assert_fields(
            group,
            &json!({"signature": format!("violation: ticket # was {reason}"), "fails_night": true}),
        );
        let command = group["command"].as_str().unwrap().strip_prefix("ordeal").unwrap();
        let plan = json(&fixture.run(&format!("{command} --dry-run --json")).exits(0).stdout);
        assert_eq!(plan["settings"]["time_ms"], 1_000);
    }
}

#[test]
fn a_hung_run_is_killed_and_is_not_a_violation() {
    let fixture = Fixture::new("canary = []\ntimeout = '2s'");
    fixture.node("stuck", "kill -STOP $$");
    let report = fixture.report(&format!("{NIGHT} --node-bin stuck --fail-fast"));
    assert_fields(&report, &json!({"exit": 13, "inconclusive": 1, "failed": 0}));
    assert!(report["groups"][0]["signature"].as_str().unwrap().contains("hung"));
    wait_until("its node is gone", || processes_of(&fixture.path("stuck")).is_empty());
}

#[test]
fn a_night_measures_its_time_under_faults_and_its_own_processor_time() {
    let fixture = Fixture::new("canary = []");
    let report = fixture.night("s", "", "passed");
    let record = json(&fs::read_to_string(&fixture.list("s/nights")[0]).unwrap());
    for (name, part, whole) in
        [("fault_percent", "fault_ms", "testing_ms"), ("own_cpu_percent", "own_cpu_ms", "cpu_ms")]
    {
        let [part, whole] = [part, whole].map(|field| record["usage"][field].as_u64().unwrap());
        assert!(0 < part && part < whole, "{record:#}");
        assert_eq!(report[name], 100 * part / whole);
    }
    let spent = report["spent_ms"].as_object().unwrap();
    // Timed faults have no episode in which to recover.
    assert_eq!(spent["recovering"], 0);
    assert_eq!(spent["under faults"], record["usage"]["job_fault_ms"], "{report:#}");
    let rate = 60_000.0 * report["faults"].as_f64().unwrap() / report["elapsed_ms"].as_f64().unwrap();
    assert!(rate > 0.0 && (report["faults_per_minute"].as_f64().unwrap() - rate).abs() <= 0.1, "{report:#}");
    // A night of an earlier release has no such figures, which is not the same as zero.
    fixture.edit_record("s", |record| drop(record.as_object_mut().unwrap().remove("usage")));
    let merged = fixture.report("nightly merge s --store all");
    assert!(merged.get("fault_percent").is_none() && merged.get("own_cpu_percent").is_none(), "{merged:#}");
}

#[test]
fn bad_input_and_a_full_disk_leave_earlier_results_intact() {
    let fixture = Fixture::new("canary = []");
    fixture.run("nightly --store s --budget 1s --config config.toml").exits(14);
    let before = fixture.read("s/report.json");
    for (text, cause) in [("\nweight = ", "line 2"), ("profile = [{name='a', args=['--nods=3']}]", "--nods")]
    {
        fixture.write("bad.toml", text);
        fixture.run("nightly --store s --config bad.toml").exits(3).reports_error(cause);
    }
    fixture.run("nightly --store s --resume").exits(2).reports_error("no unfinished night");
    fixture.run("nightly --store s --system etcd").exits(2).reports_error("etcd");
    fixture.run("nightly merge . --store s").exits(3).reports_error("has no nightly results");
    fixture.write("index.html", "mine");
    fixture.run("nightly --store .").exits(13).reports_error("index.html");
    assert_eq!((fixture.read("s/report.json"), fixture.list("s/nights").len()), (before, 1));

    let in_namespace = |script: &str| {
        let mut command = Command::new("unshare");
        let script = format!("mkdir -p disk && mount -t tmpfs -o size=80m none disk && {script}");
        command.args(["-rm", "sh", "-c", &script, ORDEAL]).current_dir(fixture.0.path());
        command
    };
    if !in_namespace("true").output().is_ok_and(|output| output.status.success()) {
        return test_support::skip("a full disk needs a mount namespace");
    }
    fixture.node("filler", &format!("head -c 80m /dev/zero > {:?}", fixture.path("disk/filler")));
    let night = format!("\"$0\" {NIGHT} --store disk/s --node-bin filler");
    let script = format!("cp -r s disk && {night}; code=$?; cp -r disk/s after; exit $code");
    execute(&mut in_namespace(&script)).exits(13).stderr_has("hint: free some");
    let after = fixture.report("nightly merge after --store after");
    assert_eq!(after["nights"][1], json(&fixture.read("s/report.json"))["nights"][0]);
    assert_eq!(after["groups"], json!([]), "a full disk is not the system's failure");
}

#[test]
fn the_example_and_the_printed_defaults_are_valid_configurations() {
    let fixture = Fixture::new("");
    fixture.write("example.toml", include_str!("../../../examples/nightly/nightly.toml"));
    fixture.run("nightly --dry-run --config example.toml").exits(0);
    let sqlite = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/sqlite");
    let one_node =
        fixture.run(&format!("nightly --dry-run --strategy uniform --system {sqlite}")).exits(0).stdout;
    assert!(one_node.contains("\"storage\"") && !one_node.contains("\"network\""), "{one_node}");
    let defaults = fixture.run("nightly --dry-run").exits(0).stdout;
    fixture.write("defaults.toml", &defaults);
    assert_eq!(fixture.run("nightly --dry-run --config defaults.toml").exits(0).stdout, defaults);
}

#[test]
fn a_system_whose_default_is_one_node_is_not_given_more() {
    let example = Example::new();
    let has_five_nodes = || {
        let plan =
            |seed| example.run(&format!("run --system . --vary all --seed {seed} --dry-run")).exits(0).stdout;
        let profiles = example.run("nightly --system . --strategy uniform --dry-run").exits(0).stdout;
        [(1..=12).any(|seed| plan(seed).contains("set nodes 5")), profiles.contains("five-nodes")]
    };
    assert_eq!(has_five_nodes(), [true, true]);
    example.edit("system.toml", "[defaults]", "[defaults]\nnodes = 1");
    assert_eq!(has_five_nodes(), [false, false]);
}

#[test]
fn a_strategy_applies_to_every_run_and_turns_the_canary_off() {
    let fixture = Fixture::new("");
    fixture.write(
        "config.toml",
        "[[profile]]\nname = 'plain'\nargs = ['--net=proxy', '--nemesis=crash-leader']",
    );
    fixture.run("nightly --dry-run --config config.toml --strategy aimed").exits(0);
    // Episodes exist only in the aimed strategy.
    fixture.run("nightly --dry-run --config config.toml --strategy uniform").exits(3);
    let config = json(&fixture.run("nightly --dry-run --json --strategy uniform").exits(0).stdout);
    assert_eq!(config["canary"], json!([]));
}

#[test]
#[ignore = "long"]
fn an_upgrade_replaces_every_node_and_so_does_its_replay() {
    let fixture = Fixture::new("");
    for name in ["old", "new"] {
        fixture.node(name, &format!("echo {name} >> \"$dir.versions\""));
    }
    // On a busy disk, a sync can take longer than the election timeout.
    let line = "run --upgrade-from old --node-bin new --net proxy --nodes 3 --rate 300 --time 2s \
                --node-arg=--sync=never";
    fixture.run(&format!("{line} --strategy uniform")).exits(2).reports_error("--upgrade-from");
    fixture.run(&format!("{line} --faults kill")).exits(0);
    fixture.run("replay --times 1 --net proxy").exits(0);
    let runs = Vec::from_iter(fixture.list("ordeal-runs").into_iter().filter(|run| !run.is_symlink()));
    assert_eq!(runs.len(), 2);
    for path in runs.iter().flat_map(|run| [1, 2, 3].map(|n| run.join(format!("nodes/n{n}/data.versions")))) {
        let text = fs::read_to_string(&path).unwrap();
        let mut versions = Vec::from_iter(text.lines());
        versions.dedup();
        assert_eq!(versions, ["old", "new"], "{}", path.display());
    }
    fixture.node("new", "mkdir \"$0.once\" && exit 1");
    fixture.run(&format!("{line} --faults none")).exits(12).stderr_has("exited unexpectedly");
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn slow_failovers_make_a_night_raise_its_speed() {
        let Some(example) = Example::needing("etcd") else { return };
        let fixture = Fixture(example.0);
        let config =
            "canary = []\nprofile = [{name = 'elections', args = ['--nemesis=depose-leader', '--rate=50']}]";
        fixture.write("config.toml", config);
        let line = "nightly --system etcd --set election_ms=3000 --budget 1h --jobs 1 --run-time 24s --config config.toml";
        let night = fixture.start(line, |log| log.contains("speed 5, because"));
        wait_until("a run has that speed", || {
            let runs = fixture.list("ordeal-nightly/work").into_iter();
            runs.filter_map(|dir| fs::read_to_string(dir.join("stderr.txt")).ok())
                .any(|it| it.contains("5 times faster"))
        });
        terminate(night);
    }
}
