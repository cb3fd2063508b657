//! `ordeal kv status`: queries all endpoints concurrently and lists those that do not answer. `--watch`
//! repeats until it is interrupted or stdout closes.

use std::time::{Duration, Instant};
use std::{io, thread};

use clap::Args;
use serde_json::{Map, Value, json};

use super::outcome::{Printer, line_without_key};
use super::{Exit, milliseconds};
use crate::caller::Caller;
use crate::client;
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::table::align;
use crate::wire::{
    GroupStatus, MoveStage, MoveStatus, NodeId, NodeStatus, PeerMode, PeerStatus, RoleName, Usage, Vitals,
};

const HEADINGS: [&str; 14] = [
    "endpoint",
    "node",
    "group",
    "role",
    "term",
    "leader",
    "commit",
    "keys",
    "applied",
    "log",
    "log bytes",
    "snapshot",
    "digest",
    "sessions",
];
/// Columns shown without `--wide`, which fit an 80-column terminal.
const NARROW: usize = 8;
const PEER_HEADINGS: [&str; 8] = ["leader", "group", "peer", "match", "next", "mode", "in flight", "heard"];

/// The shortest `--interval`.
const INTERVAL_MS_MIN: u64 = 100;
/// The longest `--interval`.
const INTERVAL_MS_MAX: u64 = 3_600_000;

pub(crate) type EndpointStatus<'a> = (&'a str, Result<NodeStatus, ClientError>);

/// What a node reports besides its status. An older one reports less.
#[derive(Default)]
pub(crate) struct Resources {
    pub(crate) usage: Option<Usage>,
    pub(crate) vitals: Option<Vitals>,
}

/// Flags of `ordeal kv status`.
#[derive(Debug, Clone, PartialEq, Args)]
pub(super) struct StatusArgs {
    /// Refresh until Ctrl-C, in place on a terminal
    #[arg(long)]
    watch: bool,
    /// Refresh interval of --watch, like 500ms or 2s (100ms to 1h)
    #[arg(long, default_value = "1s", value_parser = parse_interval, requires = "watch")]
    interval: Duration,
    /// Also show the applied index, log, snapshot, digest and sessions; --json always has them
    #[arg(long)]
    wide: bool,
}

/// Queries all endpoints. Succeeds if at least one answered in the last round.
pub(super) fn status(
    endpoints: &[String],
    timeout: Duration,
    args: &StatusArgs,
    on_terminal: bool,
    printer: &mut Printer<'_>,
) -> Exit {
    loop {
        let started = Instant::now();
        if args.watch && on_terminal && !printer.json {
            printer.clear();
        }
        let exit = query_and_print(endpoints, timeout, args, printer);
        if !args.watch || exit == Exit::Usage || printer.is_closed() {
            return exit;
        }
        thread::sleep(args.interval.saturating_sub(started.elapsed()));
    }
}

fn query_and_print(
    endpoints: &[String],
    timeout: Duration,
    args: &StatusArgs,
    printer: &mut Printer<'_>,
) -> Exit {
    let statuses = query_statuses(endpoints, timeout);
    if let Some((_, Err(error))) =
        statuses.iter().find(|(_, answer)| matches!(answer, Err(ClientError::Config(_))))
    {
        return printer.usage(&error.to_string(), "an endpoint is host:port, like 127.0.0.1:7101");
    }
    let answered = statuses.iter().any(|(_, answer)| answer.is_ok());
    let exit = if answered { Exit::Done } else { Exit::NotDone };
    let resources: Vec<Resources> = statuses.iter().map(|statuses| resources_of(statuses, timeout)).collect();
    if printer.json {
        for (statuses, Resources { usage, vitals }) in statuses.iter().zip(&resources) {
            let mut line = json_of(statuses);
            line.extend(usage.iter().map(|usage| ("usage".to_owned(), json!(usage))));
            line.extend(vitals.map(|vitals| ("vitals".to_owned(), json!(vitals))));
            printer.line(&line, exit);
        }
    } else {
        let mut text = text(&statuses, args);
        for (endpoint, Resources { usage, vitals }) in endpoints.iter().zip(&resources) {
            let alarms = usage.iter().flat_map(|usage| &usage.alarms);
            text.extend(alarms.map(|alarm| format!("{endpoint}  ALARM: {alarm}\n")));
            if let Some(warning) = vitals.and_then(Vitals::warning) {
                text += &format!("{endpoint}  WARNING: {warning}\n");
            }
        }
        printer.result(text.as_bytes(), exit);
    }
    if answered {
        return exit;
    }
    printer
        .diagnostic("error: no node answers\nhint: is the cluster up? `ordeal cluster up` starts one", exit)
}

