//! `ordeal serve`, `ordeal compare` and `ordeal logs --follow`.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::support::example::Example;
use crate::support::tab::Tab;
use crate::{ChildGuard, execute, json, wait_until};

const HOSTILE: &str = "<img src=x onerror='window.injected=1'> \"#?%&ü";
const RUN: &str = "run --net proxy --nodes 1 --clients 2 --rate 100";
const JEPSEN: &str = "{:process 0, :type :invoke, :f :enqueue, :value 1}\n{:process 0, :type :ok, :f :enqueue, :value 1}\n\
                      {:process 0, :type :invoke, :f :dequeue, :value nil}\n{:process 0, :type :ok, :f :dequeue, :value 2}";

pub(super) struct Server {
    _process: ChildGuard,
    host: String,
}

impl Server {
    pub(super) fn start(example: &Example, store: &str) -> Server {
        Server::spawn(example.command(&format!("serve --port 0 --store {store}")))
    }

    pub(super) fn spawn(mut command: Command) -> Server {
        let mut process = ChildGuard(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
        let address = BufReader::new(process.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let port = address.strip_prefix("http://127.0.0.1:").unwrap().trim_end_matches('/');
        Server { _process: process, host: format!("127.0.0.1:{port}") }
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.host)
    }

    fn send(&self, request: &str) -> String {
        let mut socket = TcpStream::connect(&self.host).unwrap();
        socket.write_all(request.as_bytes()).unwrap();
        let mut response = Vec::new();
        socket.read_to_end(&mut response).unwrap();
        String::from_utf8_lossy(&response).into_owned()
    }

    #[track_caller]
    pub(super) fn get(&self, path: &str, status: u16) -> String {
        let response = self.send(&format!("GET {path} HTTP/1.1\r\nHost: {}\r\n\r\n", self.host));
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {response:.300}");
        response
    }
}

/// Returns the name, size and time of every file.
fn inventory(dir: &Path) -> String {
    execute(Command::new("find").arg(dir).args(["-printf", "%p %s %T@\n"])).exits(0).stdout
}

#[test]
fn results_of_every_kind_and_release_are_listed_and_open_without_a_write() {
    let Some(mut tab) = Tab::new() else { return };
    let example = Example::empty();
    let store = example.path("store");
    example.unpack("tests/cases/zookeeper-lost-write.tar.xz", "store");
    fs::rename(store.join("run"), store.join(HOSTILE)).unwrap();
    for archive in ["release-323f3de", "c10d5e2/release-c10d5e2", "5e7d84f/release-5e7d84f"] {
        example.unpack(&format!("tests/releases/{archive}.tar.xz"), &format!("store/{archive}"));
    }
    let jepsen = store.join("jepsen/queue/20161214T113726.000Z");
    fs::create_dir_all(&jepsen).unwrap();
    fs::write(jepsen.join("history.edn"), JEPSEN).unwrap();
    fs::write(jepsen.join("results.edn"), "{:valid? false}").unwrap();
    let before = inventory(&store);
    let server = Server::start(&example, "store");

    tab.open(&server.url("/"));
    let kinds = tab.text("select[name=kind]");
    assert!(["run", "crash test", "night", "Jepsen test"].iter().all(|kind| kinds.contains(kind)), "{kinds}");
    assert!(!tab.text(".results").contains("cannot be read"), "{}", tab.text(".results"));
    let pages = tab
        .eval("[...document.querySelectorAll('.results td > a')].map((link) => link.getAttribute('href'))");
    for page in pages.as_array().unwrap() {
        assert!(server.get(page.as_str().unwrap(), 200).contains("all results</a>"), "{page}");
    }
    tab.click(".results a", HOSTILE);
    tab.wait("document.getElementById('picture').dataset.ready");
    tab.click("nav a", "files");
    tab.wait("document.querySelector('.files')");
    assert_eq!(
        (tab.text("h1"), tab.eval("document.images.length")),
        (format!("Files of {HOSTILE}"), json!(0))
    );
    tab.click(".files a", "plan.json");
    tab.wait("document.contentType === 'text/plain'");

    let count = |query: &str| {
        let page = server.get(&format!("/?{query}"), 200);
        page.matches("<tr><td>").count()
    };
    assert_eq!(count("until=2016-12-14&from=2016-12-14"), 1);
    assert_eq!([count("system=queue&verdict=failed"), count("system=queue&verdict=passed")], [1, 0]);
    assert!(!server.get("/?text='><b>&skip=99999999999999999999", 200).contains("'><b>"));
    tab.open(&server.url("/"));
    tab.fill("input[name=text]", "20161214");
    tab.click("button", "filter");
    tab.wait("document.getElementById('count').innerText.startsWith('1 of')");
    tab.click(".results a", "jepsen/queue");
    tab.wait("document.querySelector('.lead').innerText.includes('needs another model')");
    assert!(tab.text("#operation-table").contains("dequeue"));
    tab.fill("input[name=model]", "queue");
    tab.click("nav button", "check");
    tab.wait("document.querySelector('header.bad') && document.getElementById('proof')");
    assert_eq!(inventory(&store), before);
}

#[test]
fn nothing_outside_the_directory_is_served_and_no_stored_script_can_read() {
    let example = Example::empty();
    let store = example.path("store");
    example.unpack("tests/cases/zookeeper-lost-write.tar.xz", "store");
    example.write("secret", "the secret");
    example.write("store/page.html", "<script>alert(1)</script>");
    symlink("../secret", store.join("link")).unwrap();
    symlink("..", store.join("up")).unwrap();
    symlink("run", store.join("latest")).unwrap();
    execute(Command::new("mkfifo").arg(store.join("pipe"))).exits(0);
    let server = Server::start(&example, "store");
    let absolute = format!("/{}/secret", example.root().display());
    for path in [
        "/../secret",
        "/%2e%2e/secret",
        "/run/..%2f..%2fsecret",
        "/link",
        "/up/secret",
        "/pipe",
        "/%00",
        &absolute,
    ] {
        assert!(!server.get(path, 404).contains("the secret"));
    }
    server.get("/?compare=/../store/run&compare=/run", 404);
    server.get("/?compare=/run", 400);
    for path in ["/page.html", "/latest/nodes/n1/log"] {
        let response = server.get(path, 200);
        assert!(
            response.contains("Content-Type: text/plain") && response.contains("nosniff"),
            "{response:.500}"
        );
    }
    for (request, status) in [
        ("GET / HTTP/1.1\r\nHost: rebound.example\r\n\r\n", "403"),
        ("GET / HTTP/1.1\r\nHost: localhost.rebound.example:80\r\n\r\n", "403"),
        ("GET / HTTP/1.1\r\nHost: localhost\r\nHost: rebound.example\r\n\r\n", "400"),
        ("GET / HTTP/1.0\r\n\r\n", "403"),
        ("DELETE /run HTTP/1.1\r\nHost: localhost\r\n\r\n", "405"),
        ("\u{1}\r\n\r\n", "400"),
        (&format!("GET /{} HTTP/1.1\r\n", "x".repeat(40_000)), "414"),
        ("HEAD / HTTP/1.1\r\nHost: LOCALHOST:9\r\n\r\n", "200"),
    ] {
        let response = server.send(request);
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")) && !response.contains("<html"),
            "{response}"
        );
    }
    example.run(&format!("serve --store store --port {}", server.host.split(':').nth(1).unwrap())).exits(13);
    example.run("serve").exits(3).reports_error("ordeal-nightly");
    example.run("serve --store missing").exits(3).reports_error("missing");

