//! The HTTP API against RFC 9110 and 9112, through raw sockets: conditions, ranges, framing and connections.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use super::Detached;
use crate::store::members::{ports, start};
use crate::{execute, json, ordeal, wait_until};

/// The address of a gateway.
struct Gateway(String);

/// Everything that the gateway sent on a connection.
struct Reply(String);

impl Gateway {
    fn with_new_cluster() -> (Detached, Gateway) {
        let cluster = Detached::up(&["--nodes", "1", "--net", "proxy"]);
        let gateway = Gateway(cluster.variable("ORDEAL_HTTP").replace("http://", ""));
        wait_until("it serves", || gateway.call("GET /health", "", "").status() == 200);
        (cluster, gateway)
    }

    fn open(&self, start: &str) -> TcpStream {
        let mut socket = TcpStream::connect(&self.0).unwrap();
        socket.write_all(start.as_bytes()).unwrap();
        socket
    }

    fn send(&self, request: &str) -> Reply {
        let (mut socket, mut reply) = (self.open(request), String::new());
        socket.shutdown(Shutdown::Write).unwrap();
        socket.read_to_string(&mut reply).unwrap();
        Reply(reply)
    }

    /// Sends a well-formed request, with one header per line of `headers`.
    fn call(&self, line: &str, headers: &str, body: &str) -> Reply {
        let headers: String = headers.lines().map(|header| format!("{header}\r\n")).collect();
        let length = body.len();
        self.send(&format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
        ))
    }
}

