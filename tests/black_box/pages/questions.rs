//! The questions that `ordeal show` answers about a failure, and that its numbers are those of the checker and the page.

use serde_json::{Value, json};

use super::explorer::{compare_counts, listed, url};
use super::screen::RELEASE;
use crate::json;
use crate::support::example::Example;
use crate::support::tab::Tab;

/// It has five partitions, and the built-in store serves stale reads in it.
const RUN: &str = "runs/stale";

fn rows(example: &Example, flags: &str) -> Vec<Value> {
    example.run(&format!("show {RUN} --json {flags}")).exits(0).stdout.lines().map(json).collect()
}

fn total(rows: &[Value], outcome: &str) -> usize {
    rows.iter().map(|row| usize::try_from(row[outcome].as_u64().unwrap()).unwrap()).sum()
}

#[test]
fn one_command_says_which_nodes_served_during_one_partition() {
    let example = Example::unpacked(RELEASE);
    let second = rows(&example, "--where fault:partition#2");
    let is_second = |row: &Value| row["faults"].as_array().unwrap().contains(&json!("cut n1 n2 | n3"));
    assert_eq!(second, Vec::from_iter(rows(&example, "--where id:0..").into_iter().filter(is_second)));
    let counts = rows(&example, "--where fault:partition#2 --by node");
    for count in &counts {
        let served = second.iter().filter(|row| row["node"] == count["node"] && row["outcome"] == "ok");
        assert_eq!(count["ok"], served.count(), "{count}");
    }
    assert_eq!(
        ["ok", "failed", "unknown"].iter().map(|name| total(&counts, name)).sum::<usize>(),
        second.len()
    );
    example.run(&format!("show {RUN} -v")).exits(0).stdout_has("undone 3.994 s) [partition#2]");
    example
        .run(&format!("show {RUN} --where fault:partition#6"))
        .exits(0)
        .stderr_has("partition#4, partition#5");
    example
        .run(&format!("show {RUN} --by colour"))
        .exits(2)
        .stderr_has("node, function, outcome, error, fault");
}

#[test]
fn one_command_says_which_errors_each_fault_had() {
    let example = Example::unpacked(RELEASE);
    let counts = rows(&example, "--where -outcome:ok --by fault,error");
    let of_first = Vec::from_iter(counts.iter().filter(|count| count["fault"] == "partition#1").cloned());
    assert!(of_first.len() > 1 && of_first[0]["fault_name"] == "cut n1 | n2 n3", "{counts:#?}");
    assert_eq!(
        total(&of_first, "failed"),
        rows(&example, "--where fault:partition#1").iter().filter(|row| row["outcome"] == "fail").count()
    );
    assert!(counts.last().unwrap()["fault"].is_null(), "the errors without a fault come last");
    example.run(&format!("show {RUN} --by fault,error --limit 2")).exits(0).stdout_has("more: --limit");
}

#[test]
fn one_command_lists_the_reads_that_the_checker_counts_as_stale() {
    let example = Example::unpacked(RELEASE);
    let checked = example.json(&format!("check {RUN}"), 10);
    let stale = rows(&example, "--where anomaly:stale");
    assert!(stale.len() >= 15 && stale.iter().all(|row| row["function"] == "read"), "{stale:#?}");
    assert_eq!(checked["promises"]["staleness"]["stale"], stale.len());
    assert_eq!(checked["diagnosis"]["counts"]["stale read"], stale.len());
    assert_eq!(rows(&example, "--where anomaly:non-monotonic").len(), 3);
    example
        .run(&format!("show {RUN} --where anomaly:lost"))
        .exits(0)
        .stderr_has("non-monotonic read, stale read");

    let Some(mut tab) = Tab::new() else { return };
    example.run(&format!("report {RUN} --again")).exits(0);
    tab.open(&url(&example.path(RUN).join("report.html")));
    tab.fill("#filter", "anomaly:stale");
    assert_eq!(listed(&mut tab), stale.iter().map(|row| row["operation"].as_u64().unwrap()).collect());
    compare_counts(&mut tab, &|| example.command(&format!("show {RUN}")), "anomaly:any");
}

