//! How clients classify replies, lost replies and broken client processes.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};
use std::process::Command;
use std::sync::Arc;

use ordeal_history::models::{OpResult, Txn, TxnOp, TxnRet};

use super::http_request::HttpRequest;
use super::process::{ProcessClient, Shared};
use super::*;

fn single(client: impl NodeClient + 'static, timeout: Duration) -> Calls {
    let adapter = Adapter { client: Box::new(client), hosts: Hosts::new() };
    Calls { client: RoundRobin::new(vec![(NodeId(1), Box::new(adapter))], NodeId(1)), timeout }
}

fn shell(script: &str) -> (Calls, Arc<Shared>) {
    let (mut command, shared) = (Command::new("sh"), Arc::default());
    command.args(["-c", script]);
    (single(ProcessClient::new(command, Arc::clone(&shared), Vec::new()), Duration::ZERO), shared)
}

fn write(client: &mut Calls, key: &str) -> &'static str {
    match client.call(key, &Call::Write("v".into())).0 {
        Outcome::Ok(..) => "ok",
        Outcome::Failed(_) => "fail",
        Outcome::Unknown(_) => "unknown",
    }
}

pub(super) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

/// Runs a client against a server that sends `replies` and closes. Also returns what the server received.
fn against<T>(replies: &[u8], client: impl FnOnce(Connection) -> T) -> (T, Vec<u8>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    std::thread::scope(|scope| {
        let server = scope.spawn(|| {
            let (mut stream, mut received) = (listener.accept().unwrap().0, Vec::new());
            stream.write_all(replies).unwrap();
            let _reset = stream.shutdown(Shutdown::Write).and_then(|()| stream.read_to_end(&mut received));
            received
        });
        (client(Connection::to(listener.local_addr().unwrap())), server.join().unwrap())
    })
}

/// Cuts the server's replies at every byte. Without the last one, the outcome must be unknown.
pub(super) fn assert_needs_whole_reply<T: PartialEq + std::fmt::Debug>(
    replies: &[u8],
    expected: &T,
    client: impl Fn(Connection) -> anyhow::Result<T>,
) {
    assert_eq!(&against(replies, &client).0.unwrap(), expected);
    for length in 0..replies.len() {
        let error =
            against(&replies[..length], &client).0.expect_err(&replies[..length].escape_ascii().to_string());
        assert!(length + 1 < replies.len() || !error.is::<Rejected>(), "{error}");
    }
}

