//! The verdict of a whole run, in both directions: crashes, nodes that do not recover, and slow ones that do.

use serde_json::Value;
use test_support::{Need, require};

use crate::support::example::Example;

const WORKLOADS: &str = r#"workloads = ["mixed", "register", "cas", "append", "set", "log", "queue"]"#;
const REGISTER: &str = "workloads = ['register']";
const KILL_N2: &str = "set time 2s\n0.5 kill n2 for 0.2";

/// The example system, with these `keys` in place of its workloads. Its server runs the Python lines `code` before it
/// listens, which can use `name` and the number of earlier `starts`.
pub(super) fn system(keys: &str, code: &str, schedule: &str) -> Example {
    let example = Example::new();
    example.edit("system.toml", WORKLOADS, keys);
    example.edit("system.toml", "rate = 200", "rate = 60");
    let prelude = "import ctypes, sys, time\nname = os.getcwd().split('/')[-2]\n\
                   with open('../starts', 'a') as file: starts = file.tell(); file.write('x')\n";
    example.edit("server.py", "with Server(", &format!("{prelude}{code}\nwith Server("));
    example.write("schedule", &format!("set system system.toml\nset op-timeout 500ms\n{schedule}\n"));
    example
}

pub(super) fn can_run() -> bool {
    require(&[Need::KernelNetwork, Need::Program("python3")])
}

/// Runs the schedule, and asserts that it has one problem for each of these texts.
#[track_caller]
pub(super) fn assert_problems(example: &Example, code: i32, expected: &[&str]) -> Value {
    let summary = example.json("run --schedule schedule", code);
    let problems = summary["outcome"]["problems"].as_array().unwrap();
    assert_eq!(
        (&summary["outcome"]["exit"], problems.len()),
        (&code.into(), expected.len()),
        "{problems:#?}"
    );
    for (problem, text) in problems.iter().zip(expected) {
        assert!(problem["what"].as_str().unwrap().contains(text), "`{text}` is not in {problems:#?}");
    }
    summary
}

#[test]
#[ignore = "long"]
fn the_last_line_the_report_and_the_list_name_the_crash() {
    if !can_run() {
        return;
    }
    let code = "if name == 'n2' and starts == 1: os.abort()";
    let example = system(REGISTER, code, KILL_N2);
    for text in [example.run("run --schedule schedule").exits(12).stdout, example.run("show -v").stdout] {
        let last = text.lines().rfind(|line| !line.starts_with(' ')).unwrap();
        assert!(last.starts_with("cluster failure: n2 ") && last.contains("SIGABRT"), "{text}");
        assert!(text.contains("\n  history      valid: ") && !text.contains("\nvalid"), "{text}");
    }
    assert!(example.read("ordeal-runs/latest/report.html").contains(": cluster failure</title>"));
    assert!(example.run("list").exits(0).stdout.contains("cluster failure"));
}

#[test]
#[ignore = "long"]
fn a_failed_sync_excuses_an_abort_but_no_fatal_signal() {
    if !can_run() || !require(&[Need::SimulatedDisks]) {
        return;
    }
    let go = "print('[signal SIGBUS: bus error code=0x2 addr=0x7f pc=0x47]', flush=True); os._exit(2)";
    let cases: [(&str, &str, &[&str]); 4] = [
        ("os.abort()", "", &[]),
        ("ctypes.string_at(0)", "", &["SIGSEGV"]),
        ("ctypes.string_at(0)", "accepted_signals = ['SIGSEGV']", &[]),
        (go, "accepted_signals = ['SIGSEGV']", &["SIGBUS"]),
    ];
    for (reaction, keys, problems) in cases {
        let schedule = "set nodes 1\nset time 2s\n0.2 before sync 1 of n1: disk n1 fails 1 for 0.2";
        let example = system(&format!("{REGISTER}\n{keys}"), "", schedule);
        example.edit("server.py", "os._exit(1)", reaction);
        let summary = assert_problems(&example, if problems.is_empty() { 0 } else { 12 }, problems);
        assert_eq!(summary["faults"][0]["verified"], 1, "{reaction}");
    }
    let example = system(&format!("{REGISTER}\naccepted_signals = ['SIGTERM']"), "", "");
    example.run("run --system .").exits(3).reports_error("SIGSEGV");
}

