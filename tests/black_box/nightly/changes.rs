//! Tests of consecutive nights: builds, returns and fixes. Also their crash tests, and `replay` under `git bisect`.

use std::process::Command;

use serde_json::{Value, json};
use test_support::{Need, require};

use super::{Fixture, assert_fields, terminate};
use crate::support::tab::Tab;
use crate::{ORDEAL, execute, json, ordeal};

/// With one client and one key, `shrink` has nothing to reduce. Each step would cost it about ten more replays.
const SERVICE: &str = "canary = []\n[[profile]]\nname = 'calm'\n\
                       args = ['--nodes=1', '--faults=none', '--clients=1', '--keys=1']\n";
const READ: &str = "            return old\n";
/// Every second start has the bug. The count is kept beside the server, so no test needs luck.
const COUNT_STARTS: &str = "with open(os.path.dirname(__file__) + '/starts', 'a') as starts:\n    \
                            starts.write('x')\n    IS_BUGGY = starts.tell() % 2\n\nRequest = ";

/// The example system of `ordeal system init`.
fn service() -> Option<Fixture> {
    require(&[Need::KernelNetwork, Need::Program("python3")]).then(|| {
        let fixture = Fixture::new("");
        fixture.run("system init .").exits(0);
        fixture.write("correct.py", &fixture.read("server.py"));
        fixture.write("config.toml", SERVICE);
        fixture
    })
}

fn set_bug(fixture: &Fixture, has_bug: bool) {
    let correct = fixture.read("correct.py");
    let buggy = correct.replacen(READ, "            return 'garbage' if IS_BUGGY else old\n", 1);
    assert_ne!(buggy, correct);
    fixture
        .write("server.py", &if has_bug { buggy.replacen("Request = ", COUNT_STARTS, 1) } else { correct });
}

fn label(night: &Value) -> &str {
    night["build"]["label"].as_str().unwrap_or_default()
}

#[test]
#[ignore = "long"]
fn a_night_of_commands_needs_no_server_and_follows_a_fix() {
    if !require(&[Need::SimulatedDisks]) {
        return;
    }
    let fixture = Fixture::new("");
    let configure = |run: &str| {
        let args = format!("['--setup', 'echo old > f', '--run', '{run}', '--check', 'test -s f']");
        fixture
            .write("config.toml", &format!("[[profile]]\nname = 'save'\ncrash-test = true\nargs = {args}\n"));
    };
    configure("echo new > f");
    let first = fixture.night("s", "", "] replay ");
    assert_fields(&first, &json!({"system": "commands", "canary": "none", "exit": 10, "problems": []}));
    let group = &first["groups"][0];
    assert!(group["signature"].as_str().unwrap().starts_with("crash test save: "), "{group}");
    assert!(group["reproduction"]["failed"].as_u64() > Some(0), "{group}");
    execute(
        Command::new("sh")
            .arg("-c")
            .arg(group["command"].as_str().unwrap().replacen("ordeal", ORDEAL, 1))
            .current_dir(fixture.path(".")),
    )
    .exits(10);
    assert!(fixture.run("list --store s").exits(0).stdout.contains("states failed"));

    fixture.run("nightly merge s --store merged").exits(10);
    let merged = json(&fixture.read("merged/report.json"));
    fixture.run(merged["groups"][0]["recheck"].as_str().unwrap().strip_prefix("ordeal").unwrap()).exits(10);
    let page =
        fixture.read(&format!("merged/{}", merged["groups"][0]["reports"][0]["path"].as_str().unwrap()));
    assert!(page.contains("merged/failures/") && page.matches("../../pages/").count() == 1, "{page}");

    configure("echo new > t && sync t && mv t f && sync .");
    let second = fixture.night("s", "", "save: passed");
    assert_eq!((&second["exit"], &second["groups"][0]["status"]), (&json!(0), &json!("no_longer_seen")));

    fixture.write("config.toml", "[[profile]]\nname = 'save'\ncrash-test = true\nargs = ['--run=true']\n");
    fixture.run("nightly --dry-run --config config.toml").exits(3).reports_error("--check");
}

