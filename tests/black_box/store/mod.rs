//! The built-in store on real nodes: members, shards, watches, copies, quotas, damaged disks and backups.

mod backups;
mod capacity;
mod copies;
mod damage;
mod growth;
mod host_names;
mod inspect;
mod listing;
pub(crate) mod members;
mod mistakes;
mod operating;
mod power;
mod random_resizing;
mod resizing;
mod resizing_safety;
pub(crate) mod shards;
mod sync_latency;
mod volumes;
mod watch;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ordeal_client::wire::WriteOp;
use ordeal_client::{Client, ClientConfig, ListOptions, Operation, Pipeline};

use crate::{ChildGuard, CommandOutput, execute, ordeal};
use members::Cluster;

const TIMEOUT: Duration = Duration::from_secs(30);

type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

fn config(endpoints: &str) -> ClientConfig {
    ClientConfig { deadline: TIMEOUT, ..ClientConfig::new(endpoints.split(',')) }
}

fn client(endpoints: &str) -> Client {
    Client::new(config(endpoints)).unwrap()
}

fn kv(endpoints: &str, args: &[&str]) -> CommandOutput {
    execute(ordeal(["kv", "--endpoints", endpoints]).args(args))
}

/// Starts a process and returns the rest of its first line that begins with `prefix`.
fn spawn_until(command: &mut Command, prefix: &str) -> (ChildGuard, String) {
    let mut child = ChildGuard(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let mut lines = BufReader::new(child.0.stdout.as_mut().unwrap()).lines().map_while(Result::ok);
    let rest = lines.find_map(|line| line.strip_prefix(prefix).map(str::to_owned));
    (child, rest.unwrap_or_else(|| panic!("{command:?} never printed `{prefix}`")))
}

/// The arguments that start a single-node cluster on any free port.
fn single(dir: &Path, cluster: &str) -> Command {
    let mut command = ordeal(["node", "start", "--id", "n1", "--cluster", cluster, "--sync", "never"]);
    command.args(["--listen", "127.0.0.1:0", "--member", "n1=127.0.0.1:0", "--dir"]).arg(dir);
    command
}

/// Starts a node and returns its endpoint.
fn serve(command: &mut Command) -> (ChildGuard, String) {
    spawn_until(command, "ready n1 ")
}

/// Writes `count` keys with this prefix, and returns them.
fn fill(endpoints: &str, prefix: &str, count: usize, value_bytes: usize) -> Contents {
    let entry =
        |number| (format!("{prefix}{number}").into_bytes(), format!("{number:value_bytes$}").into_bytes());
    let contents: Contents = (0..count).map(entry).collect();
    let mut pipeline = Pipeline::new(config(endpoints), 1).unwrap();
    let mut rest = contents.clone().into_iter().peekable();
    while rest.peek().is_some() || pipeline.in_flight() > 0 {
        for (key, value) in rest.by_ref().take(200_usize.saturating_sub(pipeline.in_flight())) {
            pipeline.submit(0, Operation::Write { key, op: WriteOp::Put(value) }).unwrap();
        }
        pipeline.turn(Duration::from_millis(10)).unwrap();
        while let Some(completion) = pipeline.done() {
            completion.outcome.unwrap();
        }
    }
    contents
}

/// Lists keys and values, passing each cursor through its text form. No key may appear twice.
fn listed(client: &mut Client, prefix: &str, limit: u32, mut between_pages: impl FnMut()) -> Contents {
    let mut options = ListOptions::default();
    (options.prefix, options.limit, options.values) = (prefix.into(), limit, true);
    let (mut contents, mut cursor) = (Contents::new(), None);
    loop {
        let page = client.list(&options, cursor.as_ref()).unwrap();
        assert!(page.entries.len() <= limit as usize);
        for entry in page.entries {
            assert!(contents.insert(entry.key, entry.value).is_none(), "a key is listed twice");
        }
        let Some(next) = page.next else { return contents };
        cursor = Some(next.to_string().parse().unwrap());
        between_pages();
    }
}

fn contents(endpoints: &str) -> Contents {
    listed(&mut client(endpoints), "", 1_000, || {})
}

/// Moves a shard to whichever of g1 and g2 does not own it, and waits.
fn migrate(cluster: &Cluster, shard: u32) {
    let owner = client(&cluster.endpoints).configuration(None).unwrap().owners[shard as usize].group;
    let other = format!("g{}", 3 - owner.0);
    cluster.kv(&["shards", "move", &format!("s{shard}"), &other]).exits(0);
}

/// Sets a flag when it is dropped, so that background threads also end if the test fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