/// Most of these cases wait for over half a minute, so they run side by side.
#[test]
#[ignore = "long"]
fn every_node_must_recover_and_gets_the_time_that_it_needs() {
    if !can_run() {
        return;
    }
    let quick = "workloads = ['register']\nstart_timeout = '20s'";
    let applied = format!(
        "{quick}\napplied.command = ['sh', '-c', 'cat {{{{ here }}}}/{{{{ name }}}} 2>&- || echo 9']"
    );
    let refuses = "def refuse(request): raise OSError()\nif name == 'n2' and starts";
    let (stops, never_serves) =
        (format!("{refuses}: node.execute = refuse"), format!("{refuses} >= 0: node.execute = refuse"));
    let lags = "if starts: open(f'{sys.path[0]}/n2', 'w').write('7')";
    let never_joins = "open(f'{sys.path[0]}/n2', 'w').write('0')";
    // The second episode would cure the node.
    let episodes = "set faults kill\nset time 1s\n0 episode restart-all for 1\n0 episode restart-all for 1";
    let cured = format!("{refuses} == 2: node.execute = refuse");
    let patient = format!("{quick}\nrecovery_timeout = '2m'");
    let cases: [(&str, &str, &str, &[&str]); 8] = [
        (quick, "if starts: time.sleep(999)", KILL_N2, &["it has opened no port"]),
        (quick, &cured, &episodes.replace("for 1", "for 60"), &["it answers no reads"]),
        ("workloads = ['set']\nstart_timeout = '20s'", &stops, KILL_N2, &["it answers no clients"]),
        (&applied, lags, KILL_N2, &["it does not catch up (index 7 of 9)"]),
        (&applied, never_joins, KILL_N2, &["it does not catch up (index 0 of 9)"]),
        (quick, &never_serves, KILL_N2, &[]),
        (&patient, "if starts: time.sleep(42)", KILL_N2, &[]),
        (REGISTER, "if starts: time.sleep(42)", "set time 2s\n1 kill n1 for 0.2", &[]),
    ];
    // Eight clusters start at once.
    test_support::cluster_slots(3);
    std::thread::scope(|scope| {
        for (keys, code, schedule, problems) in cases {
            let exit = if problems.is_empty() { 0 } else { 12 };
            scope.spawn(move || assert_problems(&system(keys, code, schedule), exit, problems));
        }
    });
}

/// n2 is stuck after its restart. Before the fault a few of its requests fail slowly, which must not exempt it.
#[test]
#[ignore = "long"]
fn a_bad_start_does_not_exempt_a_node_from_recovery() {
    if !can_run() {
        return;
    }
    let check = |workload: &str, fails: &str, problem: &str| {
        let code = format!(
            "import itertools\ncount, execute = itertools.count(), node.execute\n\
             def handle(request):\n    if starts or {fails}: raise OSError()\n    return execute(request)\n\
             if name == 'n2': node.execute = handle"
        );
        let example = system(&format!("workloads = ['{workload}']\nstart_timeout = '20s'"), &code, KILL_N2);
        let unknown = "return {\"type\": \"unknown\"";
        example.edit("client.py", unknown, &format!("__import__('time').sleep(1.3); {unknown}"));
        assert_problems(&example, 12, &[problem]);
    };
    std::thread::scope(|scope| {
        scope
            .spawn(|| check("register", "request['f'] == 'read' and next(count) < 4", "it answers no reads"));
        scope.spawn(|| check("set", "next(count) < 4", "it answers no clients"));
    });
}

