//! Node status in the Prometheus text format.

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::wire::{Alarm, GroupStatus, NodeStatus, RoleName, Usage, Vitals};

type Gauge<T> = (&'static str, &'static str, fn(&T) -> u64);

const NODE_GAUGES: &[Gauge<NodeStatus>] = &[
    ("uptime_seconds", "Time since the node started.", |node| node.uptime_ms / 1000),
    ("wal_size_bytes", "Size of the write-ahead log on disk.", |node| node.log_disk_bytes),
    ("configuration", "Number of the newest shard configuration.", |node| node.configuration),
];

const GROUP_GAUGES: &[Gauge<GroupStatus>] = &[
    ("is_leader", "Whether this replica leads.", |group| (group.role == RoleName::Leader).into()),
    ("has_leader", "Whether this replica knows a leader.", |group| group.leader.is_some().into()),
    ("term", "Current Raft term.", |group| group.term),
    ("last_index", "Last index in the log.", |group| group.last),
    ("commit_index", "Highest committed index.", |group| group.commit),
    ("applied_index", "Highest applied index.", |group| group.applied),
    ("snapshot_index", "Index of the newest snapshot.", |group| group.snapshot),
    ("snapshot_size_bytes", "Size of the newest snapshot.", |group| group.snapshot_bytes),
    ("corrupt_entries", "Corrupt entries that await repair.", |group| group.lost),
    ("voters", "Voting members.", |group| group.voters.len() as u64),
    ("shards", "Shards owned.", |group| group.shards),
    ("migrations", "Shard migrations in progress.", |group| group.moves.len() as u64),
    ("keys", "Keys stored.", |group| group.keys),
    ("sessions", "Open client sessions.", |group| group.sessions),
];

const USAGE_GAUGES: &[Gauge<Usage>] = &[
    ("data_size_bytes", "Size of the data that counts towards the quota.", |usage| usage.data_bytes),
    ("quota_bytes", "The limit on the size of the data.", |usage| usage.quota_bytes),
    ("quota_alarm", "Whether the quota is reached.", |usage| usage.alarms.contains(&Alarm::Quota).into()),
    ("disk_full_alarm", "Whether the disk is full.", |usage| usage.alarms.contains(&Alarm::DiskFull).into()),
];

/// Their values are in milliseconds, and are rendered in seconds.
const TIME_GAUGES: &[Gauge<Vitals>] = &[
    ("disk_write_seconds", "Time that a recent write to the log took.", |vitals| vitals.disk_write_ms),
    ("longest_turn_seconds", "Longest recent turn of the event loop.", |vitals| vitals.longest_turn_ms),
];

/// An endpoint and its answers, if any.
pub(super) struct Endpoint<'a> {
    pub(super) address: &'a str,
    pub(super) status: Option<NodeStatus>,
    pub(super) usage: Option<Usage>,
    pub(super) vitals: Option<Vitals>,
}

/// Renders the endpoints' metrics, and the number of HTTP responses by status code.
pub(super) fn render(endpoints: &[Endpoint<'_>], responses: &BTreeMap<u16, u64>) -> String {
    let mut text = String::new();
    let mut family = |name: &str, kind: &str, help: &str, samples: Vec<(String, u64)>| {
        let _infallible = writeln!(text, "# HELP ordeal_{name} {help}\n# TYPE ordeal_{name} {kind}");
        text.extend(samples.iter().map(|(labels, value)| format!("ordeal_{name}{{{labels}}} {value}\n")));
    };
    let up = endpoints.iter().map(|it| (format!("endpoint={:?}", it.address), it.status.is_some().into()));
    family("up", "gauge", "Whether the node answers.", up.collect());
    let nodes = || endpoints.iter().filter_map(|endpoint| endpoint.status.as_ref());
    for (name, help, value) in USAGE_GAUGES {
        let usages = endpoints.iter().filter_map(|it| Some((it.status.as_ref()?.node, it.usage.as_ref()?)));
        family(
            name,
            "gauge",
            help,
            usages.map(|(node, it)| (format!("node=\"{node}\""), value(it))).collect(),
        );
    }
    for (name, help, value) in NODE_GAUGES {
        let samples = nodes().map(|node| (format!("node=\"{}\"", node.node), value(node)));
        family(name, "gauge", help, samples.collect());
    }
    for (name, help, value) in GROUP_GAUGES {
        let replicas = nodes().flat_map(|node| node.groups.iter().map(|group| (node.node, group)));
        let samples = replicas
            .map(|(node, group)| (format!("node=\"{node}\",group=\"{}\"", group.group), value(group)));
        family(name, "gauge", help, samples.collect());
    }
    let samples = responses.iter().map(|(code, count)| (format!("code=\"{code}\""), *count));
    family("http_responses_total", "counter", "HTTP responses by status code.", samples.collect());
    for (name, help, value) in TIME_GAUGES {
        text += &format!("# HELP ordeal_{name} {help}\n# TYPE ordeal_{name} gauge\n");
        for endpoint in endpoints {
            if let (Some(status), Some(vitals)) = (&endpoint.status, &endpoint.vitals) {
                let seconds = value(vitals) as f64 / 1e3;
                text += &format!("ordeal_{name}{{node=\"{}\"}} {seconds}\n", status.node);
            }
        }
    }
    text
}
