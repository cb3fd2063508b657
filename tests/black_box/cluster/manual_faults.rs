//! Faults by hand in a local cluster of any system, as an ordinary user, and the schedule that repeats them.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::Value;
use test_support::Need;

use crate::access::kill_all;
use crate::systems::containers::{Project, User};
use crate::{CommandOutput, json, wait_until};

const SHOP: &str = r#"
name = "shop"

[[role]]
name = "web"
count = 2
ports = { client = 8000 }
process = [{ command = ["python3", "-Sm", "http.server", "8000"], env = { GREETING = "hello" } }]

[[role]]
name = "db"
ports = { api = 8001 }
leader = { port = "api", send = "GET / HTTP/1.0\r\n\r\n", expect = "200" }
ready = { log = "^recovered" }
process = [{ command = ["sh", "-c", "(sleep 1; echo recovered; touch recovered) & rm -f recovered; exec python3 -Sm http.server 8001"] }]
"#;

pub(crate) struct Cluster(pub(crate) Project, User);

impl Cluster {
    pub(crate) fn up(project: Project, user: User, flags: &str) -> Cluster {
        let cluster = Cluster(project, user);
        cluster.start(flags);
        cluster
    }

    pub(crate) fn start(&self, flags: &str) -> CommandOutput {
        self.try_start(flags).exits(0)
    }

    /// The absolute path marks the processes.
    pub(crate) fn try_start(&self, flags: &str) -> CommandOutput {
        self.run(format!("up --detach --dir {}/ordeal-cluster {flags}", self.0.root().display()).trim_end())
    }

    pub(crate) fn run(&self, line: &str) -> CommandOutput {
        self.0.run(self.1, &format!("cluster {line}"))
    }

    #[track_caller]
    pub(crate) fn prints(&self, line: &str, text: &str) {
        let output = self.run(line).exits(0).stdout;
        assert!(output.contains(text), "{line}: {output}");
    }

    fn status(&self) -> Vec<Value> {
        self.run("status --json").exits(0).stdout.lines().map(json).collect()
    }

    pub(crate) fn states(&self) -> String {
        Vec::from_iter(self.status().iter().map(|node| node["state"].as_str().unwrap().to_owned())).join(" ")
    }

    /// Checks that programs in a node get Ctrl-C and the window's size from a terminal.
    pub(crate) fn check_terminal(&self, node: &str) {
        self.0.write("terminal.py", include_str!("../../cases/terminal.py"));
        self.0.shell(&format!("python3 terminal.py ./ordeal cluster exec {node} --dir ordeal-cluster --"));
    }

    /// Runs the printed schedule.
    fn replay(&self, code: i32) -> Value {
        self.0.write("faults", &self.run("schedule").exits(0).stdout);
        json(&self.0.run(self.1, "run --schedule faults --json").exits(code).stdout)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        kill_all(self.0.root());
    }
}

fn verified(summary: &Value, kind: &str) -> u64 {
    let mut counts = summary["faults"].as_array().unwrap().iter();
    counts.find(|count| count["kind"] == kind).map_or(0, |count| count["verified"].as_u64().unwrap())
}

#[test]
fn nodes_answer_to_their_names_and_start_waits_for_readiness() {
    let Some(project) = Project::without_images(&[Need::KernelNetwork, Need::Command("ls /usr/bin/python3")])
    else {
        return;
    };
    project.write("shop.toml", &format!("path = ['/usr/bin']\n{SHOP}"));
    let cluster = Cluster::up(project, User::Ordinary, "--system shop.toml");
    let table = cluster.run("status").exits(0).stdout;
    assert!(table.lines().any(|line| line.contains("db1   db") && line.contains("leader")), "{table}");
    cluster.prints("kill leader", "kill leader db1: it is gone");
    cluster.prints("start db", "start db1: ");
    cluster.run("exec db1 -- ls recovered").exits(0);
    cluster.prints("exec web2 -- printenv GREETING", "hello");
    cluster.prints("exec web2 -- hostname", "web2");
    cluster.run("exec web1 -- false").exits(1);
    cluster.run("exec web -- true").exits(2).reports_error("2 nodes");

    cluster.prints("pause web1 web2", "pause web2: ");
    cluster.run("kill web1").exits(0);
    assert_eq!(cluster.states(), "down paused up");
    assert_eq!(cluster.status()[0]["in_force"], serde_json::json!(["pause web2", "kill web1"]));
    cluster.run("kill web1").exits(13).reports_error("web1 is down");
    cluster.prints("exec web1 -- hostname", "web1");
    cluster.run("exec web2 -- true").exits(13).reports_error("web2 cannot run it");
    cluster.prints("partition web|db", "4 of 4 cut links are silent");
    cluster.prints("partition web1>db1", "1 of 1 cut links are silent");
    cluster.run("heal").exits(0);
    assert_eq!(cluster.states(), "down paused up", "a heal starts nothing");
    cluster.run("restart web").exits(0);
    assert_eq!(cluster.states(), "up up up");
    assert_eq!(cluster.status()[0]["in_force"], serde_json::json!([]));

    cluster.run("kill cache").exits(2).reports_error("cache").stderr_has("db (db1)");
    cluster.run("fault explode web1").exits(2).reports_error("explode");
    cluster.run("fault power db1").exits(13).reports_error("simulated disk");
    cluster.0.run(cluster.1, "kv get a").exits(2).reports_error("runs shop");
    cluster.run("down").exits(0);
    cluster.prints("logs db", "recovered");
    cluster.prints("schedule", "cut n1 n2 <> n3 for");
    cluster.run("up --simulated-disk").exits(13).reports_error("real disks");
}