#[test]
#[ignore = "long"]
fn a_run_is_unknown_if_a_node_answers_too_few_clients_to_check_its_recovery() {
    if !can_run() {
        return;
    }
    let code = "execute = node.execute\n\
                if name == 'n2' and not starts: node.execute = lambda it: time.sleep(7) or execute(it)";
    let example = system("workloads = ['set']", code, &format!("set clients 3\n{KILL_N2}"));
    example.edit("schedule", "op-timeout 500ms", "op-timeout 20s");
    let summary = example.json("run --schedule schedule", 11);
    assert_eq!(super::checks::checks_with(&summary, "not-evaluated"), ["recovery"], "{summary}");
}

#[test]
#[ignore = "long"]
fn a_node_that_refuses_to_restart_hides_neither_a_crash_nor_lost_data() {
    if !can_run() {
        return;
    }
    let code = "if name == 'n2' and starts: sys.exit('error: the lock file exists')\n\
                if name == 'n3' and starts == 1: sys.exit('error: no index')\n\
                if name == 'n1' and starts: node.data.clear()";
    let schedule = "set time 4s\n0.5 kill n2 for 0.1\n1.5 kill n3 for 0.1\n3 kill n1 for 0.1";
    let example = system("workloads = ['append']", code, schedule);
    let summary = assert_problems(&example, 10, &["", "the lock file exists", "no index"]);
    assert_eq!(summary["faults"][0]["verified"], 3);
    assert_eq!(summary["coverage"]["lost_nodes"], serde_json::json!(["n2"]));
    // The final reads do not wait for the node that is down, so they end with an answer.
    let history = example.read("ordeal-runs/latest/history.jsonl");
    let last = history.lines().rfind(|line| line.starts_with(r#"{"return""#)).unwrap();
    assert!(last.contains(r#""ok":"#), "{last}");
}

#[test]
fn a_plan_has_no_fault_that_the_file_forbids() {
    if !can_run() || !require(&[Need::PacketFaults]) {
        return;
    }
    for is_tolerated in [true, false] {
        let example = system(&format!("{REGISTER}\ntolerates_corrupt_packets = {is_tolerated}"), "", "");
        let plan = example.run("run --system . --strategy uniform --faults packets --time 2m --dry-run");
        assert_eq!(plan.exits(0).stdout.contains("corrupt="), is_tolerated);
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn time_auto_gives_each_episode_a_turn_and_a_short_run_suggests_it() {
        if !can_run() {
            return;
        }
        let example = system(REGISTER, "", "");
        let run = "run --system . --faults partition,pause --failover 100ms --seed 1";
        assert!(example.run(&format!("{run} --time 1s")).exits(0).stdout.contains("--time auto"));
        example.edit("system.toml", "[defaults]", "[defaults]\ntime = 'auto'");
        let plan = example.run(&format!("{run} --dry-run")).exits(0).stdout;
        assert_eq!(plan, example.run(&format!("{run} --time auto --dry-run")).stdout);
        assert!(plan.contains("set time auto\n") && !plan.contains("leader"), "{plan}");
        example.write("plan", &plan);
        let summary = example.json("run --schedule plan", 0);
        let planned = plan.lines().filter_map(|line| line.strip_prefix("episode ")?.split(' ').next());
        let coverage = &summary["coverage"];
        let ran = coverage["episodes"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap());
        assert_eq!(Vec::from_iter(ran), Vec::from_iter(planned));
        assert!(summary["settings"]["time_ms"].as_u64() <= summary["clients_ms"].as_u64(), "{summary}");
        assert!(coverage["failovers"] == 0 && coverage["write_outage_ms"].is_u64(), "{coverage}");
        assert!(!example.read("ordeal-runs/latest/schedule").contains("set time auto"));
        for flags in ["--time 5s", "--strategy uniform"] {
            assert!(
                !example.run(&format!("{run} {flags} --dry-run")).exits(0).stdout.contains("set time auto")
            );
        }
        example.run(&format!("{run} --strategy uniform --time auto")).exits(2).reports_error("--time auto");
    }
}