    // A page would quote a log that is a link.
    let log = store.join("run/nodes/n1/log");
    fs::rename(&log, store.join("kept")).unwrap();
    symlink(example.path("secret"), &log).unwrap();
    assert!(!server.get("/run/report.html", 403).contains("the secret"));
    fs::rename(store.join("kept"), &log).unwrap();

    let Some(mut tab) = Tab::new() else { return };
    example.run("report store/run --again").exits(0);
    let script = "<script>window.read = fetch('/run/plan.json').then(() => 'read', () => 'refused')</script>";
    example.write("store/run/report.html", &(example.read("store/run/report.html") + script));
    tab.open(&server.url("/run/report.html"));
    assert_eq!(tab.eval("window.read.then((result) => [result, origin])"), json!(["refused", "null"]));
    tab.fill("#filter", "f:read");
    tab.wait("location.hash.startsWith('#where=f:read')");
}

#[test]
fn a_run_in_progress_is_followed_in_the_browser_and_in_the_terminal() {
    let Some(mut tab) = Tab::new() else { return };
    let example = Example::empty();
    example.write("faults", "0.5 pause n1 for 0.2\n");
    let mut command = example.command(&format!("{RUN} --time 10m --schedule faults"));
    let mut run = ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    wait_until("the run", || example.path("ordeal-runs/latest/events.jsonl").exists());
    wait_until("its lock", || example.run("list").stdout.contains("running"));
    let output = fs::File::create(example.path("followed")).unwrap();
    let mut follower = ChildGuard(example.command("logs --follow --node n1").stdout(output).spawn().unwrap());
    let server = Server::start(&example, "ordeal-runs");
    assert_eq!(server.get("/?verdict=running", 200).matches("<tr><td>").count(), 1);

    tab.open(&server.url("/latest/report.html"));
    assert_eq!(tab.text("h1"), "Running");
    tab.fill("#filter", "fault:pause");
    tab.wait("/^[1-9].* of /.test(document.getElementById('filter-status').innerText)");
    tab.wait("/starts as pid[^]*fault: pause n1/.test(document.getElementById('live-log').innerText)");
    let status = tab.text("#filter-status");
    tab.wait(&format!("document.getElementById('filter-status').innerText !== {status:?}"));
    wait_until("the followed fault", || example.read("followed").contains("fault: pause n1"));

    kill(Pid::from_raw(run.0.id().cast_signed()), Signal::SIGINT).unwrap();
    run.0.wait().unwrap();
    assert!(follower.0.wait().unwrap().success());
    tab.wait("document.getElementById('picture').dataset.ready");
    assert_eq!(tab.eval("document.getElementById('filter').value"), "fault:pause");
    let of_node =
        |text: &str| Vec::from_iter(text.lines().filter(|line| line.contains(" n1  ")).map(str::to_owned));
    assert_eq!(of_node(&example.read("followed")), of_node(&example.run("logs --follow").exits(0).stdout));
}

