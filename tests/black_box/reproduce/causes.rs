//! From a violation to its cause: stamped logs, the diagnosis, the report's log pane, replays and exports.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::pages::report::{Browser, attribute};
use crate::support::example::{Example, patient_episodes};
use crate::{ORDEAL, execute, json, ordeal};

const SECRET: &str = "s3cr3t-of-the-tester";

/// Makes the example's server log markup, control characters, invalid UTF-8 and private text, and write a log file.
const VERBOSE_SERVER: &str = r#"import sys, helper
sys.stdout.buffer.write(b"</script><img src=x id=injected> \x1b[2J\x07\xff ``` \xe2\x80\xae\n")
print("key", os.environ.get("MY_API_KEY"), "in", os.getcwd(), "of /home/someone/bin")
if os.path.exists("log"):
    with open("server-1.out", "a") as file:
        print("<b>discarding</b> the torn tail", file=file)
args = parser.parse_args()"#;

fn example(start: &str) -> Option<Example> {
    let example = Example::with_simulated_disk("python3 --version")?;
    example.run("system init .").exits(0);
    example.edit("server.py", "args = parser.parse_args()", start);
    Some(example)
}

fn unpack(archive: &str) -> tempfile::TempDir {
    Example::unpacked(archive).0
}

fn roles(diagnosis: &Value) -> Vec<&str> {
    diagnosis["observations"].as_array().unwrap().iter().map(|it| it["role"].as_str().unwrap()).collect()
}

fn is_plain(text: &str) -> bool {
    !text.contains(|it: char| (it.is_control() && it != '\n') || it == '\u{202e}')
}

/// Clicks the entry of the diagnosis that contains `text`, and returns the page with the chosen line as an attribute.
fn click(browser: &Browser, page: &Path, text: &str) -> String {
    let script = format!(
        "const link = [...document.querySelectorAll('#diagnosis a')].find((it) => it.textContent.includes({text:?}));
        const isInView = (it) => it.getBoundingClientRect().top >= 0 && it.getBoundingClientRect().bottom <= innerHeight;
        const wasInView = isInView(link);
        link.click();
        const row = document.querySelector('#log-rows .chosen');
        Object.assign(document.body.dataset, {{ seen: wasInView && isInView(row), chosen: row.textContent }});
        document.body.dataset.injected = document.getElementById('injected') !== null;"
    );
    let copy = page.with_file_name("clicked.html");
    fs::write(&copy, format!("{}<script>{script}</script>", fs::read_to_string(page).unwrap())).unwrap();
    let dom = browser.dom(&copy, "");
    assert_eq!(
        ["ready", "seen", "injected"].map(|name| attribute::<String>(&dom, name)),
        ["yes", "true", "false"]
    );
    fs::remove_file(copy).unwrap();
    dom
}

#[test]
fn the_write_that_zookeeper_lost_is_traced_without_stamps() {
    let dir = unpack("tests/cases/zookeeper-lost-write.tar.xz");
    let run_here = |args: &[&str]| execute(ordeal(args).current_dir(&dir));
    let text = run_here(&["check", "run"]).exits(10).stdout;
    assert!(text.lines().last().unwrap().contains("is absent from the final read"), "{text}");
    let diagnosis = &json(&run_here(&["check", "run", "--json"]).exits(10).stdout)["diagnosis"];
    assert_eq!(diagnosis["effect"], "lost");
    assert_eq!(roles(diagnosis), ["written", "last seen", "first missed", "final read"]);

    let logs = run_here(&["logs", "run", "--node", "3", "--grep", "Truncating l.g"])
        .exits(0)
        .stderr_has("without times");
    assert!(logs.stdout.starts_with("?  n3  ") && logs.stdout.lines().count() == 1, "{}", logs.stdout);
    let around = run_here(&["logs", "run", "--around", "#6501"]).exits(0).stdout;
    assert!(around.contains("35.984 s  --  #6501 invoked") && around.contains("leader: n2"), "{around}");
    run_here(&["logs", "run", "--around", "99999"]).exits(2).reports_error("no operation");
    run_here(&["logs", "run", "--node", "n4"]).exits(2).reports_error("n4");
    run_here(&["logs", "run", "--grep", "("]).exits(2);
    run_here(&["logs", "missing"]).exits(3).reports_error("missing");

    run_here(&["report", "run"]).exits(0);
    let Some(browser) = Browser::new() else { return };
    let dom = click(&browser, &dir.path().join("run/report.html"), "Truncating log");
    assert!(attribute::<String>(&dom, "chosen").ends_with("leader 0x500000034"));
    assert_eq!(attribute::<u32>(&dom, "nodes"), 3);
}

