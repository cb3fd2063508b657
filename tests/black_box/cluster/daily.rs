//! Daily work with a local cluster: edits of its file, a start that hangs, logs, rolling restarts, wipes and connections.

use std::io::Write;
use std::net::TcpStream;

use test_support::Need;

use super::manual_faults::Cluster;
use crate::systems::containers::{Project, User};
use crate::{json, wait_until};

/// Each node counts its starts in its directory, and logs the count.
const COUNTER: &str = r#"
name = "counter"
path = ["/usr/bin"]
ports = { client = 4000 }
ready = { log = "^start" }
setup = [{ command = ["touch", "{{ here }}/set-up"] }]

[[process]]
command = ["sh", "-c", "echo >>starts; echo start $(wc -l <starts) at $LEVEL; exec python3 -Sm http.server 4000"]
env = { LEVEL = "info" }
"#;

/// It logs the first line of each connection.
const SINK: &str = r#"
name = "sink"
path = ["/usr/bin"]
ports = { client = 4000 }
publish = ["8000:4000"]
files."sink.py" = """
import socket
listener = socket.create_server(("", 4000), backlog=512)
while True:
    with listener.accept()[0] as connection:
        print(connection.makefile().readline(), end="", flush=True)
"""
process = [{ command = ["python3", "-S", "sink.py"] }]
"#;

/// A second network reaches the first one's loopback ports over a link, as Windows does under WSL.
const OUTER_CLIENT: &str = r#"
unshare -n sleep 100 & outer=$!
trap 'kill $outer; ./ordeal cluster down' EXIT
until [ "$(readlink /proc/$outer/ns/net)" != "$(readlink /proc/$$/ns/net)" ]; do sleep 0.05; done
ip link set lo up
ip link add inner type veth peer name outer netns $outer
ip link set inner up
echo 1 >/proc/sys/net/ipv4/conf/inner/route_localnet
ip route del local 127.0.0.0/8 table local
ip route add 127.0.0.2 dev inner
nsenter -t $outer -n sh -ec 'echo 1 >/proc/sys/net/ipv4/conf/outer/route_localnet
  ip address add 127.0.0.2/8 dev outer scope global; ip link set outer up'
./ordeal cluster up --detach --system sink.toml --nodes 1
nsenter -t $outer -n bash -c 'exec 3<>/dev/tcp/127.0.0.1/8000; echo stranger >&3; cat <&3 || true'
timeout 30 sh -c 'until ./ordeal cluster logs | grep -q "hint: .*--share"; do sleep 0.1; done'
test -z "$(./ordeal cluster logs n1 --grep stranger)"
"#;

fn counter(nodes: u32) -> Option<Cluster> {
    let project = Project::without_images(&[Need::KernelNetwork, Need::Command("ls /usr/bin/python3")])?;
    project.write("counter.toml", COUNTER);
    Some(Cluster::up(project, User::Ordinary, &format!("--system counter.toml --nodes {nodes}")))
}

#[test]
fn a_start_follows_the_edited_file_and_outlives_its_loss() {
    let Some(cluster) = counter(1) else { return };
    cluster.0.edit("counter.toml", "info", "debug");
    cluster.run("restart n1").exits(0).stderr_has("counter.toml");
    cluster.run("down").exits(0);
    cluster.start("").stderr_has("counter.toml has changed");
    cluster.prints("logs n1", "start 3 at debug");

    cluster.run("down").exits(0);
    cluster.0.edit("counter.toml", "ready", "raedy");
    cluster.try_start("").exits(3).stderr_has("raedy");
    std::fs::remove_file(cluster.0.path("counter.toml")).unwrap();
    cluster.start("").stderr_has("counter.toml is gone");
    cluster.prints("logs n1", "start 4 at debug");
}

