//! Loopback ports and Unix sockets answer only their owner, unless they are shared. The tests need root, in order to act as
//! two other users.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use test_support::{Need, require};

use super::kill_all;
use crate::store::members::ports;
use crate::support::example::Example;
use crate::{ChildGuard, CommandOutput, ORDEAL, execute, processes_of, wait_until};

const ROOT: u32 = 0;
const OWNER: u32 = 61_001;
const OTHER: u32 = 61_002;
/// A user namespace shows every user that it does not map as this one.
const NOBODY: u32 = 65_534;

const NODE: &str = "./ordeal node start --id n1 --cluster 00c0ffee00c0ffee --sync never";

/// A directory in which every user may write, with a copy of the binary.
struct Machine {
    dir: Example,
}

impl Machine {
    fn new() -> Option<Machine> {
        let switch_user = Need::Command("setpriv --reuid 61001 --regid 61001 --clear-groups true");
        if !require(&[switch_user, Need::Program("curl"), Need::Program("ss")]) {
            return None;
        }
        test_support::cluster_slots(1);
        let dir = Example::empty();
        fs::set_permissions(dir.root(), Permissions::from_mode(0o777)).unwrap();
        execute(Command::new("install").args(["-m", "755", ORDEAL]).arg(dir.path("ordeal"))).exits(0);
        Some(Machine { dir })
    }

    /// A shell command of that user. It has the most careless umask, and its processes have the directory in their name.
    fn command(&self, user: u32, line: &str) -> Command {
        let line = line.replace("./ordeal", &format!("{}/ordeal", self.dir.root().display()));
        let mut command = Command::new("setpriv");
        command.args([format!("--reuid={user}"), format!("--regid={user}")]).arg("--clear-groups");
        command.args(["sh", "-c", &format!("umask 0; exec {line}")]).current_dir(self.dir.root());
        command
            .env_clear()
            .env("PATH", "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin")
            .env("HOME", self.dir.root());
        command
    }

    fn run(&self, user: u32, line: &str) -> CommandOutput {
        execute(&mut self.command(user, line))
    }

    /// Starts a server, and returns the last word of its first line.
    fn start(&self, user: u32, line: &str) -> (ChildGuard, String) {
        let mut server = ChildGuard(
            self.command(user, line).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap(),
        );
        let ready =
            BufReader::new(server.0.stdout.take().unwrap()).lines().next().expect("it starts").unwrap();
        (server, ready.rsplit(' ').next().unwrap().to_owned())
    }

    /// Returns the status of a request, or `000` without a response.
    fn http(&self, user: u32, url: &str) -> String {
        self.run(user, &format!("curl -sg -m 60 -o /dev/null -w '%{{http_code}}' '{url}'")).stdout
    }

    /// Whether a node tells that user its status.
    fn answers(&self, user: u32, address: &str) -> bool {
        self.run(user, &format!("./ordeal kv status --timeout 30s --endpoints '{address}'")).code == Some(0)
    }

    /// The addresses at which the processes of this directory listen.
    fn listeners(&self) -> Vec<String> {
        let pids = Vec::from_iter(processes_of(self.dir.root()).iter().map(|(pid, _)| format!("pid={pid},")));
        let table = self.run(ROOT, "ss -Hltnp").exits(0).stdout;
        let ours = table.lines().filter(|row| pids.iter().any(|pid| row.contains(pid)));
        ours.map(|row| row.split_whitespace().nth(3).unwrap().to_owned()).collect()
    }

    /// Returns the endpoint and the gateway of a new cluster of the owner.
    fn up(&self, flags: &str) -> (String, String) {
        let output = self.run(OWNER, &format!("./ordeal cluster up --detach {flags}")).exits(0).stdout;
        let variable =
            |name: &str| output.lines().find_map(|line| line.strip_prefix(&format!("export {name}=")));
        let first = variable("ORDEAL_ENDPOINTS").unwrap().split(',').next().unwrap();
        (first.to_owned(), variable("ORDEAL_HTTP").unwrap_or_default().trim_matches('\'').to_owned())
    }