#[test]
fn a_lost_element_leads_to_the_fault_before_its_first_miss_and_to_the_line_that_names_its_set() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.write("server.py", include_str!("../../cases/volatile.py"));
    example.write(
        "system.toml",
        r#"name = "volatile"
        workloads = ["set"]
        ports = { client = 4000 }
        client = { builtin = "json" }
        process = [{ command = ["python3", "-u", "{{ here }}/server.py", "{{ ip }}"] }]
        fails_over = false"#,
    );
    let faults = "1 on answer 20: kill n1 for 0.1\n3 on answer 20: pause n1 for 0.2";
    example.write("faults", &format!("set strategy aimed\nset time 4s\n{faults}\n"));
    let text = example
        .run("run --system system.toml --nodes 1 --schedule faults --keys 2 --rate 40")
        .exits(10)
        .stdout;
    let summary = example.json("show", 0);
    let (headline, diagnosis) = (summary["sentence"].as_str().unwrap(), &summary["diagnosis"]);
    assert_eq!(roles(diagnosis).last(), Some(&"final read"), "{diagnosis:#}");

    // On a busy machine, no read may come between the two faults. Both are then suspects.
    let mut observations = diagnosis["observations"].as_array().unwrap().iter();
    let missed_ns = observations.find(|it| it["role"] == "first missed").unwrap()["at_ns"].as_u64().unwrap();
    let events = Vec::from_iter(example.read("ordeal-runs/latest/events.jsonl").lines().map(json));
    let began = events.iter().filter(|event| event["event"] == "fault_began");
    let starts_ns = began.map(|event| event["evidence"][0]["asked_ns"].as_u64().unwrap());
    let suspects_ns = Vec::from_iter(starts_ns.filter(|start_ns| *start_ns <= missed_ns));
    assert_eq!(diagnosis["suspects_ns"], serde_json::json!(suspects_ns), "{diagnosis:#}");
    assert_eq!([headline.contains("kill n1"), headline.contains("pause n1")], [true, suspects_ns.len() == 2]);
    assert_eq!(example.json("check latest", 10)["diagnosis"], *diagnosis);

    let best = &diagnosis["rare_lines"][0];
    let line = format!("no snapshot holds {}", best["mentions"].as_str().unwrap());
    assert!(best["text"].as_str().unwrap().ends_with(&line) && best["first_after"].is_string(), "{best}");
    for output in [text, example.run("show -v").exits(0).stdout] {
        assert_eq!(output.matches(&line).count(), 1, "{output}");
    }
}

