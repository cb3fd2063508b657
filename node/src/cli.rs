//! The `ordeal node` commands. Builds a configuration from flags, and reports an error as one line with a
//! hint and an exit code.

mod data;
mod peers;

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use ordeal_client::duration;
use ordeal_client::tls::{NodeTls, NodeTlsArgs};
use ordeal_client::wire::address::resolve as address;
use ordeal_client::wire::{ClusterId, NodeId};
use ordeal_wal::SyncMode;
use tracing::warn;

use crate::config::{NodeConfig, Tuning, UNRESOLVED, parse_size};
use crate::engine::config::{SNAPSHOT_BYTES, SNAPSHOT_ENTRIES};
use crate::inspect;
use crate::server::{Allocator, AllocatorHooks, Server, ServerError};
use crate::stderr;
use crate::storage::{KnownPeers, OperatorError, StorageError, shell_quoted};

/// The node failed while it ran: a failed sync, a failed event loop.
const EXIT_FAILED: u8 = 1;
/// Invalid flags.
const EXIT_USAGE: u8 = 2;
/// The node could not be set up: port in use, directory of another node, no free disk, damaged log.
const EXIT_SET_UP: u8 = 13;

/// The arguments of `ordeal node`.
#[derive(Debug, Args)]
#[command(arg_required_else_help = true, after_help = EXAMPLES)]
pub struct NodeArgs {
    #[command(subcommand)]
    command: NodeCommand,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// Run one node in the foreground until SIGTERM or SIGINT.
    Start(Box<StartArgs>),
    /// Inspect the files of a running or stopped node.
    Inspect(InspectArgs),
    /// Make a backup from the data directories of stopped nodes, such as after losing a majority.
    Backup(data::BackupArgs),
    /// Create one node's data directory for a new cluster from a backup.
    Restore(data::RestoreArgs),
    /// Let a copy of one node's data directory replace the original.
    Adopt(data::AdoptArgs),
}

#[derive(Debug, Args)]
#[command(arg_required_else_help = true, after_help = inspect::EXAMPLES)]
struct InspectArgs {
    #[command(subcommand)]
    command: InspectCommand,
}

#[derive(Debug, Subcommand)]
enum InspectCommand {
    /// Show the WAL's segments, groups, corruption and last entries.
    Wal(inspect::WalArgs),
}

const EXAMPLES: &str = "\
Examples:
  a cluster of one node:
    ordeal node start --id n1 --cluster 00c0ffee00c0ffee --dir data/1 \\
      --listen 127.0.0.1:7101 --member n1=127.0.0.1:7101
  one node of three:
    ordeal node start --id n2 --cluster 00c0ffee00c0ffee --dir data/2 \\
      --listen 127.0.0.1:7102 --member n1=127.0.0.1:7101 \\
      --member n2=127.0.0.1:7102 --member n3=127.0.0.1:7103
  a fourth, and then `ordeal kv member add n4=127.0.0.1:7104`:
    ordeal node start --join --id n4 --cluster 00c0ffee00c0ffee \\
      --dir data/4 --listen 127.0.0.1:7104 --member n4=127.0.0.1:7104
  inspect the WAL of a running node:
    ordeal node inspect wal data/1

--member defines the initial members. After the first start the log does, and the flag only gives addresses.

When it listens it prints one line, `ready n1 127.0.0.1:7101`, with the actual port. Its log goes to stderr; ORDEAL_LOG
sets the level (error, warn, info, debug). Exit codes: 0 stopped by a signal, 1 failed while running, 2 usage, 13 set-up failed.";