/// Returns a history that keeps the search busy for its whole minute: many compare-and-sets may or may not have happened.
fn hard_history() -> String {
    let mut history = String::new();
    let mut add = |process: u64, f: &str, argument: &str, end: &str, result: &str| {
        history += &format!("{{:type :invoke, :f :{f}, :value {argument}, :process {process}}}\n");
        history += &format!("{{:type :{end}, :f :{f}, :value {result}, :process {process}}}\n");
    };
    let mut state = 1_u64;
    let mut value = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % 12
    };
    for process in 10..160 {
        let values = format!("[{} {}]", value(), value());
        add(process, "cas", &values, "info", &values);
    }
    add(0, "write", "0", "ok", "0");
    for _ in 0..150 {
        add(0, "read", "nil", "ok", &value().to_string());
    }
    history
}

#[test]
fn neither_a_hard_history_nor_idle_connections_delay_another_page() {
    let example = Example::empty();
    for (test, history) in [("hard", hard_history().as_str()), ("small", JEPSEN)] {
        let dir = example.path("store").join(test);
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("history.edn"), history).unwrap();
    }
    let server = Server::start(&example, "store");
    let mut visitor = TcpStream::connect(&server.host).unwrap();
    write!(visitor, "GET /hard/report.html HTTP/1.1\r\nHost: {}\r\n\r\n", server.host).unwrap();
    let idle = Vec::from_iter((0..200).map(|_| TcpStream::connect(&server.host).unwrap()));
    let is_waiting = |socket: &TcpStream| {
        socket.set_nonblocking(true).unwrap();
        let has_no_answer = socket.peek(&mut [0]).is_err();
        socket.set_nonblocking(false).unwrap();
        has_no_answer
    };

    server.get("/small/report.html?model=queue", 200);
    wait_until("the oldest idle connection is closed", || !is_waiting(&idle[0]));
    assert!(is_waiting(&idle[199]), "the page did not wait for the idle connections to time out");

    // A check that had used up its time would give a page with the verdict `unknown`.
    visitor.shutdown(std::net::Shutdown::Write).unwrap();
    let mut response = String::new();
    visitor.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 503 "), "{response:.300}");
}

