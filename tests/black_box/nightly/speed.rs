//! A failure at a speed that the night chose counts only once it has shown in real time.

use serde_json::{Value, json};
use test_support::{Need, require};

use super::{Fixture, assert_fields, terminate};
use crate::support::example::script_until;

const NIGHT: &str =
    "nightly --system system.toml --budget 1h --jobs 1 --config config.toml --store s --fail-fast";
/// Leaves the confirmation to the night's retry, because a run then makes no replays of its own.
const NO_TRIAGE: &str = "triage-percent = 0";
const SYSTEM: &str = r#"
name = "lock-file"
max_nodes = 1
commands = { dir = "commands" }
defaults = { clients = 1 }
ready = { log = "^ready" }
process = [{ command = ["sh", "{{ here }}/server.sh", "{{ here }}", "{{ dir }}/../../.."] }]
"#;
/// It exits once in a run: if a file that it has just written looks old, as at a higher speed, or if it has the bug.
const SERVER: &str = r#"
echo ready
until test -e "$2/started"; do sleep 0.1; done
if mkdir "$2/once"; then
    sleep 3
    now=$(date +%s)
    touch lock
    test $((now - $(stat -c %Y lock))) -le 1 -a ! -e "$1/bug" || exit 1
    touch "$2/checked"
fi
exec sleep 100000
"#;

fn fixture() -> Option<Fixture> {
    require(&[Need::KernelNetwork, Need::Speed]).then(|| {
        let fixture = Fixture::new("");
        fixture.write("system.toml", SYSTEM);
        fixture.write("server.sh", SERVER);
        std::fs::create_dir(fixture.path("commands")).unwrap();
        let driver = "commands/singleton_driver_a";
        let goal = "touch started && test -e checked || grep -q 'exit code 1' nodes/n1/log";
        fixture.write(driver, &script_until(0, goal));
        std::fs::set_permissions(fixture.path(driver), std::os::unix::fs::PermissionsExt::from_mode(0o755))
            .unwrap();
        fixture
    })
}

/// Gives the night one fast profile. Under this name, its speed is the night's own.
fn configure(fixture: &Fixture, settings: &str) {
    let profile = "{name = 'fast-outages', time = '1m', args = ['--faults=none', '--speed=10']}";
    fixture.write("config.toml", &format!("canary = []\n{settings}\nprofile = [{profile}]"));
}

/// Runs a night until it has returned to speed 1 and passed its retry. Nothing but the interrupt may stand against it.
fn night_without_finding(fixture: &Fixture) -> Value {
    terminate(fixture.start(NIGHT, |log| log.contains("(retry): passed")));
    assert!(fixture.read("log").contains("speed 1, because"), "{}", fixture.read("log"));
    let report = crate::json(&fixture.read("s/report.json"));
    assert!(
        report["problems"].as_array().unwrap().iter().all(|problem| problem["code"] == 130),
        "{report:#}"
    );
    assert_fields(&report, &json!({"failed": 0, "inconclusive": 1}));
    let groups = report["groups"].as_array().unwrap();
    let doubted = groups.iter().find(|group| group["status"] == "new").unwrap();
    assert_fields(doubted, &json!({"inconclusive": true, "transient": 1}));
    report
}

#[test]
#[ignore = "long"]
fn a_stored_failure_does_not_blame_the_fixed_system_for_its_speed() {
    let Some(fixture) = fixture() else { return };
    fixture.write("bug", "");
    configure(&fixture, "");
    // The run's own replay confirms the bug, so its schedule is stored with the speed.
    assert_fields(&fixture.report(NIGHT), &json!({"exit": 12, "failed": 1, "inconclusive": 0}));

    std::fs::remove_file(fixture.path("bug")).unwrap();
    configure(&fixture, NO_TRIAGE);
    let report = night_without_finding(&fixture);
    assert_eq!(report["profiles"]["stored failures"]["inconclusive"], 1, "{report:#}");
}
