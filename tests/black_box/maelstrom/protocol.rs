//! Nodes that do not start, break the protocol or refuse requests.

use super::{Fixture, concurrently};
use crate::processes_of;

/// An echo node that starts quickly.
const SED: &str = r#"#!/bin/sh
exec sed -uE 's/"src":("[^"]*"),"dest":("[^"]*")/"src":\2,"dest":\1/; s/"msg_id"/"in_reply_to"/; s/"type":"([a-z]*)"/"type":"\1_ok"/'
"#;

fn echo(body: &str) -> String {
    format!("@node.handler\nasync def echo(request):\n    {body}")
}

#[test]
fn a_file_that_cannot_run_is_named() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.test("").exits(13).reports_error("n0");
    std::fs::write(fixture.dir.path("node"), SED).unwrap();
    fixture.test("").exits(13).reports_error("n0").stderr_has("chmod +x");
    fixture.script("#!/bin/sh\r\n");
    fixture.test("").exits(13).reports_error("carriage return");
    fixture.script("#!/bin/sh\necho 'no such module' >&2\nexit 3\n");
    fixture.test("").exits(13).stderr_has("n0").stderr_has("no such module");
}

#[test]
#[ignore = "long"]
fn a_node_that_never_answers_init_is_named_and_stopped() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.script("#!/bin/sh\nwhile read -r line; do :; done\n");
    fixture.test("").exits(13).stderr_has("n0 did not answer `init`").stderr_has("flush stdout");
    assert_eq!(processes_of(fixture.dir.root()), []);
}

#[test]
fn a_bad_line_is_quoted_with_its_number_and_the_fix() {
    let cases = [
        ("print('got here', flush=True)", "line 2 of its stdout: `got here`", "to stderr"),
        ("return {}", "it has no `echo`", "must have only"),
        ("return {'echo': request['echo'], 'extra': 1}", "unknown key `extra`", "must have only"),
        ("node.send('n7', {'type': 'hello'})", "unknown `dest` \"n7\"", "node_ids"),
    ];
    concurrently(cases, |fixture, (body, problem, fix)| {
        fixture.python(&echo(body));
        fixture.test("-w echo").exits(13).stderr_has(problem).stderr_has("n0").stderr_has(fix);
    });
}