#[test]
#[ignore = "long"]
fn a_lost_write_leads_to_its_log_line_and_to_an_export_that_reproduces() {
    let Some(example) = example(VERBOSE_SERVER) else { return };
    example.edit("system.toml", "fails_over", "log_files = [\"server-*.out\"]\nfails_over");
    example.edit("system.toml", "[ready]", "env = { DB_PASSWORD = \"hunter-two\" }\n[ready]");
    example.write("helper.py", "");
    example.write("notes.txt", "not for the export");
    let settings = "set system system.toml\nset set fsync=off\nset workload append\nset nodes 1\nset time 4s";
    example.write("faults", &format!("{settings}\n1.5 on answer 50: power n1 for 0.2\n"));
    let run = |line: &str| execute(example.command(line).env("MY_API_KEY", SECRET));
    let summary = json(&run("run --schedule faults --json").exits(10).stdout);
    let diagnosis = &summary["diagnosis"];
    assert_eq!(
        (&diagnosis["effect"], &diagnosis["kinds"][0]),
        (&"lost".into(), &"lost write".into()),
        "{diagnosis}"
    );
    assert!(summary["sentence"].as_str().unwrap().contains("power failure of n1"), "{}", summary["sentence"]);
    assert!(diagnosis["incidents"].to_string().contains("fault: power failure of n1"), "{diagnosis}");

    let logs = run("logs").exits(0).stdout;
    let times =
        Vec::from_iter(logs.lines().map(|line| line.split(" s  ").next().unwrap().parse::<f64>().unwrap()));
    let positions = ["  n1  listening", "  --  fault: power", "  n1  <b>discarding"]
        .map(|text| logs.find(text).expect(text));
    assert!(times.is_sorted() && positions.is_sorted() && is_plain(&logs), "{logs}");
    assert!(fs::read(example.path("ordeal-runs/latest/nodes/n1/log")).unwrap().contains(&0xff));
    assert!(is_plain(&run("show").exits(0).stdout));
    if let Some(browser) = Browser::new() {
        let dom = click(&browser, &example.path("ordeal-runs/latest/report.html"), "<b>discarding</b>");
        assert!(
            attribute::<String>(&dom, "chosen").contains("discarding")
                && attribute::<f64>(&dom, "cursor") > 1e9
        );
    }

    let replayed = example.json("replay --times 1", 10);
    assert_eq!((&replayed["kind"], &replayed["same"]), (&"lost write".into(), &1.into()), "{replayed}");
    let other_dir = tempfile::tempdir().unwrap();
    let out = other_dir.path().join("bug");
    let export = format!("export -o {}", out.display());
    run(&export).exits(0).stderr_has("DB_PASSWORD");
    run(&export).exits(2).reports_error("already exists");
    let report = fs::read_to_string(out.join("README.md")).unwrap();
    assert!(
        report.contains("in 1 of 1") && report.contains("fsync = \"off\"") && is_plain(&report),
        "{report}"
    );
    assert!(report.lines().all(|line| line.starts_with("    ") || !line.contains('<')), "{report}");
    for private in
        [SECRET, "hunter-two", "/home/someone", example.root().to_str().unwrap(), "not for the export"]
    {
        execute(Command::new("grep").args(["-rlF", private]).arg(&out)).exits(1);
    }

    // The same exit code with another kind of anomaly is not a reproduction.
    let result = example.read("ordeal-runs/latest/verdict.json");
    let signature = json(&result)["problems"][0]["signature"].as_str().expect("a signature").to_owned();
    assert!(signature.ends_with(", lost for good"), "{result}");
    example.write("ordeal-runs/latest/verdict.json", &result.replace(&signature, "violation: phantom"));
    let replayed = example.json("replay --times 1", 10);
    assert_eq!((&replayed["same"], &replayed["replays"]), (&0.into(), &1.into()), "{replayed}");

    example.write("night.toml", "canary = []\n[[profile]]\nname = 'power'\nargs = ['--schedule=faults']\n");
    let night =
        example.json("nightly --config night.toml --store night --budget 10m --jobs 1 --fail-fast", 10);
    assert!(night["groups"][0]["signature"].as_str().unwrap().ends_with(", lost for good"), "{night:#}");

    drop(example);
    let replayed_again =
        execute(ordeal(["run", "--json", "--schedule", "bug/schedule"]).current_dir(&other_dir)).exits(10);
    assert_eq!(json(&replayed_again.stdout)["diagnosis"]["effect"], "lost");
}

