//! The directories that other tools write: the watches of an etcd report, and the logs of a Jepsen test.

use serde_json::{Value, json};

use crate::support::example::Example;

fn lines(values: &[Value]) -> String {
    values.iter().map(|value| format!("{value}\n")).collect()
}

/// Returns a transaction that puts these keys. Without a revision, its outcome is unknown.
fn puts(call: u64, pairs: &[(&str, &str)], revision: Option<i64>) -> Value {
    let put = |(key, value): &(&str, &str)| json!({"Type": "put-operation", "Put": {"Key": key, "Value": {"Value": value}}});
    let input =
        json!({"Type": "txn", "Txn": {"OperationsOnSuccess": Value::from_iter(pairs.iter().map(put))}});
    let output = match revision {
        Some(revision) => json!({"Txn": {"Results": vec![json!({}); pairs.len()]}, "Revision": revision}),
        None => json!({"Error": "timeout"}),
    };
    json!({"ClientId": 0, "Input": input, "Call": call, "Output": output, "Return": call + 5})
}

fn event(revision: i64, key: &str, value: &str, is_create: bool) -> Value {
    json!({"Type": "put-operation", "Key": key, "Value": {"Value": value}, "Revision": revision, "IsCreate": is_create})
}

#[test]
fn each_broken_guarantee_of_an_etcd_watch_is_named() {
    let example = Example::empty();
    let requests = [
        puts(10, &[("p/a", "1"), ("p/b", "2")], Some(2)),
        puts(20, &[("q", "3")], Some(3)),
        puts(30, &[("p/a", "4")], Some(4)),
        puts(40, &[("p/b", "5")], None),
    ];
    example.write("report/client-1/operations.json", &lines(&requests));
    let mut replacing = event(4, "p/a", "4", false);
    replacing["PrevValue"] = json!({"Value": {"Value": "1"}, "ModRevision": 2});
    let correct = json!({
        "Request": {"Key": "p/", "Revision": 1, "WithPrefix": true},
        "Responses": [
            {"Events": [event(2, "p/a", "1", true), event(2, "p/b", "2", true)], "Time": 100},
            {"IsProgressNotify": true, "Revision": 3, "Time": 110},
            {"Events": [replacing], "Time": 120},
            {"Events": [event(5, "p/b", "5", false)], "Time": 130},
        ],
    });
    example.write("report/client-2/watch.json", &correct.to_string());
    assert!(example.run("check report").exits(0).stdout.contains("4 events"));
    example.run("check report --model watch").exits(0);

    let only = |event: Value| json!({"Events": [event], "Time": 130});
    let split = [event(2, "p/a", "1", true), event(2, "p/b", "2", true)].map(only);
    for (kind, pointer, value) in [
        ("skipped event", "/Responses/2/Events", json!([])),
        ("early progress notice", "/Responses/1/Revision", json!(4)),
        ("unordered events", "/Responses/3", only(event(4, "p/a", "4", false))),
        ("unordered events", "/Request/Revision", json!(3)),
        ("foreign event", "/Responses/1", only(event(3, "q", "3", true))),
        ("split revision", "/Responses", json!(split)),
        ("conflicting revision", "/Responses/2/Events/0/Value/Value", json!("9")),
        ("duplicate event", "/Responses/3/Events/0/Value/Value", json!("2")),
        ("phantom value", "/Responses/3/Events/0/Value/Value", json!("9")),
        ("phantom delete", "/Responses/3/Events/0/Type", json!("delete-operation")),
        ("future value", "/Responses/0/Time", json!(5)),
        ("nonmonotonic revision", "/Responses/1/Revision", json!(1)),
        ("wrong previous value", "/Responses/2/Events/0/PrevValue/Value/Value", json!("9")),
        ("wrong previous value", "/Responses/2/Events/0/IsCreate", json!(true)),
    ] {
        let mut broken = correct.clone();
        *broken.pointer_mut(pointer).unwrap() = value;
        example.write("report/client-2/watch.json", &broken.to_string());
        assert_eq!(example.json("check report", 10)["anomalies"][0]["kind"], kind, "{pointer}");
    }
    assert!(example.run("show report --failing").exits(0).stdout.contains("watch prefix"));
    example.run("convert report copy.edn").exits(0);
    example.run("check copy.edn").exits(10);

    example.write("report/client-2/watch.json", "{\"Request\": {}, \"Responses\": [");
    example.run("check report").exits(3).reports_error("watch.json");
}