#[test]
fn a_truncated_reply_is_never_an_answer() {
    fn check<C: NodeClient>(replies: &[u8], client: fn(Connection) -> C) {
        let read = |connection| client(connection).call("k", &Call::Read, soon());
        assert_needs_whole_reply(replies, &Answer::Value(Some("123".into())), read);
    }
    let body = r#"{"header":{},"kvs":[{"value":"MTIz"}]}"#;
    for rest in [
        format!("Content-Length: {}\r\n\r\n{body}", body.len()),
        format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len()),
        format!("\r\n{body}"),
    ] {
        check(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes(), |connection| {
            etcd::Etcd::new(connection, false)
        });
    }
    check(b"*1\r\n$6\r\nmaster\r\n$3\r\n123\r\n", |connection| redis::Redis::new(connection, None));
    check(b"{\"id\":1,\"type\":\"ok\",\"value\":\"123\"}\n", |connection| {
        json::JsonLines::new(connection, Vec::new())
    });
    let (ready, row) = (&b"Z\0\0\0\x05I"[..], b"D\0\0\0\x0d\0\x01\0\0\0\x03123");
    check(&[ready, ready, row, ready, ready].concat(), |connection| {
        postgres::Postgres::new(connection, "serializable".to_owned(), false)
    });
    assert_eq!(write(&mut shell(r#"read line; printf '{"id":1,"type":"ok"}'"#).0, "k"), "unknown");
}

fn of_workload(workload: &str, op: Op) -> Op {
    let mut op = op.on("k");
    op.origin = Some((workload.into(), None));
    op
}

/// The server accepts one connection, so all events come from one stream.
#[test]
fn an_etcd_watch_stays_open_and_passes_on_what_it_gets() {
    use serde_json::json;

    let put = |revision: &str| json!({"events": [{"kv": {"mod_revision": revision, "value": "MQ=="}}]});
    let progress = |revision: &str| json!({"header": {"revision": revision}});
    let delete = json!({"events": [{"type": "DELETE", "kv": {"mod_revision": "7"}}]});
    let compacted = json!({"canceled": true, "compact_revision": "20"});
    let messages = [json!({"created": true}), put("6"), delete, progress("9"), put("6"), compacted];
    // Old releases have no separator.
    for separator in ["\n", ""] {
        let mut replies = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_owned();
        for result in &messages {
            let message = json!({"result": result}).to_string();
            for chunk in [&message[..5], &message[5..], separator].into_iter().filter(|it| !it.is_empty()) {
                replies.extend([format!("{:x}\r\n", chunk.len()).as_str(), chunk, "\r\n"]);
            }
        }
        let (results, received) = against(replies.as_bytes(), |connection| {
            let mut client = etcd::Etcd::new(connection, false);
            [5, 9].map(|after| client.invoke(&of_workload("watch", Op::new("watch", after)), soon()).unwrap())
        });
        assert_eq!(results[0], json!({"events": [[6, 1], [7, null]], "progress": 9}));
        assert_eq!(results[1], json!({"events": [[6, 1]], "compacted": 19}));
        assert!(String::from_utf8(received).unwrap().contains(r#""start_revision":6"#));
    }
}

#[test]
fn an_etcd_listing_begins_again_after_a_compaction() {
    let replies = [
        (200, r#"{"header":{"revision":"5"},"kvs":[{"key":"ay8x"}],"more":true}"#),
        (400, r#"{"code":11}"#),
        (200, r#"{"header":{"revision":"9"},"kvs":[{"key":"ay8y"}]}"#),
    ];
    let list = of_workload("listing", Op::new("list", 1));
    let (names, _) = against_http(&replies, |it| etcd::Etcd::new(it, false).invoke(&list, soon()));
    assert_eq!(names.unwrap(), serde_json::json!([2]));
}

/// Runs a client against an HTTP server that answers each request with the next status and body. Also returns the paths.
fn against_http<T>(replies: &[(u16, &str)], client: impl FnOnce(Connection) -> T) -> (T, Vec<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    std::thread::scope(|scope| {
        let server = scope.spawn(|| {
            let mut stream = listener.accept().unwrap().0;
            let mut paths = Vec::new();
            for (status, body) in replies {
                let mut request = [0; 4096];
                let length = stream.read(&mut request).unwrap();
                paths.push(text(&request[..length]).split(' ').nth(1).unwrap().to_owned());
                write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                    .unwrap();
            }
            paths
        });
        (client(Connection::to(listener.local_addr().unwrap())), server.join().unwrap())
    })
}

#[test]
fn etcd_is_found_below_the_prefix_of_its_release() {
    let no_path = (404, "404 page not found\n");
    let done = (200, r#"{"header":{}}"#);
    let no_lease = (404, r#"{"error":"lease not found","code":5}"#);
    for (replies, expected, prefixes) in [
        (&[done, done][..], ["ok", "ok"], "v3 v3"),
        (&[no_path, done, done], ["ok", "ok"], "v3 v3beta v3beta"),
        // The node is upgraded.
        (&[no_path, no_path, done, no_path, done], ["ok", "ok"], "v3 v3beta v3alpha v3alpha v3"),
        (&[no_path, no_path, no_path, no_lease], ["fail", "unknown"], "v3 v3beta v3alpha v3"),
    ] {
        let (outcomes, paths) = against_http(replies, |connection| {
            let mut client = single(etcd::Etcd::new(connection, false), Duration::from_secs(30));
            [write(&mut client, "k"), write(&mut client, "k")]
        });
        assert_eq!(outcomes, expected);
        assert_eq!(paths, Vec::from_iter(prefixes.split(' ').map(|prefix| format!("/{prefix}/kv/put"))));
    }
}

#[test]
fn a_probe_of_etcd_finds_an_old_prefix_too() {
    let probe = |connection: Connection| {
        let mut socket = Socket::connect(connection.address, soon()).unwrap();
        ["/v3/maintenance/status", "/health"].map(|path| {
            etcd::gateway::Session::new(None)
                .probe(&mut socket, &HttpRequest::new(path.to_owned(), None))
                .unwrap()
                .0
        })
    };
    let (statuses, paths) = against_http(&[(404, ""), (200, "{}"), (404, "")], probe);
    assert_eq!(statuses, [200, 404]);
    assert_eq!(paths, ["/v3/maintenance/status", "/v3beta/maintenance/status", "/health"]);
}

#[test]
fn the_redis_preset_knows_the_crash_banner_of_valkey() {
    use crate::{ExternalSystem, System};
    let redis = ExternalSystem::load("redis", &[]).unwrap();
    for name in ["REDIS", "VALKEY"] {
        assert!(
            redis.is_crash_line(&format!("=== {name} BUG REPORT START: Cut & paste starting from here ==="))
        );
    }
}

#[test]
fn a_write_fails_only_if_it_was_definitely_rejected_and_is_never_resent() {
    for (response, expected) in [
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nd\r\n{\"header\":{}}\r\n0\r\n\r\n", "ok"),
        (
            "HTTP/1.1 102 X\r\n\r\nHTTP/1.1 103 X\r\nLink: </>\r\n\r\nHTTP/1.1 200 OK\r\n\r\n{\"header\":{}}",
            "ok",
        ),
        ("HTTP/1.1 101 Switching Protocols\r\n\r\nHTTP/1.1 200 OK\r\n\r\n{\"header\":{}}", "unknown"),
        ("HTTP/1.1 102 Processing\r\n\r\n", "unknown"),
        ("HTTP/1.1 400 Bad Request\r\n\r\n{\"code\":3}", "fail"),
        ("HTTP/1.1 503 Unavailable\r\n\r\n{\"code\":14}", "unknown"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{", "unknown"),
        ("", "unknown"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connection = Connection::to(listener.local_addr().unwrap());
        let mut client = single(etcd::Etcd::new(connection, false), Duration::from_secs(30));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
                stream.write_all(response.as_bytes()).unwrap();
            });
            assert_eq!(write(&mut client, "k"), expected, "{response}");
        });
        listener.set_nonblocking(true).unwrap();
        assert!(listener.accept().is_err(), "resent after {response}");
    }
}

#[test]
fn a_json_server_gets_the_workloads_that_are_not_emulated() {
    let emulation: crate::op::Emulation = |_, _| Ok("emulated".into());
    for (emulated, workload, expected) in [
        (vec!["set".to_owned()], "bank", "native"),
        (vec!["set".to_owned()], "set", "emulated"),
        (Vec::new(), "set", "native"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = json::JsonLines::new(Connection::to(listener.local_addr().unwrap()), emulated);
        let mut op = Op::new("read", ());
        op.origin = Some((workload.into(), Some(emulation)));
        let server = (expected == "native").then(|| {
            std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
                stream.write_all(b"{\"id\": 1, \"type\": \"ok\", \"value\": \"native\"}\n").unwrap();
            })
        });
        assert_eq!(client.invoke(&op, Instant::now() + Duration::from_secs(30)).unwrap(), expected);
        server.into_iter().for_each(|server| server.join().unwrap());
    }
}

#[test]
fn a_process_that_exits_or_hangs_is_restarted() {
    let (mut client, shared) = shell(
        r#"while read -r line; do case $line in
           *crash*) exit 1;; *hang*) read -r line;; *) echo "{\"type\":\"ok\",${line#?}";; esac; done"#,
    );
    let outcomes = ["k", "crash", "k", "hang", "k"].map(|key| write(&mut client, key));
    assert_eq!(outcomes, ["ok", "unknown", "ok", "unknown", "ok"]);
    assert_eq!(shared.error.get(), None);
}

#[test]
fn a_malformed_reply_is_an_error_and_never_an_observation() {
    for reply in [
        "[]",
        r#"{"id":2,"type":"ok","value":null}"#,
        r#"{"id":1,"type":"okay","value":null}"#,
        r#"{"id":1,"type":"ok"}"#,
        r#"{"id":1,"type":"ok","value":5}"#,
    ] {
        let (mut client, shared) = shell(&format!("read line; echo '{reply}'"));
        assert!(matches!(client.call("k", &Call::Read).0, Outcome::Unknown(_)), "{reply}");
        assert!(shared.error.get().is_some_and(|error| error.contains(reply)), "{reply}");
    }
}

#[test]
fn an_integer_that_would_be_rounded_is_an_error_of_the_run() {
    for (value, is_exact) in [
        ("18446744073709551615", true),
        ("-9223372036854775808", true),
        (r#"["18446744073709551617",0.18446744073709551617,1e30,-0]"#, true),
        ("18446744073709551616", false),
        ("-9223372036854775809", false),
        (r#"{"ids":[1,36893488147419103233]}"#, false),
    ] {
        let reply = format!(r#"{{"id":1,"type":"ok","trace":36893488147419103233,"value":{value}}}"#);
        let mut command = Command::new("sh");
        command.args(["-c", &format!("read line; echo '{reply}'")]);
        let shared = Arc::<Shared>::default();
        let mut client = ProcessClient::new(command, Arc::clone(&shared), Vec::new());
        let result = client.invoke(&of_workload("own", Op::new("next", ())), soon());
        assert_eq!(result.is_ok(), is_exact, "{value}: {result:?}");
        assert_eq!(shared.error.get().is_some_and(|error| error.contains("64 bits")), !is_exact, "{value}");
    }
}

#[test]
fn transactions_use_lists_of_integers() {
    let (mut client, _) =
        shell(r#"read line; echo '{"id":1,"type":"ok","value":[["append","{t}x",3],["r","{t}x",[1,3]]]}'"#);
    let then = vec![TxnOp::Append("x".into(), "3 ".into()), TxnOp::Get("x".into())];
    let call = Call::Txn(Box::new(Txn { compares: Vec::new(), then, or_else: Vec::new() }));
    let op_results = vec![OpResult::Created(None), OpResult::Value(Some(("1 3 ".into(), None)))];
    let answer = Answer::Txn(Box::new(TxnRet { succeeded: true, results: op_results }));
    assert_eq!(client.call("{t}", &call).0, Outcome::Ok(answer, Claim::default()));
}