#[test]
fn a_night_names_the_workloads_that_no_run_has_had() {
    let Some(fixture) = service() else { return };
    fixture.write("config.toml", &SERVICE.replace("'--keys=1'", "'--keys=1', '--workload=register'"));
    let night = fixture.night("s", "--system system.toml", "calm: passed");
    let unused = night["unused_workloads"].as_array().unwrap();
    assert!(unused.contains(&json!("set")) && !unused.contains(&json!("register")), "{unused:?}");
    assert!(fixture.read("s/summary.md").contains("workloads ("));
}

/// The scripts are plain shell, apart from their comments.
#[test]
fn the_slurm_scripts_fit_their_time_limit_and_remove_merged_shards() {
    let fixture = Fixture::new("canary = []");
    std::fs::create_dir(fixture.path("bin")).unwrap();
    let script = |name: &str, args: &[&str]| {
        let mut command = Command::new("sh");
        command
            .arg(format!("{}/examples/nightly/slurm-{name}.sbatch", env!("CARGO_MANIFEST_DIR")))
            .args(args);
        command.env("PATH", format!("{}:{}", fixture.path("bin").display(), std::env::var("PATH").unwrap()));
        let variables = ["JOB_ID", "TASK_ID", "TASK_MIN", "TASK_MAX", "TASK_COUNT"];
        execute(
            command
                .envs(variables.map(|name| (format!("SLURM_ARRAY_{name}"), "1")))
                .current_dir(fixture.path(".")),
        )
    };
    fixture.node("bin/ordeal", "echo \"$@\" >&2");
    script("test", &["--dry-run"]).exits(0).stderr_has("--budget 5h");
    // A night of one second has tested nothing, and so fails.
    script("test", &["--budget=1s", "--config=config.toml"]).exits(14);
    std::fs::create_dir(fixture.path("ordeal-shards/1/damaged")).unwrap();
    script("merge", &["1"]).exits(3);
    std::fs::remove_dir(fixture.path("ordeal-shards/1/damaged")).expect("the shards stay if the merge fails");
    script("merge", &["1"]).exits(14);
    assert!(fixture.list("ordeal-shards").is_empty() && fixture.path("ordeal-nightly/index.html").exists());
}

#[test]
fn the_github_workflow_packs_whole_disk_images_and_no_unfinished_runs() {
    let workflow = include_str!("../../../examples/nightly/github-actions.yml");
    let line = |start: &str| workflow[workflow.find(start).expect(start)..].lines().next().unwrap();
    let script = format!(
        "mkdir -p ordeal-nightly/work/run ordeal-nightly/failures/a/work/empty downloads/shard-1
         touch ordeal-nightly/failures/a/.hidden
         {}
         mv results.tar downloads/shard-1
         {}
         cd downloads/shard-1/ordeal-nightly
         test -d failures/a/work/empty; test -f failures/a/.hidden; test ! -e work",
        line("tar -c"),
        line("for shard in")
    );
    let dir = tempfile::tempdir().unwrap();
    execute(Command::new("sh").args(["-ec", &script]).current_dir(&dir)).exits(0);
}

