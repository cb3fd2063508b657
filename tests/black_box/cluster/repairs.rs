//! Changing and repairing an existing local cluster.

use test_support::Need;

use super::manual_faults::Cluster;
use crate::systems::containers::{Project, User};
use crate::wait_until;

const NOTES: &str = r#"
name = "notes"
path = ["/usr/bin"]
ports = { client = 8000 }
parameters = { sync = ["never", "always"], format = "v1" }
files = { "server.conf" = "sync={{ sync }} on {{ name }}", state = "new" }
init = [{ command = ["touch", "{{ format }}"] }]
process = [{ command = ["sh", "-c", "test -e torn && { echo bad log; exit 1; }; exec python3 -Sm http.server 8000"] }]
"#;

const READ_ONLY_SYSTEM: &str = r#"
name = "store"
path = ["/usr/bin"]
workloads = ["register"]
ports = { client = 4000 }
client = { builtin = "json" }
process = [{ command = ["python3", "-S", "{{ here }}/server.py"] }]
start_timeout = "15s"
"#;

/// Refuses every request while its directory has the file `read-only`.
const READ_ONLY_SERVER: &str = r#"
import json, os, socketserver
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            reply = {"type": "fail", "error": "read-only"} if os.path.exists("read-only") else {"type": "ok", "value": None}
            self.wfile.write(json.dumps({"id": json.loads(line)["id"], **reply}).encode() + b"\n")
socketserver.ThreadingTCPServer(("", 4000), Handler).serve_forever()
"#;

fn notes(nodes: u32) -> Option<Cluster> {
    let project = Project::without_images(&[Need::SimulatedDisks, Need::Command("ls /usr/bin/python3")])?;
    project.write("notes.toml", NOTES);
    Some(Cluster::up(project, User::OneId, &format!("--system notes.toml --simulated-disk --nodes {nodes}")))
}

#[test]
fn a_new_parameter_reaches_the_files_or_is_refused() {
    let Some(cluster) = notes(1) else { return };
    cluster.run("exec n1 -- sed -i s/new/used/ state").exits(0);
    cluster.run("down").exits(0);

    let stored = cluster.0.read("ordeal-cluster/system.toml");
    let dir = cluster.0.path("ordeal-cluster");
    let refused =
        cluster.run(&format!("up --detach --system notes.toml --set format=v2 --dir {}", dir.display()));
    refused.exits(13).reports_error("--set format");
    assert_eq!(cluster.0.read("ordeal-cluster/system.toml"), stored);

    cluster.start("--system notes.toml --set sync=always");
    cluster.prints("exec n1 -- cat server.conf", "sync=always on n1");
    cluster.prints("exec n1 -- cat state", "used");
    cluster.run("down").exits(0);

    cluster.start("--system notes.toml").stderr_has("warning: sync was \"always\"");
    cluster.prints("exec n1 -- cat server.conf", "sync=never");
}

#[test]
fn a_new_parameter_needs_no_system_and_keeps_the_edits_of_a_file() {
    let Some(project) = Project::without_images(&[Need::KernelNetwork]) else { return };
    let system = r#"
        name = "keys"
        parameters = { a = 1, b = 1 }
        files = { conf = "a={{ a }} at {{ ip }}\nb={{ b }}\n" }
        init = [{ command = ["sh", "-c", "echo key=made >> conf"] }]
        [[role]]
        name = "db"
        process = [{ command = ["sleep", "1000"] }]
    "#;
    project.write("keys.toml", system);
    let cluster = Cluster::up(project, User::Ordinary, "--system keys.toml --set b=2");
    cluster.run("down").exits(0);
    cluster.start("--set a=3");
    let conf = || cluster.0.read("ordeal-cluster/n1/data/conf");
    assert!(conf().starts_with("a=3 at ") && conf().ends_with("\nb=2\nkey=made\n"), "{}", conf());

    cluster.run("exec n1 -- sed -i s/b=2/b=own/ conf").exits(0);
    cluster.run("down").exits(0);
    let before = conf();
    cluster.try_start("--set a=4 --set b=4").exits(13).reports_error("has been edited");
    cluster.try_start("--set c=4").exits(2).reports_error("unknown parameter");
    assert_eq!(conf(), before);
}