#[test]
fn two_runs_are_compared() {
    let example = Example::empty();
    example.write("faults", "0.3 on answer 5: kill n1 for 0.5\n");
    let run = format!("{RUN} --time 1s --node-arg=--quota-bytes=");
    example
        .run(&format!("{run}700000000 --op-timeout 100ms --seed 1 --store before --schedule faults"))
        .exits(0);
    example.run(&format!("{run}900000000 --seed 2 --store after --faults none")).exits(0);
    for (store, line) in
        [("before", "PANIC at index 17 <b>\x1b[2J\n"), ("after", "all is well at index 18\n")]
    {
        let log = format!("{store}/latest/nodes/n1/log");
        example.write(&log, &format!("{}{line}both have {} of these\n", example.read(&log), store.len()));
    }
    // One node has no failover, so this writes what a larger cluster would have measured.
    let schedule = example.read("before/latest/schedule");
    example.write("before/latest/schedule", &format!("set failover 158ms\n{schedule}"));
    let as_set = json(&example.run("compare before/latest after/latest --json").exits(0).stdout);
    assert_eq!(as_set["settings"]["failover"], json!(["158ms", null]));
    let mut result = json(&example.read("before/latest/verdict.json"));
    result["coverage"]["failover_ms"] = json!(158);
    example.write("before/latest/verdict.json", &result.to_string());

    // The kill made the node refuse connections, and each of those errors belongs to it.
    let failures = example.run("show before/latest --json --where outcome:fail,unknown").exits(0).stdout;
    assert!(!failures.is_empty());
    for failure in failures.lines().map(json) {
        assert!(failure["function"].is_string() && failure["outcome"] != "ok", "{failure}");
        let error = failure["error"].as_str().unwrap();
        assert!(
            !error.contains("127.0.0.1") && (failure["node"] == "n1" || !error.contains("last: ")),
            "{failure}"
        );
    }
    let compared = json(&example.run("compare before/latest after/latest --json").exits(0).stdout);
    assert_eq!(
        (&compared["settings"]["seed"], &compared["faults"]["kill"]),
        (&json!(["1", "2"]), &json!([1, 0]))
    );
    assert!(["nodes", "failover"].iter().all(|name| compared["settings"][name].is_null()), "{compared}");
    assert_eq!(compared["outcomes"][1]["exit"], 0);
    assert!(compared["errors"].as_object().unwrap().values().any(|counts| counts[0] != 0 && counts[1] == 0));
    assert!(compared["latency"]["read"][1]["p50_ms"].as_f64().unwrap() > 0.0);
    assert!(compared["templates"][0][0]["template"].as_str().unwrap().starts_with("PANIC at index #"));
    let templates = compared["templates"].to_string();
    assert!(templates.contains("all is well") && !templates.contains("both have"), "{templates}");
    let text = example.run("compare before/latest after/latest").exits(0).stdout;
    assert!(text.contains("PANIC at index") && !text.contains('\x1b'), "{text}");
    assert!(text.contains("700000000") && text.contains("900000000"), "{text}");
    example.run("compare before/latest missing").exits(3).reports_error("missing");

    let Some(mut tab) = Tab::new() else { return };
    let server = Server::start(&example, ".");
    tab.open(&server.url("/"));
    tab.click("input[value^='/before']", "");
    tab.click("input[value^='/after']", "");
    tab.click("button", "compare");
    tab.wait("document.querySelector('.pairs')");
    assert!(tab.text(".pairs").contains("PANIC at index # <b>"));
    assert_eq!(
        tab.eval("[...document.querySelectorAll('mark')].some((mark) => mark.textContent === '900000000')"),
        true
    );

    // The default read level says nothing about most systems. All outages stand together, and each says what it measures.
    tab.open(&server.url("/before/latest/report.html"));
    assert!(!tab.text(".about").contains(" reads"), "{}", tab.text(".about"));
    let metrics = tab.text("#metrics");
    assert!(metrics.contains("without any success") && metrics.contains("of writes alone"), "{metrics}");
    assert!(!tab.text("#coverage .numbers").contains("outage"));
}