/// Writes a Jepsen test whose history begins at 10:00:10. The clock of n2 is two hours behind.
fn jepsen_test(example: &Example, name: &str, is_valid: bool) {
    let file = |path: &str, text: &str| example.write(&format!("store/demo/{name}/{path}"), text);
    let outcome = if is_valid { ":ok" } else { ":fail, :error :no-leader" };
    let history = format!(
        "{{:process 0, :type :invoke, :f :push, :value 1, :time 1000000000}}\n\
         {{:process :nemesis, :type :info, :f :start-partition, :value nil, :time 2000000000}}\n\
         {{:process 0, :type {outcome}, :f :push, :value 1, :time 4000000000}}\n"
    );
    file("history.edn", &history);
    file("results.edn", &format!("{{:valid? {is_valid}}}"));
    let log = format!(
        "2024-01-06 10:00:00,000{{GMT}}\tINFO\t[jepsen test runner] jepsen.core: Command line:\n\
         lein run test --rate 5 --sync {is_valid}\n\
         2024-01-06 10:00:10,000{{GMT}}\tINFO\t[jepsen test runner] jepsen.core: Relative time begins now\n\
         2024-01-06 10:00:11,000{{GMT}}\tINFO\t[jepsen worker 0] jepsen.util: 0\t:invoke\t:push\t1\n\
         2024-01-06 10:00:30,000{{GMT}}\tINFO\t[jepsen test runner] jepsen.core: Run complete\n"
    );
    file("jepsen.log", &log);
    let last = if is_valid { "snapshot saved" } else { "panic: log truncated" };
    file("n1/db.log", &format!("2024/01/06 10:00:05 starting\n2024/01/06 10:00:13 {last}\n\tat main\n"));
    file("n2/db.log", "{\"ts\":\"2024-01-06T08:00:12.500Z\",\"msg\":\"lost the leader\"}\n");
    file("n2/data.bin", "\0\0");
}

#[test]
fn the_logs_of_a_jepsen_test_are_on_the_clock_of_its_history() {
    let example = Example::empty();
    jepsen_test(&example, "a", false);
    let timeline = |flags: &str| {
        let output = example.run(&format!("logs store/demo/a --json {flags}")).exits(0).stdout;
        let entry = |line: Value| json!([line["at_ns"].as_u64().unwrap() / 1_000_000, line["node"]]);
        Value::from_iter(output.lines().map(crate::json).map(entry))
    };
    let during = json!([[1000, null], [2000, null], [2500, "n2"], [3000, "n1"], [3000, "n1"], [4000, null]]);
    assert_eq!(timeline("--around 0 --window 1s"), during);
    assert_eq!(timeline("--node n1 --grep start"), json!([[0, "n1"], [2000, null]]));
    example.run("logs store/demo/a").exits(0).stderr_has("n2/db.log seems to be in another time zone");
    example.run("logs store/demo/a --node n3").exits(2).stderr_has("jepsen, n1, n2");
}

#[test]
fn two_jepsen_tests_are_compared() {
    let example = Example::empty();
    jepsen_test(&example, "a", true);
    jepsen_test(&example, "b", false);
    let comparison = example.json("compare store/demo/a store/demo/b", 0);
    assert_eq!([&comparison["outcomes"][0]["exit"], &comparison["outcomes"][1]["exit"]], [0, 10]);
    assert_eq!(comparison["settings"], json!({"sync": ["true", "false"]}));
    assert_eq!(comparison["faults"], json!({"partition": [1, 1]}));
    assert_eq!(comparison["errors"], json!({":no-leader": [0, 1]}));
    assert!(comparison["templates"][1][0]["template"].as_str().unwrap().contains("panic"), "{comparison}");
}