#[test]
fn a_wrong_command_line_ends_a_bisection() {
    for flags in
        ["--confidence 100", "--confidence=x", "--confidence 95 --times 0", "--colour --confidence 95"]
    {
        let output = execute(ordeal(["replay", "latest"]).args(flags.split(' '))).exits(128);
        assert!(output.stderr.starts_with("error: "), "{flags}: {}", output.stderr);
    }
    execute(&mut ordeal(["replay", "--confidence", "95", "--help"])).exits(0);
    execute(&mut ordeal(["replay", "--times", "0"])).exits(2);
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn four_nights_show_a_bug_absent_added_fixed_and_returned() {
        let Some(fixture) = service() else { return };
        let night = |name: &str, has_bug: bool, is_done: &dyn Fn(&str) -> bool| {
            set_bug(&fixture, has_bug);
            let flags = "--store s --system system.toml";
            let line = format!(
                "nightly --budget 10h --jobs 1 --run-time 1s --config config.toml {flags} --label {name}"
            );
            terminate(fixture.start(&line, is_done));
            let report = fixture.report(&format!("nightly {flags} --resume --budget 1s"));
            assert_eq!(label(&report), name);
            (report, fixture.read("s/index.html"))
        };
        let (first, page) = night("v1", false, &|log| log.contains("calm: passed"));
        assert_fields(&first, &json!({"exit": 0, "groups": []}));
        assert!(page.contains("v1 (Python 3") && !page.contains("Since the last night"), "{page}");

        let (second, page) = night("v2<b>", true, &|log| log.matches("] replay ").count() >= 6);
        let group = &second["groups"][0];
        assert_fields(group, &json!({"status": "new", "returned": false, "fails_night": true}));
        assert_eq!(
            [&group["builds"]["last_without"], &group["builds"]["first_with"]].map(label),
            ["v1", "v2<b>"]
        );
        assert_ne!(first["build"]["system"], second["build"]["system"], "the server's file has changed");
        assert!(
            page.contains("1 new finding, 0 known") && page.contains("last build without it</dt><dd>v1 ("),
            "{page}"
        );
        assert!(page.contains("→ v2&lt;b&gt; (") && !page.contains("v2<b>"), "{page}");

        let (third, page) = night("v3", false, &|log| log.contains("calm: passed"));
        let group = &third["groups"][0];
        assert_eq!((&third["exit"], &group["status"]), (&json!(0), &json!("no_longer_seen")));
        assert_eq!(label(&group["builds"]["first_without"]), "v3");
        assert_eq!(first["build"]["system"], third["build"]["system"]);
        let absence = &group["absence"];
        assert!(absence["passed_replays"].as_u64() > Some(3), "half of its runs pass anyway: {absence}");
        assert!(
            absence["chance_of_luck"].as_f64().unwrap() <= 0.05 && page.contains("probably fixed"),
            "{absence}"
        );

        let (fourth, page) = night("v4", true, &|log| log.contains("(group "));
        let group = &fourth["groups"][0];
        assert_fields(group, &json!({"status": "known", "returned": true, "fails_night": true}));
        assert_eq!(
            [&group["builds"]["last_without"], &group["builds"]["first_with"]].map(label),
            ["v3", "v4"]
        );
        assert!(page.contains("1 new finding (1 returned), 0 known"), "{page}");
        assert!(
            page.find("<dt>returned") < page.find("class=\"facts\""),
            "the changes come before the figures"
        );
        assert!(fixture.read("s/summary.md").contains("**returned:**"));

        let listed = fixture.run("list --store s --json").exits(0).stdout;
        let kept = Vec::from_iter(listed.lines().map(json));
        assert!(kept.len() >= 2, "{listed}");
        fixture.run(&format!("show {} --store s", kept[0]["run"].as_str().unwrap())).exits(0);

        let Some(mut tab) = Tab::new() else { return };
        tab.open(&format!("file://{}", fixture.path("s/index.html").display()));
        let names =
            tab.eval("[...document.querySelectorAll('.group .links a')].map((link) => link.textContent)");
        let names = Vec::from_iter(names.as_array().unwrap().iter().map(Value::to_string));
        assert!(
            names.len() >= 2 && std::collections::BTreeSet::from_iter(&names).len() == names.len(),
            "{names:?}"
        );
        let mut follow = |selector: &str| {
            let address = tab.eval(&format!("document.querySelector({selector:?}).href"));
            tab.open(address.as_str().unwrap());
            tab.text("h1")
        };
        assert_eq!(follow("#trend tbody tr:nth-child(3) a"), "Failed: 1 new finding, 0 known");
        assert!(follow(".group .links a").contains("Not linearizable"));
        assert_eq!(follow("#night a"), "Failed: 1 new finding, 0 known");
    }

    #[test]
    #[ignore = "long"]
    fn git_bisect_finds_the_commit_of_a_bug_that_shows_in_half_of_its_runs() {
        let Some(fixture) = service().filter(|_| require(&[Need::Program("git")])) else { return };
        let git = |line: &str| {
            let mut command = Command::new("git");
            command.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]).args(line.split(' '));
            execute(command.current_dir(fixture.path("."))).exits(0).stdout
        };
        git("init -q");
        for commit in 0..7 {
            set_bug(&fixture, commit >= 4);
            // Bisection starts here, with a build that cannot be tested.
            if commit == 2 {
                fixture.write("server.py", "syntax error");
            }
            // The system file of the failing run suits none of the earlier commits.
            if commit == 6 {
                git("mv server.py renamed.py");
                fixture.write("system.toml", &fixture.read("system.toml").replace("server.py", "renamed.py"));
            }
            git(if commit == 6 { "add system.toml" } else { "add system.toml server.py" });
            git(&format!("commit -q --allow-empty -m commit{commit}"));
        }
        fixture.run("run --system system.toml --nodes 1 --faults none --time 1s").exits(10);
        let measured = json(&fixture.run("replay latest --times 8 --jobs 1 --json").exits(10).stdout);
        assert_eq!(measured["same"], 4);

        git("bisect start HEAD HEAD~6");
        let log = git(&format!("bisect run {ORDEAL} replay latest --confidence 95 --jobs 1"));
        assert_eq!(git("log -1 --format=%s refs/bisect/bad"), "commit4\n", "{log}");
        assert!(log.contains("is gone: 6 replays passed") && log.contains("is present"), "{log}");

        git("bisect reset");
        fixture.write("renamed.py", "syntax error");
        let broken = json(&fixture.run("replay latest --confidence 95 --jobs 1 --json").exits(125).stdout);
        assert_fields(&broken, &json!({"verdict": "unknown", "replays": 0}));
        fixture.run("replay missing --confidence 95").exits(128).reports_error("missing");
    }

    #[test]
    #[ignore = "long"]
    fn a_default_night_on_sqlite_runs_crash_tests() {
        if !require(&[Need::SimulatedDisks, Need::Command("/usr/bin/python3 -c 'import sqlite3'")]) {
            return;
        }
        let fixture = Fixture::new("");
        // Triage of the other findings would only delay these.
        fixture.write("config.toml", "triage-percent = 0");
        let system = concat!("--run-time 6s --system ", env!("CARGO_MANIFEST_DIR"), "/examples/sqlite");
        let night = |store: &str, flags: &str, is_done: &dyn Fn(&str) -> bool| {
            let line =
                format!("nightly --budget 1h --jobs 1 --config config.toml {system} --store {store} {flags}");
            terminate(fixture.start(&line, is_done));
            fixture.report(&format!("nightly --store {store} --resume --budget 1s"))
        };
        let unsynced = night("off", "--set synchronous=OFF", &|log| log.contains("crash-power: crash test"));
        let mut groups = unsynced["groups"].as_array().unwrap().iter();
        let group = groups.find(|group| group["recheck"].is_string()).expect("a finding of a crash test");
        assert_fields(group, &json!({"status": "new", "fails_night": true}));
        let recheck = fixture.run(group["recheck"].as_str().unwrap().strip_prefix("ordeal").unwrap());
        assert_eq!(json!(recheck.code), group["code"], "{}", recheck.stderr);

        let synced = night("full", "--profile crash-power,crash-disk-errors", &|log| {
            log.contains("crash-power: passed") && log.contains("crash-disk-errors: passed")
        });
        assert_eq!((&synced["groups"], &synced["problems"]), (&json!([]), &json!([])));
        assert!(synced["crash_states"].as_u64() > Some(0), "{synced:#}");
    }
}