/// Asks a node that has answered for its resource use.
pub(crate) fn resources_of((endpoint, answer): &EndpointStatus<'_>, timeout: Duration) -> Resources {
    let &Ok(NodeStatus { node, .. }) = answer else { return Resources::default() };
    let dial = [(node, (*endpoint).to_owned())].into();
    let mut caller = Caller::new(ClientConfig { dial, ..ClientConfig::new([*endpoint]) });
    Resources { usage: caller.usage(node, timeout), vitals: caller.vitals(node) }
}

pub(crate) fn query_statuses(endpoints: &[String], timeout: Duration) -> Vec<EndpointStatus<'_>> {
    thread::scope(|scope| {
        let query =
            |endpoint| thread::Builder::new().spawn_scoped(scope, move || client::status(endpoint, timeout));
        let threads: Vec<_> = endpoints.iter().map(|endpoint| (endpoint.as_str(), query(endpoint))).collect();
        // The gateway calls this inside a node, which must survive a lack of threads.
        let join = |(endpoint, thread): (_, io::Result<thread::ScopedJoinHandle<'_, _>>)| match thread {
            Ok(thread) => (endpoint, thread.join().expect("asking for a status does not panic")),
            Err(_) => (endpoint, client::status(endpoint, timeout)),
        };
        threads.into_iter().map(join).collect()
    })
}

