//! The processes under measurement.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ordeal_client::wire::{GroupStatus, NodeStatus, RoleName, WriteOp};
use ordeal_client::{CONTROLLER, Client, ClientConfig, Operation, Pipeline, status};

use super::TIMEOUT;

pub const NODES: usize = 3;
/// The most log entries after the snapshot of a quiesced group.
const QUIESCED_ENTRIES_MAX: u64 = 100_000;

/// Three node processes, killed on drop.
pub struct Cluster {
    pub dir: tempfile::TempDir,
    addresses: Vec<SocketAddr>,
    pub nodes: Vec<Child>,
    /// Extra flags for each node.
    flags: &'static [&'static str],
}

impl Cluster {
    pub fn start(flags: &'static [&'static str]) -> Cluster {
        let parent = std::env::var_os("ORDEAL_BENCH_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
        let dir = tempfile::tempdir_in(parent).expect("a directory");
        let free = || TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let addresses = (0..NODES).map(|_| free().expect("a free port")).collect();
        let mut cluster = Cluster { dir, addresses, nodes: Vec::new(), flags };
        cluster.nodes = (0..NODES).map(|index| cluster.node(index)).collect();
        cluster.settled();
        cluster
    }

    pub fn node(&self, index: usize) -> Child {
        let mut node = self.spawn(index);
        ready(&mut node);
        node
    }

    pub fn spawn(&self, index: usize) -> Child {
        let name = |index: usize| format!("n{}", index + 1);
        let mut command = Command::new(env!("CARGO_BIN_EXE_ordeal"));
        command.args(["node", "start", "--cluster", "00000000000bec4e", "--id", &name(index)]);
        command.args(self.flags);
        command.args(["--listen", &self.addresses[index].to_string()]);
        command.arg("--dir").arg(self.dir.path().join(name(index)));
        for (index, address) in self.addresses.iter().enumerate() {
            command.args(["--member", &format!("{}={address}", name(index))]);
        }
        command.env("ORDEAL_LOG", "error").stdout(Stdio::piped()).spawn().expect("the node starts")
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.addresses.iter().map(SocketAddr::to_string).collect()
    }

    pub fn client(&self) -> Client {
        let config = ClientConfig { deadline: TIMEOUT, ..ClientConfig::new(self.endpoints()) };
        Client::new(config).expect("a client")
    }

    /// Writes many keys through a pipeline.
    pub fn put_many(
        &self,
        connections: usize,
        in_flight: usize,
        entries: u64,
        key: impl Fn(u64) -> Vec<u8>,
        bytes: usize,
    ) {
        // A long deadline tolerates elections on a busy machine.
        let config = ClientConfig { deadline: TIMEOUT, ..ClientConfig::new(self.endpoints()) };
        let mut pipeline = Pipeline::new(config, connections).expect("a client");
        let (mut submitted, mut completed) = (0, 0);
        while completed < entries {
            while submitted < entries && pipeline.in_flight() < in_flight {
                let (key, op) = (key(submitted), WriteOp::Put(vec![7; bytes]));
                pipeline.submit(submitted, Operation::Write { key, op }).expect("the pipeline has capacity");
                submitted += 1;
            }
            pipeline.turn(Duration::from_millis(10)).expect("sockets");
            while let Some(completion) = pipeline.done() {
                completion.outcome.expect("a put");
                completed += 1;
            }
        }
    }

    /// Waits until all nodes follow one leader and have caught up with it.
    pub fn settled(&self) -> usize {
        let started = Instant::now();
        loop {
            let query_status = |address: &SocketAddr| status(&address.to_string(), TIMEOUT).ok();
            let all: Vec<NodeStatus> = self.addresses.iter().filter_map(query_status).collect();
            let groups: Vec<_> = all.iter().filter_map(data).collect();
            let leader = groups.iter().position(|group| group.role == RoleName::Leader);
            let is_caught_up = |leader: usize| {
                groups
                    .iter()
                    .all(|group| group.term == groups[leader].term && group.applied == groups[leader].last)
            };
            if let Some(leader) = leader.filter(|&leader| groups.len() == NODES && is_caught_up(leader)) {
                return leader;
            }
            assert!(started.elapsed() < TIMEOUT, "the nodes do not agree on a leader");
            std::thread::park_timeout(Duration::from_millis(5));
        }
    }

    /// Waits until the cluster is quiesced and few entries follow the snapshots.
    pub fn wait_until_quiesced(&self) {
        let started = Instant::now();
        let is_quiesced = |address: &SocketAddr| {
            let node = status(&address.to_string(), TIMEOUT).ok();
            let group = node.as_ref().and_then(data);
            group.is_some_and(|group| {
                group.is_quiesced && group.applied < group.snapshot + QUIESCED_ENTRIES_MAX
            })
        };
        while !self.addresses.iter().all(is_quiesced) {
            assert!(started.elapsed() < TIMEOUT, "the group does not quiesce");
            std::thread::park_timeout(Duration::from_millis(5));
        }
    }

    pub fn end(&mut self) {
        self.nodes.iter_mut().for_each(|node| drop(node.kill().and_then(|()| node.wait())));
    }

    /// Returns each node's CPU time since its start. On a busy machine it is more reliable than wall time.
    pub fn cpu(&self) -> String {
        self.nodes.iter().map(cpu_of).collect::<Vec<_>>().join(", ")
    }

    /// Returns the memory and disk usage of the first node.
    pub fn footprint(&self) -> String {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", self.nodes[0].id())).unwrap_or_default();
        let memory =
            status.lines().find(|line| line.starts_with("VmRSS")).unwrap_or("VmRSS unknown").to_owned();
        let disk = bytes_below(&self.dir.path().join("n1")) >> 20;
        format!("{}, {disk} MiB on disk", memory.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.end();
    }
}

/// Returns the user and system time of a process. /proc counts them in hundredths of a second.
pub fn cpu_of(node: &Child) -> String {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.id())).unwrap_or_default();
    // The name ends at the last parenthesis. User and system time are the 12th and 13th fields after it.
    let words = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11);
    let hundredths: u64 = words.take(2).filter_map(|word| word.parse::<u64>().ok()).sum();
    format!("{:.2} s of CPU", Duration::from_millis(hundredths * 10).as_secs_f64())
}

pub fn ready(node: &mut Child) {
    let mut line = String::new();
    let stdout = node.stdout.take().expect("piped");
    BufReader::new(stdout).read_line(&mut line).expect("a line");
    assert!(line.starts_with("ready "), "the node says `{line}`");
}

fn bytes_below(path: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(path) else {
        return path.metadata().map_or(0, |metadata| metadata.len());
    };
    entries.flatten().map(|entry| bytes_below(&entry.path())).sum()
}

/// The first data group of a node.
fn data(node: &NodeStatus) -> Option<&GroupStatus> {
    node.groups.iter().find(|group| group.group != CONTROLLER)
}