#[test]
fn a_node_that_cannot_start_leaves_the_others_running() {
    let Some(cluster) = notes(2) else { return };
    cluster.run("exec n2 -- touch torn").exits(0);
    cluster.run("down").exits(0);
    cluster.start("").stderr_has("warning: n2 did not start");
    assert_eq!(cluster.states(), "up crashed: exit code 1");
    cluster.run("exec n2 -- rm torn").exits(0);
    cluster.run("start n2").exits(0);
    assert_eq!(cluster.states(), "up up");
}

#[test]
fn exec_has_a_terminal_and_reaches_the_disk_after_a_power_loss() {
    let Some(cluster) = notes(1) else { return };
    cluster.check_terminal("n1");
    // A command that uses the disk must not keep it from being unmounted, whether the node is up or down.
    cluster.0.write("stay.sh", "echo $1 >> note; sync note .; touch ../../../$1; exec sleep 100");
    for (state, end) in [("up", "fault power n1"), ("down", "down")] {
        std::thread::scope(|scope| {
            let guest = scope.spawn(|| cluster.run(&format!("exec n1 -- sh ../../../stay.sh {state}")));
            wait_until("the command runs", || cluster.0.path(state).exists());
            cluster.run(end).exits(0);
            assert_ne!(guest.join().unwrap().code, Some(0));
        });
    }
    assert_eq!(cluster.0.read("ordeal-cluster/n1/data/note"), "up\ndown\n");
}

#[test]
fn the_store_serves_without_a_node_that_refuses_its_files() {
    let Some(project) = Project::without_images(&[]) else { return };
    let cluster = Cluster::up(project, User::Ordinary, "--net proxy");
    cluster.run("down").exits(0);
    cluster.0.write("ordeal-cluster/n1/data/identity", "damaged");
    cluster.start("--net proxy").stderr_has("warning: n1 did not start");
    assert_eq!(cluster.states(), "crashed: exit code 13 up up");
    cluster.0.run(User::Ordinary, "kv put greeting hello --timeout 60s").exits(0);
}

#[test]
#[ignore = "long"]
fn a_store_with_too_few_nodes_to_serve_keeps_running() {
    let Some(project) = Project::without_images(&[]) else { return };
    let cluster = Cluster::up(project, User::Ordinary, "--net proxy --nodes 2");
    cluster.run("exec n1 -- cp data/identity saved").exits(0);
    cluster.run("down").exits(0);
    cluster.0.write("ordeal-cluster/n1/data/identity", "damaged");
    cluster.try_start("--net proxy").exits(13).reports_error("did not serve");
    cluster.run("exec n1 -- cp saved data/identity").exits(0);
    cluster.run("start n1").exits(0);
    cluster.0.run(User::Ordinary, "kv put greeting hello --timeout 60s").exits(0);
}

#[test]
#[ignore = "long"]
fn a_system_that_refuses_writes_keeps_running() {
    let Some(project) = Project::without_images(&[Need::KernelNetwork, Need::Command("ls /usr/bin/python3")])
    else {
        return;
    };
    project.write("server.py", READ_ONLY_SERVER);
    project.write("store.toml", READ_ONLY_SYSTEM);
    let cluster = Cluster::up(project, User::Ordinary, "--system store.toml --nodes 1");
    cluster.run("exec n1 -- touch read-only").exits(0);
    cluster.run("down").exits(0);
    cluster.try_start("").exits(13).reports_error("no write succeeded");
    cluster.run("exec n1 -- rm read-only").exits(0);
    cluster.run("down").exits(0);
    cluster.start("");
}

#[test]
#[ignore = "long"]
fn a_local_postgres_can_create_a_database() {
    let needs = [Need::KernelNetwork, Need::Command("ls /usr/lib/postgresql/*/bin/postgres")];
    let Some(project) = Project::without_images(&needs) else { return };
    project.write("create.sh", "psql -X -h $NODE_IP -U postgres -c 'create database app'");
    let cluster = Cluster::up(project, User::Ordinary, "--system postgres");
    cluster.prints("exec n1 -- sh ../../../create.sh", "CREATE DATABASE");
}