#[test]
fn a_cluster_that_is_still_starting_can_be_watched_and_stopped() {
    let Some(cluster) = counter(1) else { return };
    cluster.run("down").exits(0);
    cluster.0.edit("counter.toml", r#"{ log = "^start" }"#, "{ log = 'never' }\nstart_timeout = '10m'");
    std::thread::scope(|scope| {
        let start = scope.spawn(|| cluster.try_start(""));
        wait_until("the node logs", || cluster.run("logs n1").stdout.contains("start 2"));
        assert_eq!(cluster.states(), "starting");
        cluster.run("down").exits(0);
        assert_ne!(start.join().unwrap().code, Some(0));
    });
    assert_eq!(cluster.0.read("ordeal-cluster/n1/data/starts"), "\n\n");
}

#[test]
fn the_logs_show_a_rolling_restart_on_one_clock() {
    let Some(cluster) = counter(2) else { return };
    cluster.run("restart all --rolling").exits(0);
    let lines = Vec::from_iter(cluster.run("logs --json").exits(0).stdout.lines().map(json));
    let time_of = |node: Option<&str>, text: &str| {
        let is_it = |line: &&serde_json::Value| {
            line["node"].as_str() == node && line["text"].as_str().unwrap().contains(text)
        };
        lines.iter().find(is_it).and_then(|line| line["at_ns"].as_u64()).expect(text)
    };
    let times = [
        time_of(Some("n2"), "start 1"),
        time_of(None, "stop n1"),
        time_of(Some("n1"), "start 2"),
        time_of(None, "stop n2"),
        time_of(Some("n2"), "start 2"),
    ];
    assert!(times.is_sorted(), "{lines:?}");
    assert_eq!(cluster.run("logs --grep start.2").exits(0).stdout.lines().count(), 2);
}

#[test]
fn a_node_or_the_whole_cluster_starts_anew_after_a_wipe() {
    let Some(cluster) = counter(2) else { return };
    let starts = |node: &str| cluster.0.read(&format!("ordeal-cluster/{node}/data/starts")).len();
    cluster.run("restart all").exits(0);
    cluster.run("wipe n2").exits(0);
    assert_eq!([starts("n1"), starts("n2")], [2, 1]);
    cluster.run("wipe n7").exits(13).reports_error("n7");

    std::fs::remove_file(cluster.0.path("set-up")).unwrap();
    cluster.run("wipe all").exits(0);
    assert_eq!([starts("n1"), starts("n2")], [1, 1]);
    assert!(cluster.0.path("set-up").exists());
    assert_eq!(cluster.states(), "up up");

    cluster.run("down").exits(0);
    cluster.run("wipe all").exits(0);
    assert!(!cluster.0.path("ordeal-cluster/n1/data").exists());
}

/// Without root, the kernel may forget the client's user before a busy machine has asked for it.
#[test]
fn no_line_of_an_owner_who_closes_at_once_is_lost_in_silence() {
    let Some(project) = Project::without_images(&[Need::KernelNetwork, Need::Command("ls /usr/bin/python3")])
    else {
        return;
    };
    project.write("sink.toml", &SINK.replace("publish", "# publish"));
    let cluster = Cluster::up(project, User::OneId, "--system sink.toml --nodes 1");
    let status = json(&cluster.run("status --json").exits(0).stdout);
    for _ in 0..300 {
        TcpStream::connect(status["address"].as_str().unwrap()).unwrap().write_all(b"hello\n").unwrap();
    }
    wait_until("all lines arrive, or the log says why not", || {
        let logs = cluster.run("logs").stdout;
        logs.matches("hello").count() == 300 || (logs.contains("hello") && logs.contains("--share"))
    });
}

#[test]
fn a_client_from_outside_the_kernel_is_refused_with_the_remedy() {
    let needs = [Need::KernelNetwork, Need::Command("ls /usr/bin/python3 && unshare -rn true")];
    let Some(project) = Project::without_images(&needs) else { return };
    project.write("sink.toml", SINK);
    project.write("outer.sh", OUTER_CLIENT);
    project.shell("unset ORDEAL_CLUSTER; unshare -rn sh -ex outer.sh");
}
