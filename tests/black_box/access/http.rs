//! The HTTP API, through curl, promtool and the harness.

use std::process::Command;

use test_support::{Need, require};

use super::Detached;
use crate::{ORDEAL, execute, json, ordeal, wait_until};

/// Returns the status code, or 0 without a response, and the body.
pub(crate) fn curl(url: &str, flags: &[&str]) -> (u16, String) {
    let mut command = Command::new("curl");
    let output =
        execute(command.args(["-sg", "--noproxy", "*", "-w", "\n%{http_code}", url]).args(flags)).stdout;
    let (body, status) = output.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), body.to_owned())
}

#[test]
fn curl_reads_and_writes_keys() {
    if !require(&[Need::Program("curl")]) {
        return;
    }
    let cluster = Detached::up(&["--nodes", "1"]);
    let base = cluster.variable("ORDEAL_HTTP");
    assert!(base.starts_with("http://127.0.0.1:"), "{base}");
    let call = |path: &str, flags: &[&str]| curl(&format!("{base}{path}"), flags);
    let put = |path: &str, value: &str| call(path, &["-X", "PUT", "--data-binary", value]);

    assert_eq!(call("/v1/kv/a%20b/c", &[]).0, 404);
    assert_eq!(json(&put("/v1/kv/a%20b/c", "<one>").1)["outcome"], "done");
    assert_eq!(call("/v1/kv/a%20b/c", &[]), (200, "<one>".to_owned()));
    assert_eq!(cluster.kv(&["get", "a b/c"]).exits(0).stdout, "<one>\n");

    assert_eq!(put("/v1/kv/lock?absent", "x y").0, 200);
    let (status, body) = put("/v1/kv/lock?expect=other", "z");
    assert_eq!((status, json(&body)["value"].as_str()), (412, Some("x y")));
    assert_eq!(put("/v1/kv/lock?expect=x+y", "z").0, 200);
    assert_eq!(put("/v1/kv/lock?append", "!").0, 200);
    for invalid in ["expcet=z", "expect=z!&absent", "expect=a&expect=z!", "absent=maybe", "timeout=soon"] {
        assert_eq!(put(&format!("/v1/kv/lock?{invalid}"), "lost").0, 400, "{invalid}");
    }
    for header in ["Origin: http://example.test", "Sec-Fetch-Site: cross-site", "Host: example.test:80"] {
        assert_eq!(call("/v1/kv/lock", &["-X", "DELETE", "-H", header]).0, 403, "{header}");
    }
    assert_eq!(call("/v1/kv/lock", &["-d", "posted"]).0, 405);
    assert_eq!(call("/v1/kv/lock", &[]).1, "z!");
    assert_eq!(call("/v1/kv/lock", &["-X", "DELETE"]).0, 200);
    assert_eq!(call("/v1/kv/lock", &[]).0, 404);

    for key in ["page/1", "page/2", "page/3"] {
        assert_eq!(put(&format!("/v1/kv/{key}"), key).0, 200);
    }
    let (mut listed, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(parameter) = cursor {
        let page = json(&call(&format!("/v1/kv?prefix=page/&limit=2&values{parameter}"), &[]).1);
        listed.extend(
            page["items"].as_array().unwrap().iter().map(|it| it["value"].as_str().unwrap().to_owned()),
        );
        cursor = page["next"].as_str().map(|next| format!("&cursor={next}"));
    }
    listed.sort();
    assert_eq!(listed, ["page/1", "page/2", "page/3"]);
    assert_eq!(call("/v1/kv?cursor=nonsense", &[]).0, 400);
    assert_eq!(call("/health?timeout=30s", &[]).0, 200);

    let file = cluster.cwd.path().join("value");
    for (bytes, expected) in [(1 << 20, 200), ((1 << 20) + 1, 413)] {
        std::fs::write(&file, "v".repeat(bytes)).unwrap();
        for framing in ["Accept: */*", "Transfer-Encoding: chunked"] {
            let upload = ["-T", file.to_str().unwrap(), "-H", framing];
            assert_eq!(call("/v1/kv/large?timeout=30s", &upload).0, expected, "{bytes} {framing}");
        }
    }
    assert_eq!(call("/v1/kv/large?timeout=30s", &[]).1.len(), 1 << 20);

    let (status, metrics) = call("/metrics", &[]);
    assert!(status == 200 && metrics.contains("ordeal_keys{node=\"n1\",group=\"g1\"} 5\n"), "{metrics}");
    if require(&[Need::Program("promtool")]) {
        std::fs::write(&file, metrics).unwrap();
        let input = std::fs::File::open(&file).unwrap();
        execute(Command::new("promtool").args(["check", "metrics"]).stdin(input)).exits(0);
    }

    // A paused node may still execute the write. A dead one never got it.
    assert_eq!(put("/v1/kv/k", "opens a session").0, 200);
    cluster.run(&["cluster", "pause", "n1"]).exits(0);
    let (status, body) = put("/v1/kv/k?timeout=1s", "v");
    assert_eq!((status, json(&body)["outcome"].as_str()), (504, Some("unknown")));
    cluster.run(&["cluster", "kill", "n1"]).exits(0);
    let (status, body) = put("/v1/kv/k?timeout=200ms", "v");
    assert_eq!((status, json(&body)["outcome"].as_str()), (503, Some("not_done")));
    assert_eq!(call("/health?timeout=200ms", &[]).0, 503);
    cluster.run(&["cluster", "start", "n1"]).exits(0);
    wait_until("it serves again", || put("/v1/kv/k", "v").0 == 200);
}

#[test]
fn a_node_at_its_quota_is_unhealthy_but_alive() {
    if !require(&[Need::Program("curl")]) {
        return;
    }
    let cluster = Detached::up(&["--nodes", "1", "--net", "proxy", "--node-arg=--quota-bytes=1KiB"]);
    let base = cluster.variable("ORDEAL_HTTP");
    let status = |path: &str| curl(&format!("{base}{path}"), &[]).0;
    let append = ["-X", "PUT", "-d", &"v".repeat(400)];
    wait_until("the quota is reached", || curl(&format!("{base}/v1/kv/k?append"), &append).0 == 507);
    wait_until("the alarm is raised", || status("/health?timeout=30s") == 503);
    assert_eq!(status("/livez?timeout=30s"), 200);
    cluster.run(&["cluster", "pause", "n1"]).exits(0);
    assert_eq!(status("/livez?timeout=200ms"), 503);
}

#[test]
#[ignore = "long"]
fn the_harness_finds_it_linearizable_and_stale_reads_not() {
    let system = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/http/system.toml");
    let bin = format!("bin={ORDEAL}");
    if !require(&[Need::PacketFaults]) {
        return;
    }
    let store = tempfile::tempdir().unwrap();
    let run = |flags: &[&str]| {
        let mut command = ordeal(["run", "--system", system, "--set", &bin, "--seed", "1", "--clients", "9"]);
        execute(command.args(["--time", "8s", "--store"]).arg(store.path()).args(flags))
    };
    run(&[]).exits(0);
    run(&["--set", "reads=stale", "--faults", "partition"]).exits(10);
}
