//! How clients classify replies, lost replies and broken client processes.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

use ordeal_history::models::{OpResult, Txn, TxnOp, TxnRet};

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

#[test]
fn a_write_fails_only_if_it_was_definitely_rejected_and_is_never_resent() {
    for (response, expected) in [
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nd\r\n{\"header\":{}}\r\n0\r\n\r\n", "ok"),
        ("HTTP/1.1 400 Bad Request\r\n\r\n{\"code\":3}", "fail"),
        ("HTTP/1.1 503 Unavailable\r\n\r\n{\"code\":14}", "unknown"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{", "unknown"),
        ("", "unknown"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connection = Connection::to(listener.local_addr().unwrap());
        let mut client = single(etcd::Etcd { connection, serializable: false }, Duration::from_secs(30));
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
    for (emulated, workload, expected) in
        [(None, "bank", "native"), (None, "set", "emulated"), (Some(Vec::new()), "set", "native")]
    {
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
fn transactions_use_lists_of_integers() {
    let (mut client, _) =
        shell(r#"read line; echo '{"id":1,"type":"ok","value":[["append","{t}x",3],["r","{t}x",[1,3]]]}'"#);
    let then = vec![TxnOp::Append("x".into(), "3 ".into()), TxnOp::Get("x".into())];
    let call = Call::Txn(Box::new(Txn { compares: Vec::new(), then, or_else: Vec::new() }));
    let op_results = vec![OpResult::Made(None), OpResult::Value(Some(("1 3 ".into(), None)))];
    let answer = Answer::Txn(Box::new(TxnRet { succeeded: true, told: op_results }));
    assert_eq!(client.call("{t}", &call).0, Outcome::Ok(answer, Claim::default()));
}