    fn down(&self) {
        self.run(OWNER, "./ordeal cluster down").exits(0);
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        kill_all(self.dir.root());
    }
}

fn a_cluster_is_private_unless_it_is_shared(machine: &Machine, net: &str) {
    // A directory that exists already keeps its mode.
    machine.run(OWNER, "mkdir ordeal-cluster").exits(0);
    let (endpoint, gateway) = machine.up(&format!("--net {net} --nodes 2"));
    for user in [OWNER, ROOT] {
        assert!(machine.answers(user, &endpoint));
        assert_eq!(machine.http(user, &format!("{gateway}/livez?timeout=30s")), "200");
    }
    assert_eq!(machine.http(OTHER, &format!("{gateway}/v1/kv")), "403");
    let listeners = machine.listeners();
    assert!(listeners.contains(&endpoint), "{listeners:?}");
    for address in listeners {
        assert!(!machine.answers(OTHER, &address), "{address}");
    }
    for command in ["down", "exec n1 -- true"] {
        machine
            .run(OTHER, &format!("./ordeal cluster {command}"))
            .exits(13)
            .reports_error("Permission denied");
    }
    assert_eq!(machine.run(ROOT, "find ordeal-cluster -type s -perm /077").exits(0).stdout, "");
    machine.run(ROOT, "./ordeal cluster status").exits(0);
    machine.down();

    let (endpoint, gateway) = machine.up(&format!("--net {net} --share"));
    machine.run(OTHER, &format!("./ordeal kv put a 1 --timeout 30s --endpoints {endpoint}")).exits(0);
    assert_eq!(machine.http(OTHER, &format!("{gateway}/v1/kv/a?timeout=30s")), "200");
    machine.run(OTHER, "./ordeal cluster down").exits(13).reports_error("Permission denied");
    machine.down();
}

#[test]
fn a_cluster_behind_proxies_is_private_unless_it_is_shared() {
    let Some(machine) = Machine::new() else { return };
    a_cluster_is_private_unless_it_is_shared(&machine, "proxy");
}

#[test]
fn a_cluster_in_namespaces_is_private_unless_it_is_shared() {
    let Some(machine) = Machine::new().filter(|_| require(&[Need::KernelNetwork])) else { return };
    a_cluster_is_private_unless_it_is_shared(&machine, "kernel");
}

#[test]
fn the_ports_of_another_system_are_private_unless_they_are_shared() {
    let needs = [Need::KernelNetwork, Need::Program("redis-server"), Need::Program("redis-cli")];
    let Some(machine) = Machine::new().filter(|_| require(&needs)) else { return };
    let preset = include_str!("../../../harness/system/src/file/presets/redis.toml");
    fs::write(machine.dir.path("system.toml"), format!("publish = [\"6379\"]\n{preset}")).unwrap();
    for (flags, is_shared) in [("--system system.toml --nodes 1", false), ("--share", true)] {
        machine.up(flags);
        let listeners = machine.listeners();
        assert_eq!(listeners.len(), 2, "the client port and the published one");
        for address in listeners {
            let ping =
                |user| machine.run(user, &format!("redis-cli -u redis://{address} ping")).stdout == "PONG\n";
            assert_eq!([ping(OWNER), ping(OTHER)], [true, is_shared], "{address}");
        }
        machine.down();
    }
}

#[test]
fn a_node_on_loopback_is_private_unless_it_is_shared() {
    let Some(machine) =
        Machine::new().filter(|_| require(&[Need::Command("grep -q ' lo$' /proc/net/if_inet6")]))
    else {
        return;
    };
    for (listen, dial, flag) in [
        ("127.0.0.1", "127.0.0.1", ""),
        ("127.0.0.1", "[::ffff:127.0.0.1]", ""),
        ("[::1]", "[::1]", ""),
        ("127.0.0.1", "127.0.0.1", "--share"),
    ] {
        let [port, http] = ports();
        let flags = format!(
            "--listen '{listen}:{port}' --member 'n1={listen}:{port}' --http '{listen}:{http}' {flag}"
        );
        let _node = machine.start(OWNER, &format!("{NODE} --dir data{port} {flags}"));
        let (endpoint, url) = (format!("{dial}:{port}"), format!("http://{dial}:{http}/livez?timeout=30s"));
        assert!(machine.answers(OWNER, &endpoint), "{endpoint}");
        assert_eq!(machine.http(OWNER, &url), "200", "{url}");
        let put = machine.run(OTHER, &format!("./ordeal kv put a 1 --timeout 30s --endpoints '{endpoint}'"));
        if flag.is_empty() {
            put.exits(5).reports_error("--share");
        } else {
            put.exits(0);
        }
        assert_eq!(machine.http(OTHER, &url), if flag.is_empty() { "403" } else { "200" }, "{url}");
    }
}