#[test]
fn the_anomalies_of_other_models_and_those_that_a_promise_permits_can_be_listed() {
    let example = Example::empty();
    let operation = |f: &str, call: &str, result: &str| {
        format!(
            "{{:process 0, :type :invoke, :f :{f}, :value {call}}}\n{{:process 0, :type :ok, :f :{f}, :value {result}}}\n"
        )
    };
    let reads = ["#{1}", "#{}", "#{}", "#{1}"].map(|set| operation("read", "nil", set));
    example.write("set.edn", &(operation("add", "1", "1") + &reads.concat()));
    for promise in ["linearizable", "convergent"] {
        let shown = example
            .run(&format!("show set.edn -m set-full -c {promise} --json --where anomaly:stale"))
            .exits(0);
        let ids = Vec::from_iter(shown.stdout.lines().map(|line| json(line)["operation"].clone()));
        assert_eq!(ids, [2, 3], "{promise}");
    }
}

#[test]
fn a_failure_fits_one_screen_and_begins_with_its_cause() {
    for (archive, run, verdict) in [
        (RELEASE, RUN, "not linearizable"),
        ("tests/cases/zookeeper-lost-write.tar.xz", "run", "not linearizable"),
        ("tests/releases/problems-1/run.tar.xz", "run", "cluster failure"),
    ] {
        let example = Example::unpacked(archive);
        let text = example.run(&format!("show {run}")).exits(0).stdout;
        let lines = Vec::from_iter(text.lines());
        assert!(lines.len() <= 37 && lines[1].starts_with(verdict), "{text}");
        assert!(lines.iter().all(|line| line.chars().count() <= 100 || line.contains(run)), "{text}");
        assert!(lines[lines.len() - 1].starts_with(verdict) && !text.contains("longest gap"), "{text}");
        assert!(!text.contains("availability"), "{text}");
        example.run(&format!("show {run} -v")).exits(0).stdout_has("  longest gap ");
    }
}

/// The example system has no groups, no shards and no read level.
#[test]
fn the_result_of_another_system_has_no_term_of_the_store_and_one_source_for_each_number() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.write("faults", "0.3 on answer 20: pause n1 for 0.3\n");
    let result = example.json("run --system system.toml --workload register --time 1s --schedule faults", 0);
    let shown = example.run("show -v").exits(0).stdout;
    assert!(shown.contains("worst of 1 pause"), "{shown}");
    let page = example.read("ordeal-runs/latest/report.html");
    let prose = page.split("</style>").nth(1).unwrap().split("<script").next().unwrap();
    for text in [&shown, &example.read("ordeal-runs/latest/schedule"), prose] {
        let words = Vec::from_iter(text.split(|letter: char| !letter.is_alphanumeric() && letter != '-'));
        for term in ["g1", "s0", "groups", "shard", "shards", "read-level"] {
            assert!(!words.contains(&term), "{term} in {text}");
        }
    }

    let successes = example.json("show --where outcome:ok --by outcome", 0);
    assert_eq!(successes["ok"], result["operations"]["completed"]);
    let median_us = (1_000.0 * result["latency_ms"]["p50"].as_f64().unwrap()).round();
    assert_eq!(
        (successes["latency"]["p50_ns"].as_f64().unwrap() / 1_000.0).floor().to_string(),
        median_us.to_string()
    );
    let during = example.run("show --json --where fault:any --by outcome").exits(0).stdout;
    let during =
        during.lines().map(json).find(|row| row["outcome"] == "ok").map_or(json!(0), |row| row["ok"].clone());
    assert_eq!(during, result["coverage"]["operations_during_faults"]);
    for outage in ["read_outage_ms", "write_outage_ms"] {
        assert!(result["coverage"][outage].as_u64() >= result["gap_longest_ms"].as_u64(), "{result:#}");
    }

    // Another build, and another system file.
    example.write("server.py", &(example.read("server.py") + "# a change\n"));
    example.write("system.toml", &format!("recovery_timeout = '77s'\n{}", example.read("system.toml")));
    example
        .run("run --system system.toml --workload register --time 1s --faults none --store after")
        .exits(0);
    let compared = example.json("compare latest after/latest", 0);
    assert!(
        compared["builds"][0].is_string() && compared["builds"][0] != compared["builds"][1],
        "{compared}"
    );
    assert_eq!(compared["settings"]["system.toml: recovery_timeout"], json!([null, "77s"]));
    example.run("compare latest after/latest").exits(0).stdout_has("Build of the system: changed");
    example.run("compare latest latest").exits(0).stdout_has("Build of the system: unchanged");
}