/// Flags of `ordeal node start`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
struct StartArgs {
    /// This node, such as n1.
    #[arg(long, value_name = "NODE")]
    id: NodeId,
    /// Cluster id: 16 random hexadecimal digits, the same on all nodes.
    #[arg(long, value_name = "HEX")]
    cluster: ClusterId,
    /// Data directory, created if missing.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Where to listen; port 0 takes any free one.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    listen: SocketAddr,
    /// A member and its advertised address. Repeat for every member, including this node. With --join, this
    /// node alone is enough. The host name of an unreachable peer is looked up again.
    #[arg(long = "member", value_name = "NODE=HOST:PORT", value_parser = peers::parse, required = true)]
    members: Vec<(NodeId, String)>,
    /// Join an existing cluster: start empty and wait for `ordeal kv member add`. Use a new id; a node that
    /// lost its data must never vote under its old one.
    #[arg(long)]
    join: bool,
    /// Connect to a member at this address instead of its advertised one, such as through a proxy.
    #[arg(long = "dial", value_name = "NODE=HOST:PORT", value_parser = peers::parse)]
    dial: Vec<(NodeId, String)>,
    /// Data groups of the cluster, the same on all its nodes.
    #[arg(long, default_value_t = 1)]
    groups: u32,
    /// Initial replicas per data group, placed round-robin; the same on all nodes [default: all nodes]
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// Shards of the cluster, the same on all its nodes.
    #[arg(long, default_value_t = 64)]
    shards: u32,
    /// Changes retained per shard so that watchers can resume; the same on all nodes. Snapshots include them
    /// [default: 262144 / shards, at most 8192]
    #[arg(long, value_name = "N")]
    kept_changes: Option<u32>,
    /// Heartbeat interval.
    #[arg(long, value_name = "TIME", default_value = "50ms", value_parser = duration::parse)]
    heartbeat: Duration,
    /// Minimum election timeout; up to a quarter is added at random. With `--reads lease`, the shortest
    /// timeout of all nodes bounds the lease. After shortening it or disabling leases, wait for the old
    /// timeout before restarting.
    #[arg(long, value_name = "TIME", default_value = "250ms", value_parser = duration::parse)]
    election_timeout: Duration,
    /// Take a snapshot after this many entries.
    #[arg(long, value_name = "N", default_value_t = SNAPSHOT_ENTRIES)]
    snapshot_entries: u64,
    /// Also take a snapshot when the log grows by this many bytes, or by a quarter of the state if that is
    /// more. Up to this much log is kept after compaction, and four times as much for a follower that is
    /// catching up.
    #[arg(long, value_name = "SIZE", default_value_t = SNAPSHOT_BYTES, value_parser = parse_size)]
    snapshot_bytes: u64,
    /// Whether writes are synced. With `never`, data survives a process crash but not a power failure.
    #[arg(long, value_name = "WHEN", default_value = "always")]
    sync: SyncWhen,
    /// How a leader confirms its leadership before a read. `lease` is faster if all nodes use it, and is safe
    /// only if clock rates differ by at most 10% and no machine is suspended.
    #[arg(long, value_name = "HOW", default_value = "quorum")]
    reads: Reads,
    /// Seed of the random timeouts.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also serve the HTTP API, /health, /livez and /metrics. A port alone means 127.0.0.1.
    #[arg(long, value_name = "[IP:]PORT", value_parser = http_address)]
    http: Option<SocketAddr>,
    /// Answer every user of this machine. By default, a loopback port without TLS answers only you and root.
    #[arg(long)]
    share: bool,
    #[command(flatten)]
    tuning: Tuning,
    #[command(flatten)]
    tls: NodeTlsArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Reads {
    /// A majority answers a round of heartbeats first
    Quorum,
    /// A recently acknowledged heartbeat rules out another leader
    Lease,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SyncWhen {
    Always,
    Never,
}

/// Executes the command, in a process whose allocator has these `hooks`.
pub fn run(args: NodeArgs, hooks: AllocatorHooks) -> ExitCode {
    let allocator = Allocator::fit(hooks);
    match args.command {
        NodeCommand::Start(args) => start(*args, allocator),
        NodeCommand::Inspect(InspectArgs { command: InspectCommand::Wal(args) }) => inspect::run(&args),
        NodeCommand::Backup(args) => data::backup(&args),
        NodeCommand::Restore(args) => data::restore(&args),
        NodeCommand::Adopt(args) => data::adopt(&args),
    }
}

fn start(args: StartArgs, allocator: Allocator) -> ExitCode {
    stderr::log();
    let StartArgs { id, tuning, http, share, .. } = args;
    let tls = match NodeTls::load(&args.tls, id) {
        Ok(tls) => tls,
        Err(error) => return fail(&error.to_string(), error.hint(), EXIT_SET_UP),
    };
    let names = args.peer_names();
    let config = match args.into_config() {
        Ok(config) => config,
        Err(error) => return fail(&error, "see: ordeal node start --help", EXIT_USAGE),
    };
    abort_on_panic();
    let mut server = match Server::bind_tuned(&config, tuning, allocator).and_then(with_signals) {
        Ok(server) => server,
        Err(ServerError::Storage(error)) if error.forgot() => {
            return refuse(&config, &error);
        }
        Err(error) => return fail(&error.to_string(), &error.hint(), EXIT_SET_UP),
    };
    if let Some(generation) = server.quarantined_in() {
        warn!("{}", quarantine_hint(&config, generation));
    }
    disable_huge_pages();
    match server
        .follow_names(names)
        .and_then(|()| server.set_access(tls, http, share))
        .and_then(|()| server.address())
    {
        Ok(address) => announce(id, address),
        Err(error) => return fail(&error.to_string(), &error.hint(), EXIT_SET_UP),
    }
    match server.run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error @ ServerError::Disowned { newest, .. }) => {
            let replaced = replacement(&config, newest);
            let hint = format!("start it with its original data directory; otherwise {replaced}");
            fail(&error.to_string(), &hint, EXIT_SET_UP)
        }
        Err(ServerError::Storage(error))
            if !matches!(error.operator_error(), None | Some(OperatorError::Gone)) =>
        {
            refuse(&config, &error)
        }
        Err(error) => fail(&error.to_string(), &error.hint(), EXIT_FAILED),
    }
}