#[test]
fn a_reply_without_in_reply_to_is_not_only_a_timeout() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.script(&SED.replace(r#"s/"msg_id"/"#, r#"/init/s/"msg_id"/"#));
    fixture.test("-w echo").exits(13).stderr_has("line 2").stderr_has("in_reply_to");
}

#[test]
fn a_flood_is_stopped() {
    let Some(fixture) = Fixture::new() else { return };
    let init_ok = r#"{"src":"n0","dest":"c0","body":{"type":"init_ok","in_reply_to":1}}"#;
    for (flood, problem) in [
        (format!(r#"yes '{{"src":"n0","dest":"n0","body":{{"a":"{:4000}"}}}}'"#, ""), "undelivered"),
        (r#"yes '{"src":"n0","dest":"c9","body":{}}'"#.to_owned(), "no client waits for"),
        ("tr '\\0' x </dev/zero".to_owned(), "without a newline"),
    ] {
        fixture.script(&format!("#!/bin/sh\necho '{init_ok}'\nexec {flood}\n"));
        fixture
            .test("--time-limit 300")
            .exits(13)
            .stderr_has("n0 floods the router")
            .stderr_has(problem)
            .stderr_has("line");
    }
}

#[test]
fn a_node_that_exits_is_a_crash() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.python(&echo("__import__('os')._exit(7)"));
    fixture.test("-w echo").exits(12).stderr_has("n0 exited unexpectedly: exit code 7");
}

#[test]
fn refusing_requests_is_not_valid() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.python("");
    fixture.test("-w lin-kv").exits(11);
    fixture.python(
        "ids = iter(range(10**9))\n@node.handler\nasync def generate(_):\n    \
         if (id := next(ids)) % 2: raise RpcError(11)\n    return {'id': id}",
    );
    fixture.test("-w unique-ids --rate 100 --availability 0.4").exits(0);
    fixture.test_until("-w unique-ids --rate 100 --availability total", 2).exits(15);
}

#[test]
fn only_an_indefinite_error_may_have_taken_effect() {
    concurrently([(13, 0), (1_000, 0), (11, 10)], |fixture, (code, exit)| {
        fixture.python(&format!(
            "deltas = []\n@node.handler\nasync def add(request):\n    deltas.append(request['delta'])\n    \
             if len(deltas) % 2: raise RpcError({code})\n\
             @node.handler\nasync def read(_):\n    return {{'value': sum(deltas)}}"
        ));
        fixture.test_until("-w g-counter --rate 100", 20).exits(exit);
    });
}

#[test]
fn what_maelstrom_does_not_check_is_a_warning_unless_strict() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.python(
        "elements = []\n@node.handler\nasync def add(request):\n    elements.append(request['element'])\n\
         @node.handler\nasync def read(_):\n    return {'value': elements + elements}",
    );
    let lenient = fixture.test("-w g-set --rate 50").exits(0);
    assert!((lenient.stdout + &lenient.stderr).contains("--strict"));
    fixture.test("-w g-set --rate 50 --strict").exits(10);
}

#[test]
fn a_request_may_be_forwarded_under_the_name_of_its_client() {
    let Some(fixture) = Fixture::new() else { return };
    let forward = r#"/"dest":"n1".*"type":"echo"/ { s/"dest":"n1"/"dest":"n0"/; b }; s/"src""#;
    fixture.script(&SED.replace(r#"s/"src""#, forward));
    fixture.test_until("-w echo --node-count 2 --rate 50", 20).exits(0);
    let log = fixture.latest("messages.log");
    assert!(log.lines().any(|line| line.split_whitespace().skip(2).take(2).eq(["n1", "n0"])), "{log}");
}

#[test]
fn nodes_have_no_threads() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.script(&SED.replace("exec", "ls /proc/$PPID/task >&2\nexec"));
    fixture.test("-w echo --node-count 200 --rate 200").exits(0);
    let threads = fixture.latest("nodes/n199/log").lines().filter(|it| it.parse::<u32>().is_ok()).count();
    assert!((1..50).contains(&threads), "{threads}");
}

#[test]
fn nodes_have_the_names_that_they_are_given() {
    let Some(fixture) = Fixture::new() else { return };
    for (flags, first) in [("", "n1 is one of 5"), ("--nodes alpha,beta", "alpha is one of 2")] {
        fixture
            .run(&format!("maelstrom test -w echo --bin examples/echo.py --time-limit 1 {flags}"))
            .exits(0);
        assert!(fixture.latest("nodes/n1/log").contains(first));
    }
}

#[test]
fn messages_from_peers_wait_for_init_ok_after_a_restart_too() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.python(&format!(
        "ready = []\n@node.handler\nasync def init(request):\n    await asyncio.sleep(0.3)\n    \
         await node._init(request)\n    ready.append(1)\n\
         @node.handler\nasync def ping(_):\n    ready or __import__('os')._exit(7)\n\
         node.every(0.02, lambda: [node.send(peer, {{'type': 'ping'}}) for peer in node.peers])\n{}",
        echo("return {'echo': request['echo']}")
    ));
    fixture.test("-w echo --node-count 3 --nemesis kill --time-limit 3 --rate 50").exits(0);
}

#[test]
fn nodes_may_call_each_other_before_they_answer_init() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.python(&format!(
        "@node.handler\nasync def init(request):\n    await node._init(request)\n    \
         for peer in node.peers: await node.call(peer, {{'type': 'ping'}}, timeout=60)\n    \
         await node.read('lin-kv', 'a', 0)\n\
         @node.handler\nasync def ping(_):\n    pass\n{}",
        echo("return {'echo': request['echo']}")
    ));
    fixture.test("-w echo --node-count 3").exits(0);
}