impl Reply {
    /// 0 without a response.
    fn status(&self) -> u16 {
        self.0.split(' ').nth(1).map_or(0, |status| status.parse().unwrap())
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    fn body(&self) -> &str {
        self.0.split_once("\r\n\r\n").unwrap().1
    }
}

#[test]
fn conditions_and_ranges_are_honoured_or_refused() {
    let (_cluster, gateway) = Gateway::with_new_cluster();
    let call = |method: &str, headers: &str, body| gateway.call(&format!("{method} /v1/kv/k"), headers, body);
    let tag = |reply: Reply| reply.header("ETag").unwrap().to_owned();
    assert_eq!(call("PUT", "If-Match: *", "lost").status(), 412);
    assert_eq!(call("GET", "If-Match: *", "").status(), 404);
    let old = tag(call("PUT", "If-None-Match: *", "first"));
    let new = tag(call("PUT", &format!("If-Match: {old}"), "0123456789"));

    for (headers, status) in [
        (format!("If-Match: {old}"), 412),
        (format!("If-Match: {old}, \"other\", \"9.9\""), 412),
        (format!("If-Match: W/{new}"), 412),
        (format!("If-Match: \"0{}", &new[1..]), 412),
        (format!("If-None-Match: {old}\nIf-None-Match: W/{new}"), 412),
        (format!("If-Match: {new}\nIf-None-Match: *"), 412),
        (format!("If-Match: {}", new.trim_matches('"')), 400),
        ("If-Match:".to_owned(), 400),
        ("If-Unmodified-Since: Sat, 01 Jan 2000 00:00:00 GMT".to_owned(), 400),
        ("If-Modified-Since: Sat, 01 Jan 2000 00:00:00 GMT".to_owned(), 400),
        (format!("If-Range: {old}"), 400),
        ("Range: bytes=0-3".to_owned(), 400),
        ("Content-Range: bytes 0-3/10".to_owned(), 400),
    ] {
        for line in
            ["PUT /v1/kv/k", "PUT /v1/kv/k?append", "PUT /v1/kv/k?expect=0123456789", "DELETE /v1/kv/k"]
        {
            assert_eq!(gateway.call(line, &headers, "lost").status(), status, "{line} {headers}");
        }
    }
    assert_eq!(call("PUT", "Content-Encoding: gzip", "lost").status(), 415);
    assert_eq!(gateway.call("PUT /v1/kv/k?expect=x", &format!("If-Match: {new}"), "lost").status(), 412);

    for (headers, status, body) in [
        (format!("If-Match: {new}\nIf-None-Match: {old}"), 200, Some("0123456789")),
        (format!("If-Match: {old}"), 412, None),
        (format!("If-None-Match: W/{new}"), 304, Some("")),
        (format!("Range: bytes=2-4\nIf-Range: {new}"), 206, Some("234")),
        (format!("Range: bytes=2-4\nIf-Range: {old}"), 200, Some("0123456789")),
        ("Range: bytes=-2".to_owned(), 206, Some("89")),
        ("Range: bytes=7-99999999999999999999".to_owned(), 206, Some("789")),
        ("Range: bytes=10-".to_owned(), 416, None),
        ("Range: bytes=0-1,3-4".to_owned(), 416, None),
    ] {
        let (reply, head) = (call("GET", &headers, ""), call("HEAD", &headers, ""));
        assert_eq!((reply.status(), body.map(|_| reply.body())), (status, body), "{headers}");
        assert_eq!(
            (head.status(), head.body()),
            (if headers.starts_with("Range") { 200 } else { status }, "")
        );
    }
    assert_eq!(call("GET", "Range: bytes=2-", "").header("Content-Range"), Some("bytes 2-9/10"));
    for path in ["/v1/kv", "/health", "/metrics"] {
        assert_eq!(
            gateway.call(&format!("GET {path}"), &format!("If-Match: {new}"), "").status(),
            412,
            "{path}"
        );
    }

    // Of concurrent writers with one tag, exactly one wins.
    let append = || gateway.call("PUT /v1/kv/k?append", &format!("If-Match: {old}, {new}"), "!").status();
    let mut statuses =
        std::thread::scope(|scope| [(); 4].map(|()| scope.spawn(append)).map(|it| it.join().unwrap()));
    statuses.sort_unstable();
    let appended = call("GET", "", "");
    assert_eq!((statuses, appended.body()), ([200, 412, 412, 412], "0123456789!"));
    let deleted = call("DELETE", &format!("If-Match: {}", tag(appended)), "");
    assert_eq!((json(deleted.body())["outcome"].as_str(), call("GET", "", "").status()), (Some("done"), 404));
}

#[test]
fn malformed_requests_are_rejected_and_write_nothing() {
    let (_cluster, gateway) = Gateway::with_new_cluster();
    let put = "PUT /v1/kv/k HTTP/1.1\r\nHost: localhost\r\n";
    let chunked = format!("{put}Transfer-Encoding: chunked\r\n\r\n");
    for (request, status) in [
        ("nonsense\r\n\r\n".to_owned(), 400),
        ("PUT /v1/kv/k HTTP/1.1\r\n\r\n".to_owned(), 400),
        ("PUT /v1/kv/k HTTP/1.1\r\nHost: local host\r\n\r\n".to_owned(), 400),
        ("PUT /v1/kv/k#part HTTP/1.1\r\nHost: localhost\r\n\r\n".to_owned(), 400),
        ("PUT http://example.test/v1/kv/k HTTP/1.1\r\nHost: localhost\r\n\r\n".to_owned(), 403),
        ("PUT /v1/kv/k HTTP/2.0\r\n\r\n".to_owned(), 505),
        ("PUT /v1/kv/k HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n".to_owned(), 400),
        (format!("PUT /v1/kv/{} HTTP/1.1\r\n\r\n", "k".repeat(70_000)), 414),
        (format!("{put}Host: localhost\r\n\r\n"), 400),
        (format!("{put}Expect: more\r\n\r\n"), 417),
        (format!("{put}Content-Length: -1\r\n\r\n"), 400),
        (format!("{put}Content-Length: +1\r\n\r\nv"), 400),
        (format!("{put}Content-Length: 1\r\nContent-Length: 2\r\n\r\nvv"), 400),
        (format!("{put}Content-Length: 99999999999999999999\r\n\r\n"), 413),
        (format!("{put}Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\nv"), 400),
        (format!("{put}Transfer-Encoding: chunked, gzip\r\n\r\n"), 400),
        (format!("{put}Transfer-Encoding: gzip, chunked\r\n\r\n"), 501),
        (format!("{put}X: {}\r\n\r\n", "x".repeat(70_000)), 431),
        (format!("{put}Content-Length: 5\r\n\r\nv"), 0),
        (format!("{chunked}1\r\nvv\r\n0\r\n\r\n"), 400),
        (format!("{chunked}1\r\nv\r\n"), 400),
        (format!("{chunked}1\r\nv\r\n\r\n\r\n"), 400),
    ] {
        let reply = gateway.send(&request);
        assert_eq!((reply.status(), reply.header("Date").is_some()), (status, status > 0), "{request:.80}");
    }
    for headers in ["Origin: http://example.test", "Content-Length: x", "no colon"] {
        let reply = gateway.call("HEAD /v1/kv/k", headers, "");
        assert_eq!((reply.status() / 100, reply.body()), (4, ""), "{headers}");
    }
    for (request, responses) in [
        ("GET /v1/kv/k HTTP/1.1\r\nHost: [::1]:80\r\n\r\n\r\n", 2),
        ("GET HTTP://localhost:1/v1/kv/k?timeout=30s HTTP/1.1\r\nHost: example.test\r\n\r\n", 2),
        ("GET /v1/kv/k HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n", 2),
        ("GET /v1/kv/k HTTP/1.0\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\nv", 1),
    ] {
        let Reply(text) = gateway.send(&request.repeat(2));
        assert_eq!(
            [text.matches("HTTP/1.1 ").count(), text.matches("\"absent\"").count()],
            [responses; 2],
            "{text}"
        );
    }
}

#[test]
fn idle_and_stalled_connections_lock_nobody_out_and_refusals_are_counted() {
    let (_cluster, gateway) = Gateway::with_new_cluster();
    let upload = "PUT /v1/kv/stalled HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\nv";
    for start in ["", "GET /hea", upload] {
        let _waiting: Vec<_> = (0..160).map(|_| gateway.open(start)).collect();
        assert_eq!(gateway.call("GET /health?timeout=30s", "", "").status(), 200, "{start}");
        assert_eq!(gateway.call("GET /v1/kv/stalled?timeout=30s", "", "").status(), 404, "{start}");
    }
    wait_until("the refusals are counted", || {
        gateway.call("GET /metrics", "", "").body().contains("code=\"503\"")
    });
}

#[test]
fn probes_are_answered_while_requests_wait_for_a_lost_majority() {
    let (dir, [own, absent, http]) = (tempfile::tempdir().unwrap(), ports());
    let members = [format!("--member=n1=127.0.0.1:{own}"), format!("--member=n2=127.0.0.1:{absent}")];
    let _node = start(dir.path(), 1, own, &[&members[..], &[format!("--http={http}")]].concat());
    let gateway = Gateway(format!("127.0.0.1:{http}"));
    let requests = ["PUT /v1/kv/k", "GET /v1/kv/k", "GET /health"]
        .map(|line| format!("{line}?timeout=5m HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n"));
    let mut waiting = Vec::new();
    wait_until("the gateway is full", || {
        waiting.extend(requests.iter().cycle().take(50).map(|request| gateway.open(request)));
        let reply = gateway.call("GET /v1/kv/k?timeout=1ms", "", "");
        waiting.len() >= 200 && reply.header("Retry-After").is_some()
    });
    for _ in 0..5 {
        waiting.extend(requests.iter().cycle().take(20).map(|request| gateway.open(request)));
        assert_eq!(gateway.call("GET /livez?timeout=30s", "", "").status(), 200);
        assert_eq!(gateway.call("GET /metrics", "", "").status(), 200);
    }
}

#[test]
fn a_removed_node_is_unhealthy() {
    let (dir, [first, second, http]) = (tempfile::tempdir().unwrap(), ports());
    let mut flags = vec![format!("--member=n1=127.0.0.1:{first}"), format!("--member=n2=127.0.0.1:{second}")];
    let _first = start(dir.path(), 1, first, &flags);
    flags.push(format!("--http={http}"));
    let _second = start(dir.path(), 2, second, &flags);
    let gateway = Gateway(format!("127.0.0.1:{http}"));
    let health = || gateway.call("GET /health?timeout=30s", "", "");
    assert_eq!(health().status(), 200);
    execute(&mut ordeal(["kv", "member", "remove", "n2", &format!("--endpoints=127.0.0.1:{first}")]))
        .exits(0);
    let removed = health();
    assert_eq!((removed.status(), &json(removed.body())["healthy"]), (503, &false.into()));
}
