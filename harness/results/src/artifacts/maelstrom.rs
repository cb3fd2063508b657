//! The metrics of a Maelstrom test: `results.json`, and the `maelstrom` field of its JSON verdict. The names
//! are those of Maelstrom's `results.edn`.

use std::collections::BTreeMap;

use ordeal_lab::router::{MessageCounts, NetworkCounts};
use serde::{Deserialize, Serialize};

/// The metrics that the Gossip Glomers challenges are graded on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Results {
    /// Missing if the harness was killed.
    pub net: Option<Net>,
    pub availability: OkFraction,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload: Option<SetResults>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Net {
    all: Traffic,
    clients: Traffic,
    servers: Traffic,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Traffic {
    send_count: u64,
    recv_count: u64,
    msg_count: u64,
    msgs_per_op: f64,
}

/// The share of all invoked operations that succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct OkFraction {
    pub count: usize,
    pub ok_count: usize,
    pub ok_fraction: f64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetResults {
    pub stable_count: usize,
    pub stale_count: usize,
    pub lost_count: usize,
    /// Milliseconds by quantile.
    pub stable_latencies: BTreeMap<String, u64>,
}

impl Net {
    pub fn of(NetworkCounts { clients, servers }: NetworkCounts, operations: usize) -> Net {
        let traffic = |parts: &[MessageCounts]| {
            let send_count = parts.iter().map(|part| part.send_count).sum();
            let recv_count = parts.iter().map(|part| part.recv_count).sum();
            let msgs_per_op = send_count as f64 / operations.max(1) as f64;
            Traffic { send_count, recv_count, msg_count: send_count, msgs_per_op }
        };
        Net { all: traffic(&[clients, servers]), clients: traffic(&[clients]), servers: traffic(&[servers]) }
    }
}

impl Results {
    /// Returns labels and values for display.
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let net = self.net.map(|Net { all, servers, .. }| {
            let part = |it: Traffic| format!("{:.2} ({} messages)", it.msgs_per_op, it.msg_count);
            ("msgs-per-op", format!("servers {}, all {}", part(servers), part(all)))
        });
        let stable = self.workload.iter().filter(|set| set.stable_count > 0).map(|set| {
            let names = [("0.5", "median"), ("0.95", "p95"), ("0.99", "p99"), ("1", "max")];
            let quantiles = names.into_iter().filter_map(|(quantile, name)| {
                Some(format!("{name} {} ms", set.stable_latencies.get(quantile)?))
            });
            ("stable after", Vec::from_iter(quantiles).join(", "))
        });
        let OkFraction { count, ok_count, ok_fraction } = self.availability;
        let availability = ("availability", format!("{ok_fraction:.4} ({ok_count} of {count} succeeded)"));
        net.into_iter().chain(stable).chain([availability]).collect()
    }
}
