//! Runs the system's maintenance actions at random times, beside the faults.
//!
//! Each pair of an action and a node has a thread, so actions overlap each other, the faults and the recovery from
//! them. The faults make many of them fail, so a failure is only logged and counted. One that never works makes the run weak.
//!
//! An action may be disruptive, as a restart is, and must not keep the cluster down. A thread therefore repeats its
//! action only once an operation has completed, and none begins while a recovery is overdue.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::rng::{Stream, generator};
use ordeal_base::threads::{Lock, alongside};
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Cluster, NodeState};
use rand::RngExt;

use crate::state::RunState;

/// The name of their log, beside those of the nodes.
const LOG: &str = "actions";
/// After an action, its thread rests at least this many times as long. The node must also have time to serve.
const REST_FACTOR: u32 = 3;

/// Runs the actions of a cluster.
pub(crate) struct BackgroundActions<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
}

impl BackgroundActions<'_> {
    /// Runs `faults`, and meanwhile each action at its own mean interval.
    pub(super) fn during<T>(&self, faults: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let Self { run, cluster } = *self;
        let mut names = cluster.system().capabilities().actions;
        names.retain(|name| !run.spec.options.interval_of(name).is_zero());
        if names.is_empty() {
            return faults();
        }
        let (log, _) = cluster.side_log(LOG)?;
        let nodes = &cluster.roles()[0].nodes;
        let pairs = names.iter().flat_map(|name| nodes.iter().map(move |node| (name, *node)));
        let completed = || cluster.completed().get().map_or(0, |count| count());
        let repeat = |(number, (name, node)): (u32, (&String, NodeId)), ended: &Latch| {
            // The actions take the streams of the clients' retries from the far end.
            let mut rng = generator(run.spec.settings().seed, Stream::Retries(u32::MAX - number));
            let mean = run.spec.options.interval_of(name).saturating_mul(nodes.len().try_into()?);
            let mut rest = Duration::ZERO;
            let mut completed_before = None;
            while !ended.wait(rest.max(exponential(mean, rng.random()))) && !run.session.stop.is_set() {
                rest = Duration::ZERO;
                if self.may_run_action(node) && completed_before != Some(completed()) {
                    rest = self.run_action(name, node, &log).saturating_mul(REST_FACTOR);
                    completed_before = Some(completed());
                }
            }
            Ok(())
        };
        alongside((0..).zip(pairs), repeat, faults).map(|(_, result)| result)
    }

    fn may_run_action(&self, node: NodeId) -> bool {
        let run = self.run;
        let is_suspended = run.wants_quiet()
            || run.suspends_actions.load(Ordering::Relaxed)
            || run.recovery.waiting_for().is_some();
        !is_suspended
            && matches!(self.cluster.processes().state(node), NodeState::Up { .. } | NodeState::Paused { .. })
    }

    /// Runs an action, and returns the time that a success took.
    fn run_action(&self, name: &str, node: NodeId, log: &dyn Fn(&str)) -> Duration {
        log(&format!("{name} on {node} begins"));
        let since = Instant::now();
        let answer = self.cluster.system().action(name, node);
        let took = since.elapsed();
        let mut coverage = self.run.coverage.locked();
        let count = coverage.actions.entry(name.to_owned()).or_default();
        match answer {
            Ok(answer) => {
                count.succeeded += 1;
                log(&format!("{name} on {node} is done: {answer}"));
                took
            }
            Err(error) => {
                count.failed += 1;
                let reason = format!("{error:#}");
                let reason = reason.lines().next().unwrap_or_default();
                log(&format!("{name} on {node} did not finish: {reason}"));
                count.last_error = Some(reason.to_owned());
                Duration::ZERO
            }
        }
    }
}

/// Maps a uniform number in `0.0..1.0` to an exponentially distributed time.
fn exponential(mean: Duration, uniform: f64) -> Duration {
    Duration::try_from_secs_f64(-mean.as_secs_f64() * (1.0 - uniform).ln()).unwrap_or(mean)
}