/// Reports a data directory with which the node must not vote.
fn refuse(config: &NodeConfig, error: &StorageError) -> ExitCode {
    let replaced = replacement(config, newest_peer(config));
    let hint = match (error, error.operator_error()) {
        (StorageError::Unreadable { .. }, _) => {
            format!("check its disk and mounts, then restart it; if that fails, {replaced}")
        }
        (_, Some(OperatorError::InitialState { .. })) => {
            format!("{}; or, to keep the data of the others, {replaced}", error.hint())
        }
        (_, Some(_)) => format!("{}; otherwise {replaced}", error.hint()),
        (_, None) => replaced,
    };
    fail(&error.to_string(), &hint, EXIT_SET_UP)
}

/// The ways out of a quarantine.
fn quarantine_hint(config: &NodeConfig, generation: u8) -> String {
    let (dir, before) = (shell_quoted(&config.dir), generation.saturating_sub(1));
    format!(
        "this node neither votes nor serves until all other voters have accepted its copied data directory
hint: if the whole cluster was copied, start all nodes. To go on without some, stop and adopt each of the rest:
  ordeal node adopt {dir} --generation {generation}
hint: if only this node's files were moved, while it was stopped and after it last ran, stop it and run:
  ordeal node adopt {dir} --generation {before}
hint: if older files of this node were put back, stop it; {}",
        replacement(config, newest_peer(config))
    )
}

/// The highest id among this node and the peers that it has met.
fn newest_peer(config: &NodeConfig) -> NodeId {
    KnownPeers::of(&config.dir).ok().and_then(|peers| peers.newest()).unwrap_or(config.node)
}

impl StartArgs {
    /// The peers that this node dials by a host name.
    fn peer_names(&self) -> peers::Hosts {
        let mut hosts = peers::Hosts::from_iter(self.members.clone());
        hosts.extend(self.dial.clone());
        hosts.retain(|&node, host| node != self.id && peers::is_name(host));
        hosts
    }

    fn into_config(self) -> Result<NodeConfig, String> {
        let hosts = unique("--member", self.members)?;
        let members = peers::resolve_members(&hosts, self.id, &self.dir, self.join)?;
        let config = NodeConfig {
            listen: self.listen,
            join: self.join,
            dial: peers::resolve_dial(&unique("--dial", self.dial)?),
            groups: self.groups,
            replicas: self.replicas,
            shards: self.shards,
            kept_changes: self.kept_changes,
            heartbeat: self.heartbeat,
            election_timeout: self.election_timeout,
            snapshot_entries: self.snapshot_entries,
            snapshot_bytes: self.snapshot_bytes,
            sync: match self.sync {
                SyncWhen::Always => SyncMode::Always,
                SyncWhen::Never => SyncMode::Never,
            },
            leases: self.reads == Reads::Lease,
            seed: self.seed,
            ..NodeConfig::new(self.id, self.cluster, self.dir, members)
        };
        config.check().map_err(|error| error.to_string())?;
        Ok(config)
    }
}

/// Returns the commands that replace a member that may have lost state. The new id is higher than any known
/// one, since a reused id would be mistaken for that node at a new address.
fn replacement(config: &NodeConfig, newest: NodeId) -> String {
    let NodeConfig { node, cluster, listen, members, .. } = config;
    let layout = config.layout();
    let others: Vec<String> = members
        .iter()
        .filter(|&(id, address)| id != node && *address != UNRESOLVED)
        .map(|(_, address)| address.to_string())
        .collect();
    if members.len() == 1 && !config.join {
        return "no other node has its data, unless nodes were added later: restore a backup with `ordeal node restore`"
            .to_owned();
    }
    // A joined node's flags list no other members.
    let endpoints = if others.is_empty() { "$ORDEAL_ENDPOINTS".to_owned() } else { others.join(",") };
    let last = members.keys().copied().max().unwrap_or(*node).max(newest);
    // Offset by position, so that nodes replaced at the same time get different ids.
    let position = u32::try_from(members.range(..node).count()).unwrap_or(0);
    let (new, address) = (NodeId(last.0 + 1 + position), members.get(node).unwrap_or(listen));
    let dir = shell_quoted(format!("{}-{new}", config.dir.display()).as_ref());
    let heartbeat = config.heartbeat.as_millis();
    let election_timeout = config.election_timeout.as_millis();
    format!(
        "it must not vote again under its id; replace it by {new}, or any id that was never used:
  ordeal kv member remove {node} --endpoints {endpoints}
  ordeal node start --join --id {new} --cluster {cluster} --dir {dir} --listen {listen} --member {new}={address} \
    {layout} --heartbeat {heartbeat}ms --election-timeout {election_timeout}ms &
  ordeal kv member add {new}={address} --endpoints {endpoints}"
    )
}