#[test]
#[ignore = "long"]
fn a_power_loss_of_redis_loses_what_was_not_synced_and_its_schedule_replays() {
    let Some(project) = Project::without_images(&[Need::SimulatedDisks, Need::Program("redis-server")])
    else {
        return;
    };
    let cluster =
        Cluster::up(project, User::OneId, "--system redis --nodes 1 --set appendfsync=no --simulated-disk");
    let redis = |command: &str| {
        let mut stream = TcpStream::connect(cluster.status()[0]["address"].as_str().unwrap()).unwrap();
        write!(stream, "{command}\r\n").unwrap();
        // Until Redis listens, the forwarded port closes without a reply.
        BufReader::new(stream).lines().next().and_then(Result::ok).unwrap_or_default()
    };
    for command in
        ["CONFIG SET appendfsync always", "SET synced 1", "CONFIG SET appendfsync no", "SET unsynced 1"]
    {
        assert_eq!(redis(command), "+OK");
    }
    cluster.prints("fault power n1", "not synced are lost");
    cluster.run("start n1").exits(0);
    wait_until("Redis has loaded its file", || redis("PING") == "+PONG");
    assert_eq!([redis("EXISTS synced"), redis("EXISTS unsynced")], [":1", ":0"]);

    assert_eq!(redis("SET later 1"), "+OK");
    cluster.run("down").exits(0);
    assert_eq!(verified(&cluster.replay(10), "power"), 1);
    cluster.start("");
    wait_until("Redis has loaded its file", || redis("PING") == "+PONG");
    assert_eq!(redis("EXISTS synced later"), ":2");

    kill_all(cluster.0.root());
    cluster.start("").stderr_has("as its last `down` left them");
    cluster.run("down").exits(0);
}

#[test]
#[ignore = "long"]
fn the_store_takes_every_kind_of_fault_by_hand() {
    let Some(project) = Project::without_images(&[Need::SimulatedDisks, Need::Speed]) else { return };
    let cluster = Cluster::up(project, User::OneId, "--simulated-disk");
    let kv = |line: &str| cluster.0.run(cluster.1, &format!("kv {line} --timeout 60s")).exits(0).stdout;
    kv("put greeting hello");
    cluster.prints("fault clocks n1 jump=5000ms", "clocks n1 jump=");
    cluster.prints("fault disk n2 full for 1", "disk n2 full: ");
    wait_until("the timed fault has ended", || {
        cluster.status()[0]["in_force"].as_array().unwrap().len() == 1
    });
    cluster.prints("heal", "reset the clocks of n1");
    cluster.prints("fault power all", "n3: it is gone");
    cluster.run("start n1 n2").exits(0);
    assert_eq!(cluster.status()[0]["in_force"], serde_json::json!(["power n3"]));
    cluster.run("start all").exits(0);
    assert_eq!(kv("get greeting"), "hello\n");
    cluster.run("fault episode figure-8 seed 1").exits(13).reports_error("needs a run");
    cluster.run("down").exits(0);

    let summary = cluster.replay(0);
    assert_eq!(["clocks", "disk", "power"].map(|kind| verified(&summary, kind)), [1, 1, 3]);
    cluster.start("");
    assert_eq!((kv("get greeting"), cluster.states()), ("hello\n".to_owned(), "up up up".to_owned()));
    cluster.run("down").exits(0);
}

#[test]
#[ignore = "long"]
fn a_compose_file_publishes_its_ports_and_exec_enters_its_containers() {
    let Some(project) = Project::needing(&[Need::Program("redis-server")]) else { return };
    project.shell("$EXAMPLES/make_image.py app.tar --package redis-server --package redis-tools");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let service = format!(
        "image: 'docker-archive:app.tar', command: 'redis-server --protected-mode no', ports: ['{port}:6379'], \
         environment: ['A=${{A:-0}}', 'B=${{B:-0}}']"
    );
    project.write("compose.yaml", &format!("services:\n  cache: {{{service}}}\n"));
    let cluster = Cluster::up(project, User::Ordinary, "--compose compose.yaml --set A=1");
    let ping = || {
        let address = cluster.status()[0]["published"]["6379"].as_str().unwrap().to_owned();
        let (mut stream, mut reply) = (TcpStream::connect(&address).unwrap(), [0; 5]);
        stream.write_all(b"PING\r\n").and_then(|()| stream.read_exact(&mut reply)).unwrap();
        assert_eq!(&reply, b"+PONG");
        address
    };
    assert_ne!(ping(), format!("127.0.0.1:{port}"));
    cluster.prints("exec cache -- redis-cli PING", "PONG");
    cluster.run("exec cache -- test -e /usr/bin/dpkg-query").exits(1);
    cluster.check_terminal("cache");
    cluster.run("exec cache -- touch /tmp/note").exits(0);
    cluster.run("kill cache").exits(0);
    cluster.run("exec cache -- rm /tmp/note").exits(0);
    cluster.check_terminal("cache");
    cluster.run("down").exits(0);

    drop(taken);
    let started = cluster.start("--set B=2");
    cluster.prints("exec cache -- printenv A B", "1\n2\n");
    // Another test may have been given the port meanwhile.
    assert_eq!(ping() == format!("127.0.0.1:{port}"), !started.stderr.contains("another port"));
    cluster.run("down").exits(0);
}