fn text(statuses: &[EndpointStatus<'_>], args: &StatusArgs) -> String {
    let mut groups = vec![HEADINGS.map(str::to_owned)];
    let mut peers = vec![PEER_HEADINGS.map(str::to_owned)];
    for (endpoint, answer) in statuses {
        let Ok(status) = answer else { continue };
        // Skip the groups that this node has not joined.
        let with_members = status.groups.iter().filter(|group| !group.members.is_empty());
        let with_members: Vec<&GroupStatus> = with_members.collect();
        let shown = if with_members.is_empty() { status.groups.iter().collect() } else { with_members };
        for group in shown {
            groups.push(row(endpoint, status, group));
            peers.extend(group.peers.iter().map(|peer| peer_row(status, group, peer)));
        }
    }
    let mut text = if args.wide { align(&groups, 0..0) } else { align(&narrow(&groups), 0..0) };
    if peers.len() > 1 {
        text.push('\n');
        text += &align(&peers, 0..0);
    }
    for (endpoint, answer) in statuses {
        match answer {
            Ok(status) if status.groups.is_empty() => {
                text += &format!("{endpoint}  {} hosts no group\n", status.node);
            }
            Ok(_) => {}
            Err(ClientError::Node { reason, .. }) => {
                text += &format!("{endpoint}  does not answer: {reason}\n");
            }
            Err(error) => text += &format!("{endpoint}  does not answer: {error}\n"),
        }
    }
    text
}

fn narrow(rows: &[[String; HEADINGS.len()]]) -> Vec<[String; NARROW]> {
    rows.iter().map(|row| std::array::from_fn(|column| row[column].clone())).collect()
}

fn row(endpoint: &str, status: &NodeStatus, group: &GroupStatus) -> [String; HEADINGS.len()] {
    [
        endpoint.to_owned(),
        status.node.to_string(),
        group.group.to_string(),
        describe_role(group),
        group.term.to_string(),
        group.leader.map_or_else(|| "-".to_owned(), |leader| leader.to_string()),
        group.commit.to_string(),
        group.keys.to_string(),
        group.applied.to_string(),
        format!("{}..{}", group.first, group.last),
        group.log_bytes.to_string(),
        if group.snapshot == 0 {
            "-".to_owned()
        } else {
            format!("{}/{}", group.snapshot, group.snapshot_bytes)
        },
        format!("{:016x}", group.digest),
        group.sessions.to_string(),
    ]
}

/// The role column, such as `follower, quiesced` or `follower, 3 to be repaired`.
fn describe_role(group: &GroupStatus) -> String {
    let quiesced = if group.is_quiesced { ", quiesced" } else { "" };
    let repair = if group.lost > 0 { format!(", {} to be repaired", group.lost) } else { String::new() };
    let moves: Vec<String> = group.moves.iter().map(describe_move).collect();
    let moves = if moves.is_empty() { String::new() } else { format!(", {}", moves.join(" ")) };
    format!("{}{quiesced}{repair}{moves}", role(group.role))
}

/// Formats a migration as `s7→g2`, `s7←g1`, or `s7⇥g2` while the shard is frozen.
fn describe_move(migration: &MoveStatus) -> String {
    let arrow = match migration.stage {
        MoveStage::Leaving => '→',
        MoveStage::Frozen => '⇥',
        MoveStage::Arriving => '←',
    };
    format!("{}{arrow}{}", migration.shard, migration.other)
}

fn peer_row(status: &NodeStatus, group: &GroupStatus, peer: &PeerStatus) -> [String; PEER_HEADINGS.len()] {
    [
        status.node.to_string(),
        group.group.to_string(),
        peer.node.to_string(),
        peer.matched.to_string(),
        peer.next.to_string(),
        mode(peer.mode).to_owned(),
        peer.in_flight.to_string(),
        format!("{} ms ago", peer.heard_ms),
    ]
}

fn json_of((endpoint, answer): &EndpointStatus<'_>) -> serde_json::Map<String, Value> {
    let mut line = line_without_key("status", if answer.is_ok() { "done" } else { "not_done" });
    line.insert("endpoint".into(), json!(endpoint));
    match answer {
        Ok(status) => {
            line.insert("cluster".into(), json!(status.cluster.to_string()));
            line.insert("node".into(), json!(status.node.to_string()));
            line.insert("version".into(), json!(status.version));
            line.insert("uptime_ms".into(), json!(status.uptime_ms));
            line.insert("log_disk_bytes".into(), json!(status.log_disk_bytes));
            line.insert("groups".into(), status.groups.iter().map(json_of_group).collect());
        }
        Err(error) => {
            line.insert("error".into(), json!(error.to_string()));
        }
    }
    line
}

fn json_of_group(group: &GroupStatus) -> Value {
    json!({
        "group": group.group.to_string(),
        "role": role(group.role),
        "at_rest": group.is_quiesced,
        "lost": group.lost,
        "term": group.term,
        "leader": group.leader.map(|leader| leader.to_string()),
        "commit": group.commit,
        "applied": group.applied,
        "first": group.first,
        "last": group.last,
        "log_bytes": group.log_bytes,
        "snapshot": group.snapshot,
        "snapshot_bytes": group.snapshot_bytes,
        "digest": format!("{:016x}", group.digest),
        "keys": group.keys,
        "sessions": group.sessions,
        "members": group.members.iter().map(|(node, _)| node.to_string()).collect::<Vec<_>>(),
        "voters": names(&group.voters),
        "outgoing": names(&group.outgoing),
        "learners": names(&group.learners),
        "addresses": addresses(group),
        "peers": group.peers.iter().map(json_of_peer).collect::<Vec<_>>(),
        "moves": group.moves.iter().map(json_of_move).collect::<Vec<_>>(),
    })
}

pub(super) fn names(nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(ToString::to_string).collect()
}

pub(super) fn addresses(group: &GroupStatus) -> Map<String, Value> {
    group.members.iter().map(|(node, address)| (node.to_string(), json!(address))).collect()
}

fn json_of_move(migration: &MoveStatus) -> Value {
    json!({
        "shard": migration.shard.to_string(),
        "move": migration.id.to_string(),
        "stage": migration.stage,
        "other": migration.other.to_string(),
        "keys": migration.keys,
    })
}

fn json_of_peer(peer: &PeerStatus) -> Value {
    json!({
        "node": peer.node.to_string(),
        "match": peer.matched,
        "next": peer.next,
        "mode": mode(peer.mode),
        "in_flight": peer.in_flight,
        "heard_ms": peer.heard_ms,
    })
}

fn mode(mode: PeerMode) -> &'static str {
    match mode {
        PeerMode::Probe => "probe",
        PeerMode::Replicate => "replicate",
        PeerMode::Snapshot => "snapshot",
    }
}

fn role(role: RoleName) -> &'static str {
    match role {
        RoleName::Follower => "follower",
        RoleName::PreCandidate => "pre-candidate",
        RoleName::Candidate => "candidate",
        RoleName::Leader => "leader",
    }
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    match milliseconds(text)? {
        Some(ms) if (INTERVAL_MS_MIN..=INTERVAL_MS_MAX).contains(&ms) => Ok(Duration::from_millis(ms)),
        _ => Err("expected 100ms to 1h".to_owned()),
    }
}