fn http_address(text: &str) -> Result<SocketAddr, String> {
    text.parse().map(|port: u16| (Ipv4Addr::LOCALHOST, port).into()).or_else(|_| address(text))
}

fn with_signals(mut server: Server) -> Result<Server, ServerError> {
    server.stop_on_signals()?;
    Ok(server)
}

/// Prints the ready line. A closed stdout is ignored.
fn announce(id: NodeId, address: SocketAddr) {
    tracing::info!(node = %id, %address, "ready");
    let mut stdout = std::io::stdout().lock();
    let _unread = writeln!(stdout, "ready {id} {address}").and_then(|()| stdout.flush());
}

fn fail(error: &str, hint: &str, code: u8) -> ExitCode {
    let mut stderr = std::io::stderr().lock();
    let _unread = writeln!(stderr, "error: {error}\nhint: {hint}");
    ExitCode::from(code)
}

/// Makes a panic on any thread abort the process before anything else is written.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

/// Disables transparent huge pages after recovery, which benefits from them. Zeroing a 2 MiB page would stall
/// the event loop for 1 to 4 ms.
fn disable_huge_pages() {
    if let Err(errno) = nix::sys::prctl::set_thp_disable(true) {
        warn!(%errno, "cannot disable transparent huge pages; expect latency spikes");
    }
}

fn unique<T>(flag: &str, pairs: Vec<(NodeId, T)>) -> Result<BTreeMap<NodeId, T>, String> {
    let mut map = BTreeMap::new();
    for (node, address) in pairs {
        if map.insert(node, address).is_some() {
            return Err(format!("{flag} names {node} twice"));
        }
    }
    Ok(map)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_read_or_refused_with_an_example() {
        assert!(peers::parse("n2=127.0.0.1:7102").is_ok());
        for text in ["n2", "2=127.0.0.1:7102", "n2=localhost", "n2=127.0.0.1", "n2=store:port"] {
            assert!(peers::parse(text).is_err(), "{text}");
        }
        let twice = vec![peers::parse("n2=127.0.0.1:1").unwrap(), peers::parse("n2=127.0.0.1:2").unwrap()];
        assert_eq!(unique("--member", twice), Err("--member names n2 twice".to_owned()));
    }
    #[derive(Debug, clap::Parser)]
    struct Line {
        #[command(subcommand)]
        command: NodeCommand,
    }

    #[test]
    fn the_replacement_commands_can_be_pasted() {
        let members = (1..=3).map(|id| {
            (NodeId(id), SocketAddr::from(([127, 0, 0, 1], 7100 + u16::try_from(id).unwrap_or(0))))
        });
        let config = NodeConfig::new(NodeId(2), ClusterId(0xc0_ffee), "data/2".into(), members.collect());
        let config = NodeConfig { listen: config.members[&NodeId(2)], groups: 3, ..config };
        let hint_for = |newest| replacement(&config, NodeId(newest)).replace("\\\n", "");
        assert!(hint_for(7).contains("kv member add n9="), "n7 is known only from its handshake");
        let hint = hint_for(2);
        let lines: Vec<&str> = hint.lines().skip(1).map(str::trim).collect();
        let [remove, start, add] = lines[..] else { panic!("three commands: {hint}") };
        let endpoints = "--endpoints 127.0.0.1:7101,127.0.0.1:7103";
        assert_eq!(remove, format!("ordeal kv member remove n2 {endpoints}"));
        assert_eq!(add, format!("ordeal kv member add n5=127.0.0.1:7102 {endpoints}"));
        let start = start.strip_suffix(" &").expect("the next command is pasted while it runs");
        let line = <Line as clap::Parser>::try_parse_from(start.split_whitespace().skip(1)).expect(start);
        let NodeCommand::Start(args) = line.command else { panic!("{start} starts a node") };
        let new = args.into_config().expect("flags that make sense");
        assert_eq!((new.node, new.join, new.listen), (NodeId(5), true, config.listen));
        assert_eq!((new.cluster, new.groups, new.shards), (config.cluster, 3, config.shards));
        assert_ne!(new.dir, config.dir);
    }
}