/// The kernel shows the remains of a closed socket as root's.
#[test]
fn a_request_is_not_executed_for_another_user_who_has_already_left() {
    let Some(machine) = Machine::new() else { return };
    let [port, http] = ports();
    let flags = format!("--dir data --listen 127.0.0.1:{port} --member n1=127.0.0.1:{port} --http {http}");
    let (node, _) = machine.start(OWNER, &format!("{NODE} {flags}"));
    let url = format!("http://127.0.0.1:{http}");
    machine.run(OWNER, &format!("kill -STOP {}", node.0.id())).exits(0);
    machine.run(OTHER, &format!("curl -s -m 1 -X PUT -d lost {url}/v1/kv/key")).exits(28);
    machine.run(OWNER, &format!("kill -CONT {}", node.0.id())).exits(0);
    let metrics = machine.run(OWNER, &format!("curl -s {url}/metrics")).exits(0).stdout;
    assert!(metrics.contains("code=\"403\"} 1"), "{metrics}");
    assert_eq!(machine.http(OWNER, &format!("{url}/v1/kv/key?timeout=30s")), "404");
}

#[test]
fn a_user_namespace_does_not_make_other_users_look_like_the_owner() {
    let Some(machine) = Machine::new().filter(|_| require(&[Need::KernelNetwork])) else { return };
    for (number, (user, wrapper)) in
        [(NOBODY, ""), (OWNER, "unshare -r"), (OWNER, "unshare -U"), (NOBODY, "unshare -c")]
            .into_iter()
            .enumerate()
    {
        let flags = format!("--dir data{number} --listen 127.0.0.1:0 --member n1=127.0.0.1:0");
        let (_node, endpoint) = machine.start(user, &format!("{wrapper} {NODE} {flags}"));
        assert!(!machine.answers(OTHER, &endpoint), "{wrapper}");
        // The owner is still admitted inside the namespace.
        let script = format!(
            "{NODE} --dir own{number} --listen 127.0.0.1:0 --member n1=127.0.0.1:0 >ready{number} & \
            until read _ _ endpoint <ready{number}; do sleep 0.02; done; \
            ./ordeal kv put a 1 --timeout 30s --endpoints $endpoint"
        );
        machine.run(user, &format!("{wrapper} sh -c '({script}) 2>/dev/null'")).exits(0);
    }
}

#[test]
fn results_are_served_only_to_their_owner_unless_they_are_shared() {
    let Some(machine) = Machine::new() else { return };
    for (flag, status) in [("", "403"), ("--share", "200")] {
        let (_server, url) = machine.start(OWNER, &format!("./ordeal serve --store . --port 0 {flag}"));
        assert_eq!([machine.http(OWNER, &url), machine.http(OTHER, &url)], ["200", status]);
    }
}

#[test]
fn the_store_of_a_job_is_private() {
    let Some(machine) = Machine::new() else { return };
    fs::write(machine.dir.path("input"), "word\n").unwrap();
    let job = "./ordeal mr run --input input --output out --mapper 'until test -e go; do sleep 0.02; done; cat' --reducer cat";
    let mut job =
        ChildGuard(machine.command(OWNER, job).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    wait_until("its store listens", || !machine.listeners().is_empty());
    let endpoint = &machine.listeners()[0];
    assert_eq!([machine.answers(OWNER, endpoint), machine.answers(OTHER, endpoint)], [true, false]);
    fs::write(machine.dir.path("go"), "").unwrap();
    assert!(job.0.wait().unwrap().success());
}
