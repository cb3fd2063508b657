//! The context of a script: its cluster, network, clients and measurements.

pub(super) mod admin;
pub(super) mod client;
pub(super) mod expect;
pub(super) mod faults;
pub(super) mod groups;
pub(super) mod load;
pub(super) mod monitor;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_lab::{FaultProfile, ProxyLab};
use ordeal_output::exit::Cause;
use ordeal_output::progress::Screen;
use ordeal_results::artifacts::Measure;
use ordeal_results::artifacts::fault_log::FaultLog;
use ordeal_system::SystemClient;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use self::admin::AdminClient;
use self::client::{ClientFactory, RecordingClient};
use self::monitor::Monitor;
use super::{Halt, Layout, Step};

/// The suite's election timeout, used as a unit of waiting. The store's own is much shorter.
pub(super) const ELECTION: Duration = Duration::from_secs(1);
/// The time limit of a scenario: more than twice the suite's, to allow for busy machines.
const TIME_MAX: Duration = Duration::from_secs(300);

/// A script's handle on the cluster, its clients and its measurements.
pub struct Testbed<'a> {
    pub(super) name: &'static str,
    pub(super) layout: Layout,
    /// The run directory.
    pub(super) dir: &'a Path,
    pub(super) cluster: &'a Cluster,
    pub(super) lab: Arc<ProxyLab>,
    pub(super) factory: ClientFactory,
    pub(super) monitor: &'a Monitor<'a>,
    pub(super) log: FaultLog<'a>,
    pub(super) screen: &'a Screen,
    /// Set when the scenario must stop.
    pub(super) stop: &'a Latch,
    pub(super) began: Instant,
    pub(super) rng: Pcg64Mcg,
    /// The default client. It reaches all nodes and has the agreement timeout.
    pub(super) client: RecordingClient,
    /// The default admin client, created on first use.
    pub(super) admin: Option<AdminClient>,
    /// The number of unique words generated so far.
    pub(super) words: u64,
    /// Clients for stale reads of each node's local state.
    pub(super) local_readers: BTreeMap<NodeId, (SocketAddr, Box<dyn SystemClient>)>,
    /// Nodes that are cut off from all others.
    pub(super) isolated: BTreeSet<NodeId>,
    pub(super) profile: FaultProfile,
    pub(super) requested: RequestedFaults,
    pub(super) faults: ActiveFaults,
    pub(super) measures: Vec<Measure>,
    pub(super) findings: Vec<(Cause, String)>,
}

/// Requested faults whose effect is verified from the proxy's counters at the end.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RequestedFaults {
    pub(super) unreliable: bool,
    pub(super) long_reordering: bool,
    /// Links were cut without probing them.
    pub(super) quick_cuts: bool,
    pub(super) resets: bool,
    /// Migration messages were delayed.
    pub(super) delayed_migration: bool,
    /// Replies to clients were dropped.
    pub(super) dropped_replies: bool,
}

/// The numbers of the active faults in the event log.
#[derive(Debug, Default)]
pub(super) struct ActiveFaults {
    pub(super) cut: Option<usize>,
    pub(super) down: BTreeMap<NodeId, usize>,
    pub(super) paused: BTreeMap<NodeId, usize>,
}

impl Testbed<'_> {
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.cluster.nodes().to_vec()
    }

    /// The size of a majority.
    pub(super) fn majority(&self) -> usize {
        self.cluster.nodes().len() / 2 + 1
    }

    /// All nodes except those in `excluded`.
    pub(super) fn others(&self, excluded: &[NodeId]) -> Vec<NodeId> {
        self.nodes().into_iter().filter(|node| !excluded.contains(node)).collect()
    }

    /// Picks a random node.
    pub(super) fn random_node(&mut self, nodes: &[NodeId]) -> NodeId {
        nodes[self.rng.random_range(0..nodes.len())]
    }

    /// Returns true with a probability of `percent`.
    pub(super) fn random_percent(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    /// Sleeps, and then checks that the script may continue.
    pub(super) fn pause(&self, time: Duration) -> Step {
        if self.stop.wait(time) {
            return Err(Halt::Stopped);
        }
        self.check()
    }

    /// Sleeps for a random time below `ms` milliseconds.
    pub(super) fn pause_up_to(&mut self, ms: u64) -> Step {
        let ms = self.rng.random_range(0..ms.max(1));
        self.pause(Duration::from_millis(ms))
    }

    /// Repeats `attempt` every `interval` until it succeeds. After `limit`, its latest error is returned.
    pub(super) fn retry<T>(
        &self,
        limit: Duration,
        interval: Duration,
        attempt: impl Fn() -> Step<T>,
    ) -> Step<T> {
        let since = Instant::now();
        loop {
            let result = attempt();
            if result.is_ok() || since.elapsed() >= limit {
                return result;
            }
            self.pause(interval)?;
        }
    }

    /// Fails after an interrupt, an invariant violation or a crash, or when time is up.
    pub(super) fn check(&self) -> Step {
        if self.stop.is_set() {
            return Err(Halt::Stopped);
        }
        if let Some(broken) = self.monitor.invariants().broken.first() {
            return Halt::violation(broken.clone());
        }
        // The session reports the crash when it stops the cluster.
        if !self.cluster.processes().crashed().is_empty() {
            return Err(Halt::Stopped);
        }
        if self.began.elapsed() > TIME_MAX {
            return Halt::limit_missed(format!("the scenario took longer than {} s", TIME_MAX.as_secs()));
        }
        Ok(())
    }

    /// Updates the progress line.
    pub(super) fn progress(&self, what: impl FnOnce() -> String) {
        self.screen.progress(|| format!("{}: {}", self.name, what()));
    }

    /// Records a measurement that has no limit.
    pub(super) fn note(&mut self, name: &str, value: f64, unit: &str) {
        self.measure(Measure::new(name, value, unit));
    }

    /// Records a measurement with an upper limit.
    pub(super) fn at_most(&mut self, name: &str, value: f64, limit: f64, unit: &str) {
        self.measure(Measure { at_most: Some(limit), ..Measure::new(name, value, unit) });
    }

    /// Records a measurement with a lower limit.
    pub(super) fn at_least(&mut self, name: &str, value: f64, limit: f64, unit: &str) {
        self.measure(Measure { at_least: Some(limit), ..Measure::new(name, value, unit) });
    }

    /// Keeps the worst measurement of each name.
    fn measure(&mut self, new: Measure) {
        let same = |existing: &&mut Measure| existing.name == new.name;
        match self.measures.iter_mut().find(same) {
            Some(existing) => existing.worsen(&new),
            None => self.measures.push(new),
        }
    }

    /// Records a failure and lets the script continue.
    pub(super) fn report(&mut self, cause: Cause, what: impl Into<String>) {
        self.findings.push((cause, what.into()));
    }
}

/// Converts to milliseconds, rounded to one decimal.
pub(super) fn ms(time: Duration) -> f64 {
    (time.as_secs_f64() * 10_000.0).round() / 10.0
}
