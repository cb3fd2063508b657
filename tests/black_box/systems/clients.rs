//! Clients report only what a server said: replies that are cut short, oversized or in another form, and final reads
//! that are redirected or never sent.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener};
use std::process::{Command, Stdio};

use test_support::{Need, require};

use crate::support::example::Example;
use crate::{ChildGuard, json};

#[test]
fn no_example_client_takes_a_truncated_reply_for_a_whole_one() {
    if !require(&[Need::Program("python3")]) {
        return;
    }
    let http = "HTTP/1.1 200 OK\r\nServer: test\r\nContent-Length: 3\r\n\r\n123";
    for (script, args, reply) in [
        ("examples/redis-cluster/cluster_client.py", "127.0.0.1 PORT 30000", "$3\r\n123\r\n"),
        ("examples/http/http_client.py", "127.0.0.1:PORT 30000 linearizable", http),
        ("benches/systems/seaweedfs/seaweed_client.py", "serve 127.0.0.1 1 30000 true", http),
        ("examples/tickets/ticket_client.py", "127.0.0.1 PORT", "123\n"),
        ("harness/system/src/file/example/client.py", "127.0.0.1 PORT 30000", "123\n"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port().to_string();
        let source = std::fs::read_to_string(format!("{}/{script}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let mut command = Command::new("python3");
        command.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/python"));
        // SeaweedFS's client has a fixed port.
        command.args(["-c", &source.replace("8080", &port)]).args(args.replace("PORT", &port).split(' '));
        let mut client = ChildGuard(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let mut results = BufReader::new(client.0.stdout.take().unwrap()).lines();
        // Not joined, so that a client that never connects fails the test instead of blocking it.
        std::thread::spawn(move || {
            for length in 0..=reply.len() {
                let (mut stream, _) = listener.accept().unwrap();
                assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
                stream.write_all(&reply.as_bytes()[..length]).unwrap();
                let _closed = stream.shutdown(Shutdown::Write);
            }
        });
        for length in 0..=reply.len() {
            writeln!(client.0.stdin.as_ref().unwrap(), r#"{{"id": 1, "f": "read", "key": "k"}}"#).unwrap();
            let result = json(&results.next().expect(script).unwrap());
            // `HttpClient` knows that a read has had no effect.
            let incomplete = if source.contains("HttpClient") { "fail" } else { "unknown" };
            let expected = if length == reply.len() { "ok" } else { incomplete };
            assert_eq!(result["type"], expected, "{script} on {:?}: {result}", &reply[..length]);
        }
    }
}

#[test]
fn a_final_read_through_sentinel_counts_for_the_node_that_was_asked() {
    let Some(example) = Example::needing("redis") else { return };
    example
        .run("run --system redis --set down_after_ms=5000 --workload set --faults none --time 1s")
        .exits(0);
    let history = example.read("ordeal-runs/latest/history.jsonl");
    let nodes = |is_final: bool| {
        let answers =
            history.lines().map(json).filter(|it| it["type"] == "ok" && (it["final?"] == true) == is_final);
        BTreeSet::from_iter(answers.map(|it| it["node"].to_string())).len()
    };
    assert_eq!((nodes(false), nodes(true)), (1, 3));
}

/// A server that keeps its data only as text. `tamper` may change a reply.
const TEXT_SERVER: &str = r#"
data = {}
def answer(workload, f, key, value):
    if f == "txn":
        for step in value:
            if step[0] == "w":
                data[step[1]] = str(step[2])
            else:
                step[2] = data.get(step[1])
        return value
    if workload is None:
        return data.get(key) if f == "read" else data.update({key: value})
    items = data.setdefault((workload, key), [])
    if f in ("add", "append", "enqueue"):
        items.append(str(value))
        return len(items) - 1
    if f in ("remove", "ack"):
        return items.remove(str(value))
    if f == "dequeue":
        return items[0] if items else None
    return list(enumerate(items))[value:] if workload == "log" else items
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for op in map(json.loads, self.rfile):
            with lock:
                try:
                    value = answer(op.get("workload"), op["f"], op.get("key"), op.get("value"))
                    reply = {"id": op["id"], "type": "ok", "value": value}
                except ValueError:
                    reply = {"id": op["id"], "type": "fail", "error": "absent"}
                tamper(op, reply)
                line = json.dumps(reply)
            self.wfile.write(line.encode() + b"\n")
lock = threading.Lock()
socketserver.ThreadingTCPServer.request_queue_size = 64
socketserver.ThreadingTCPServer((sys.argv[1], 4000), Handler).serve_forever()
"#;

/// Returns a system of one such server, with these Python definitions.
fn text_system(definitions: &str) -> Option<Example> {
    let example = Example::needing("system.toml")?;
    example.write(
        "server.py",
        &format!("import json, socketserver, sys, threading\n{definitions}{TEXT_SERVER}"),
    );
    let system = r#"
name = "text"
workloads = ["register", "set", "listing", "log", "queue", "rw-register"]
ports = { client = 4000 }
client = { builtin = "json" }
process = [{ command = ["python3", "{{ here }}/server.py", "{{ ip }}"] }]
defaults = { nodes = 1, clients = 3, rate = 200, op-timeout = "30s" }
"#;
    example.write("system.toml", system);
    Some(example)
}

#[test]
#[ignore = "long"]
fn integers_that_come_back_as_text_are_not_lost() {
    let Some(example) = text_system("def tamper(op, reply): pass") else { return };
    for workload in ["set", "listing", "log", "queue", "rw-register"] {
        example.run(&format!("run --system . --faults none --until ops=100 --workload {workload}")).exits(0);
    }
}

#[test]
fn a_reply_that_is_longer_than_a_line_of_the_history_is_still_checked() {
    let definitions = r#"
changes = [{"value": "v" * 9_000_000}, {"value": "\1" * 1_500_000}, {"type": "fail", "error": "\1" * 1_500_000}]
def tamper(op, reply):
    if op["f"] == "read" and op["key"][0] == "k" and changes:
        reply.update(changes.pop())
"#;
    let Some(example) = text_system(definitions) else { return };
    let summary = example.json("run --system . --faults none --until ops=100", 10);
    assert_eq!(summary["anomalies"][0]["kind"], "phantom", "{}", summary["anomalies"][0]["kind"]);
    example.run("check latest").exits(10);
    // Both values are recorded in part. The client has shortened the error.
    assert_eq!(example.read("ordeal-runs/latest/history.jsonl").matches(" bytes)").count(), 2);
}

#[test]
fn a_torn_history_of_any_workload_still_has_a_report() {
    let example = Example::new();
    example.run("run --nodes 1 --faults none --until ops=200").exits(0);
    for name in ["history.jsonl", "history-watch.jsonl", "history-listing.jsonl", "events.jsonl"] {
        let path = format!("ordeal-runs/latest/{name}");
        let text = example.read(&path);
        example.write(&path, &text[..text.len() - 9]);
    }
    std::fs::remove_file(example.path("ordeal-runs/latest/verdict.json")).unwrap();
    example.run("report latest").exits(0);
}

#[test]
fn nodes_that_were_never_asked_for_a_final_read_are_not_called_silent() {
    let example = Example::new();
    for workload in ["lock", "watch"] {
        let summary =
            example.json(&format!("run --nodes 5 --workload {workload} --faults none --until ops=200"), 0);
        assert_eq!(summary["warnings"], serde_json::json!([]), "{workload}");
    }
}

#[test]
fn postgres_finds_the_accounts_in_a_collation_that_ignores_punctuation() {
    let Some(example) = Example::needing("postgres") else { return };
    example.run("system init pg --from postgres").exits(0);
    example.edit("pg/system.toml", "\"--no-locale\"", "\"--no-locale\", \"--encoding=UTF8\"");
    let table = "create collation words (provider = icu, locale = 'en-u-ka-shifted'); \
                 create table ordeal (k text collate words";
    example.edit("pg/system.toml", "create table ordeal (k text", table);
    example.run("run --system pg --workload bank --clients 3 --faults none --until ops=50").exits(0);
}

/// No operation can complete until a client has resolved the transaction.
#[test]
fn postgres_clients_resolve_a_transaction_that_was_left_prepared() {
    let Some(example) = Example::needing("postgres") else { return };
    example.run("system init pg --from postgres").exits(0);
    let orphan = r#"not null)", "--command=begin; lock table ordeal; prepare transaction 'ordeal-1-3'","#;
    example.edit("pg/system.toml", r#"not null)","#, orphan);
    example.run("run --system pg --clients 3 --faults none --until ops=50").exits(0);
}

/// Stands in for etcd 3.3. The installed etcd does the work, on the node's own loopback.
const OLD_ETCD: &str = r#"
import http.client, http.server, re, subprocess
config = open("etcd.yaml").read()
ip, port = re.search(r"listen-client-urls: http://(.*):(\d+)", config).groups()
open("inner.yaml", "w").write(re.sub("listen-client-urls: .*", "listen-client-urls: http://127.0.0.1:12379", config))
subprocess.Popen(["etcd", "--config-file=inner.yaml"])
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, body = 404, b"404 page not found\n"
        if not self.path.startswith("/v3/"):
            inner = http.client.HTTPConnection("127.0.0.1", 12379)
            inner.request(self.command, self.path.replace("/v3beta/", "/v3/"), request)
            reply = inner.getresponse()
            status, body = reply.status, re.sub(rb', *"raftAppliedIndex": *"\d+"', b"", reply.read())
        self.wfile.write(b"HTTP/1.1 %d \r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))
    do_POST = do_GET
http.server.ThreadingHTTPServer((ip, int(port)), Handler).serve_forever()
"#;

#[test]
fn the_client_probes_and_actions_of_etcd_work_with_an_old_gateway() {
    let Some(example) = Example::needing("etcd") else { return };
    if !require(&[Need::Program("python3")]) {
        return;
    }
    example.run("system init old --from etcd").exits(0);
    example.write("old/gateway.py", OLD_ETCD);
    example.edit(
        "old/system.toml",
        r#""{{ bin }}", "--config-file=etcd.yaml""#,
        r#""python3", "{{ here }}/gateway.py""#,
    );
    let file = example.read("old/system.toml");
    // The stand-in cannot pass on a watch.
    let lists = &file[file.find("workloads = ").unwrap()..file.find("canary = ").unwrap()];
    example.edit("old/system.toml", lists, "workloads = [\"register\"]\n");
    example.run("system check old").exits(0);
}
