//! Three hosts in network namespaces, each with Debian's `sshd` and a node that Ordeal has not started.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use test_support::{Need, require};

use crate::support::example::Example;
use crate::{CommandOutput, ORDEAL, build_of_ordeal, execute, json, wait_until};

const HOSTS: &str = r#"
[hosts]
exec = ["ssh", "-F", "ssh-config", "{{ host }}"]
kill = ["pkill", "-KILL", "-x", "SERVER"]
start = ["{{ here }}/start", "{{ id }}"]
pause = ["pkill", "-STOP", "-x", "SERVER"]
resume = ["pkill", "-CONT", "-x", "SERVER"]
log = ["tail", "-F", "{{ here }}/h{{ id }}/log"]
"#;
const STORE_ENDPOINTS: &str = "10.88.0.1:7101,10.88.0.2:7101,10.88.0.3:7101";

/// The hosts, and a directory with the file `system.toml` that lists them.
pub(super) struct Hosts {
    /// The hosts end with its input.
    owner: Child,
    pub(super) example: Example,
}

impl Hosts {
    pub(super) fn with_etcd() -> Option<Hosts> {
        if !require(&[Need::Program("etcd"), Need::Program("curl")]) {
            return None;
        }
        let peers = [1, 2, 3].map(|number| format!("n{number}=http://10.88.0.{number}:2380")).join(",");
        let server = format!(
            "etcd --name n$1 --data-dir data --initial-cluster {peers} --listen-client-urls http://$ip:2379 \
             --advertise-client-urls http://$ip:2379 --listen-peer-urls http://$ip:2380 \
             --initial-advertise-peer-urls http://$ip:2380"
        );
        let hosts = Hosts::start("etcd", "", &server)?;
        wait_until("etcd takes a write", || {
            hosts.etcd("put", r#"{"key":"azA=","value":"b2xk"}"#).contains("revision")
        });
        Some(hosts)
    }

    pub(super) fn with_store() -> Option<Hosts> {
        let members = [1, 2, 3].map(|number| format!("--member n{number}=10.88.0.{number}:7101")).join(" ");
        let server = format!(
            "{ORDEAL} node start --id n$1 --cluster 00000000000000a1 --dir data --listen $ip:7101 {members}"
        );
        let hosts = Hosts::start("ordeal", ":7101", &server)?;
        wait_until("the store takes a write", || hosts.kv("put k0 old").code == Some(0));
        Some(hosts)
    }

    /// Returns an `ordeal` command on the machine from which the hosts are reached.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = self.beside(ORDEAL);
        command.args(line.split(' '));
        command
    }

    pub(super) fn run(&self, line: &str) -> CommandOutput {
        execute(&mut self.command(line))
    }

    #[track_caller]
    pub(super) fn json(&self, line: &str, code: i32) -> Value {
        json(&self.run(&format!("{line} --json")).exits(code).stdout)
    }

    pub(super) fn kv(&self, line: &str) -> CommandOutput {
        self.run(&format!("kv {line} --endpoints {STORE_ENDPOINTS}"))
    }

    /// Sends a request to etcd's key-value API, and returns the reply.
    pub(super) fn etcd(&self, function: &str, body: &str) -> String {
        let url = format!("http://10.88.0.1:2379/v3/kv/{function}");
        execute(self.beside("curl").args(["-s", "--noproxy", "*", "-m", "5", "-d", body, &url])).stdout
    }

    /// Returns what a run has left on the hosts: rules, temporary files, and processes that are stopped or follow a log.
    pub(super) fn leftovers(&self) -> String {
        let script = "PATH=$PATH:/usr/sbin; iptables -S | grep ORDEAL; ls $TMPDIR; ps -eo stat=,comm= | grep -E '^T| tail$'; true";
        let ask = |number| {
            execute(self.beside("ssh").args(["-F", "ssh-config", &format!("10.88.0.{number}"), script]))
                .exits(0)
                .stdout
        };
        [1, 2, 3].map(ask).concat()
    }

    fn start(preset: &str, port: &str, server: &str) -> Option<Hosts> {
        // `sshd` separates privileges with users that only real root has.
        let as_root = Need::Command("test $(id -u) = 0");
        if !require(&[Need::KernelNetwork, Need::PidNamespace, Need::Program("sshd"), as_root]) {
            return None;
        }
        test_support::cluster_slots(2);
        let example = Example::empty();
        let start = format!(
            "#!/bin/sh\ncd \"$(dirname \"$0\")/h$1\" || exit\nip=10.88.0.$1\n{server} </dev/null >>log 2>&1 &\n"
        );
        example.write_program("start", &start);
        // This is from before the run, and must not count as its crash.
        example.write("h1/log", "panic: long ago\n");
        let nodes = [1, 2, 3].map(|number| format!("10.88.0.{number}{port}"));
        let hosts = HOSTS.replace("SERVER", preset);
        example.write("system.toml", &format!("preset = \"{preset}\"\nnodes = {nodes:?}\n{hosts}"));
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]);
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/hosts/up")).current_dir(example.root());
        let owner = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("unshare starts");
        let mut hosts = Hosts { owner, example };
        let mut line = String::new();
        BufReader::new(hosts.owner.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "ready\n");
        Some(hosts)
    }

    fn beside(&self, program: &str) -> Command {
        let network = format!("--net=/proc/{}/ns/net", self.owner.id());
        let mut command = build_of_ordeal("nsenter".as_ref(), [&network, program]);
        command.current_dir(self.example.root());
        command
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        // This closes its input first.
        let _reaped = self.owner.wait();
    }
}
