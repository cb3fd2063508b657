//! Clients report only what a server said: replies that are cut short, and final reads that are redirected.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener};
use std::process::{Command, Stdio};

use test_support::{Need, require};

use super::example::Example;
use super::{ChildGuard, json};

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
        ("harness/system/src/external/example/client.py", "127.0.0.1 PORT 30000", "123\n"),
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
            let expected = if length == reply.len() { "ok" } else { "unknown" };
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