#[test]
#[ignore = "long"]
fn every_place_describes_the_shrunk_run_and_names_what_its_power_loss_undid() {
    let Some(example) = example("args = parser.parse_args()") else { return };
    let settings = "set system system.toml\nset set fsync=off\nset workload append\nset nodes 1\nset time 2s";
    example.write("faults", &format!("{settings}\n0.5 on answer 20: power n1 for 0.2\n"));
    let brief = example.run("run --schedule faults --vary none").exits(10).stdout;
    assert!(brief.contains("not synced   n1 lost the "), "{brief}");
    // The first replay runs whatever the budget.
    example.run("shrink latest --budget 1ms --jobs 1").exits(0);

    // The shrunk run moves with the original.
    let root = example.root();
    fs::rename(root.join("ordeal-runs/latest").canonicalize().unwrap(), root.join("moved")).unwrap();
    let original = example.json("show moved", 0);
    let shrunk = &original["shrunk_run"];
    assert_ne!(original["run"], shrunk["run"]);
    let written = |run: &Value| run["diagnosis"]["observations"][0]["text"].as_str().unwrap().to_owned();
    let change = shrunk["diagnosis"]["unsynced"][0]["changes"][0].as_str().unwrap();
    assert!(change.ends_with(" of log"), "{change}");

    let shown = example.run("show moved -v").exits(0).stdout;
    for part in ["shrunk from 1 fault to 1", "moved/shrunk-run", &written(shrunk), change] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    let shown = example.run("show moved --original").exits(0).stdout;
    assert!(shown.contains(&written(&original)) && !shown.contains("shrunk"), "{shown}");
    example.run("show moved --failing").exits(0).stderr_has("shrunk run");

    assert!(example.run("report moved").exits(0).stdout.ends_with("moved/shrunk-run/report.html\n"));
    example.run("report moved --original --again").exits(0);
    assert_eq!(example.read("moved/report.html").matches("href=\"shrunk-run/report.html\"").count(), 1);

    example.run("export moved -o bug").exits(0);
    assert_eq!(
        example.read("bug/history.jsonl").lines().last(),
        example.read("moved/shrunk-run/history.jsonl").lines().last()
    );
    for file in ["moved/shrunk-run/report.html", "bug/report.html", "bug/README.md"] {
        let text = example.read(file);
        assert!(text.contains("This is the shrunk run") && text.contains(change), "{file}");
    }
}

#[test]
fn power_losses_alone_are_not_reported_as_disk_faults() {
    let Some(example) = Example::with_simulated_disk("true") else { return };
    let settings = "set faults power\nset audit true\nset nodes 3\nset time 1s";
    example.write("episodes", &patient_episodes(settings, &["power-after-ack", "restart-all"]));
    let summary = example.json("run --schedule episodes --seed 1", 0);
    assert!(summary["coverage"]["episodes"].to_string().contains("sync stall of"), "{}", summary["coverage"]);
    assert_eq!(Vec::from_iter(summary["faults"].as_array().unwrap().iter().map(|it| &it["kind"])), ["power"]);
}

#[test]
fn a_run_with_version_1_of_log_times_diagnosis_and_reproduction_opens() {
    let dir = unpack("tests/releases/diagnosis-1/run.tar.xz");
    let run_here = |args: &[&str]| execute(ordeal(args).current_dir(&dir)).exits(0).stdout;
    assert!(run_here(&["logs", "run", "--grep", "listening"]).starts_with("0."));
    assert_eq!(json(&run_here(&["show", "run", "--json"]))["diagnosis"]["effect"], "lost");
    run_here(&["export", "run", "-o", "bug"]);
    assert!(fs::read_to_string(dir.path().join("bug/README.md")).unwrap().contains("in 2 of 2"));
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_node_that_prints_a_gigabyte_costs_little_memory_and_disk() {
        test_support::cluster_slots(2);
        let flood = "import sys\nfor _ in range(1 << 16): sys.stdout.buffer.write(b'<\\x1b\\xff' + b'x' * 16380 + b'\\n')";
        let Some(example) = example(&format!("{flood}\nargs = parser.parse_args()")) else { return };
        example.edit(
            "system.toml",
            "log = \"^listening\"",
            "send = \"{\\\"f\\\": \\\"role\\\"}\\n\"\nexpect = \"primary\"",
        );
        example.edit("system.toml", "name = \"example\"", "name = \"example\"\nstart_timeout = \"10m\"");
        let measure = "import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True, stdout=subprocess.DEVNULL)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)";
        for line in ["run --system system.toml --nodes 1 --faults none --time 1s", "logs", "report --again"] {
            let mut command = Command::new("python3");
            command
                .args(["-c", measure, ORDEAL])
                .args(line.split(' '))
                .current_dir(example.root())
                .env_remove("ORDEAL_STORE");
            let peak_kib: u64 = execute(&mut command).exits(0).stdout.trim().parse().unwrap();
            assert!(peak_kib < 200 << 10, "{line}: {peak_kib} KiB");
        }
        let logs = example.run("logs").exits(0).stdout;
        assert!(
            logs.len() < 20 << 20 && logs.contains("MiB of the log of n1 were not kept") && is_plain(&logs)
        );
        assert!(example.read("ordeal-runs/latest/report.html").len() < 2 << 20);
    }
}
