//! Notes what the nodes of a new cluster can do. Only that is required of them after a fault.
//!
//! A node that is missed here may later be stuck unnoticed. So time alone never shows that a node lacks an ability: it
//! must also have been asked often enough.

use std::time::{Duration, Instant};

use anyhow::ensure;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_system::NodeRole;
use ordeal_workload::progress::Sample;

use super::abilities::{Abilities, Ability};
use super::{Check, LONG_WAIT, stall_limit};

/// How long the nodes of a new cluster get to show what they can do, on top of the time of their start.
const BASELINE_TIME: Duration = Duration::from_secs(1);
/// How long they get if the answers come slowly, on top of twice the time of their start.
const BASELINE_TIME_MAX: Duration = Duration::from_secs(15);
/// A node that lacks an ability is asked at least this often.
const POLLS_MIN: u32 = 5;

impl Check<'_> {
    /// Waits until a new cluster serves, and notes what its nodes can do.
    pub(crate) fn take_baseline(mut self) -> anyhow::Result<()> {
        let wait = self.cluster.supervisor().waits().begin("the cluster to take a write");
        self.state.probes.connect(self.cluster, self.run.spec.settings(), Duration::ZERO)?;
        let (nodes, limit) = (self.cluster.nodes(), stall_limit(self.run, self.cluster));
        let serves = self.poll_until(nodes, nodes, limit, |check| check.survey.takes_writes);
        ensure!(serves || (self.give_up)(), "the cluster does not serve within {} s", limit.as_secs());
        wait.set("each node to answer its probes");
        // A node that caches the first value for ever must not pass for one that shows new writes.
        self.survey = self.state.probes.renew_marker(&self.survey);
        let (began, (least, most)) = (Instant::now(), self.baseline_times());
        for polls in 1.. {
            self.poll(nodes, nodes);
            let limit = if polls < POLLS_MIN { most } else { least };
            if self.shows_everything() || began.elapsed() >= limit || (self.give_up)() {
                break;
            }
            self.pause();
        }
        (self.state.baseline, self.state.pids) = (self.survey.shown.clone(), self.survey.pids.clone());
        nodes.iter().for_each(|&node| _ = self.state.baseline.add(Ability::Runs, node));
        // A node that has applied nothing, unlike the others of its role, has not joined yet. It must still do so.
        for &node in nodes {
            if let Some((_, 0, _)) = self.survey.lag(node) {
                self.state.baseline.add(Ability::Applies, node);
            }
        }
        self.keep_simultaneous_readers();
        Ok(())
    }

    /// Leaves in the baseline only as many readers as answer in one poll. If only the leader reads and has changed
    /// meanwhile, two nodes have shown that ability, but never at the same time.
    fn keep_simultaneous_readers(&mut self) {
        let is_read = |ability| matches!(ability, Ability::Reads | Ability::ShowsWrites);
        let nodes = self.cluster.nodes();
        let readers = self.state.baseline.count(Ability::Reads);
        if readers <= 1 {
            return;
        }
        let began = Instant::now();
        let (least, most) = self.baseline_times();
        let mut best = Abilities::default();
        for polls in 1.. {
            self.survey.shown.retain(|ability, _| !is_read(ability));
            self.poll(nodes, nodes);
            if self.survey.shown.count(Ability::Reads) > best.count(Ability::Reads) {
                best = self.survey.shown.clone();
            }
            let count = best.count(Ability::Reads);
            let limit = if polls < POLLS_MIN || count == 0 { most } else { least };
            if count >= readers || began.elapsed() >= limit || (self.give_up)() {
                break;
            }
            self.pause();
        }
        if (1..readers).contains(&best.count(Ability::Reads)) {
            self.state.baseline.retain(|ability, _| !is_read(ability));
            for &node in nodes {
                for ability in [Ability::Reads, Ability::ShowsWrites] {
                    if best.has(ability, node) {
                        self.state.baseline.add(ability, node);
                    }
                }
            }
        }
    }

    /// If no probe can read, waits until the clients have shown which nodes answer them.
    pub(crate) fn sample_clients(mut self) {
        let Some(clients) = self.clients.filter(|_| self.needs_clients()) else { return };
        let nodes = &self.cluster.serving_nodes();
        let sample = |node| clients.progress.locked().sample(node);
        clients.progress.locked().watch(nodes, Instant::now());
        let (least, most) = self.baseline_times();
        let is_sampled = || {
            let is_settled = |&node: &NodeId| match sample(node) {
                Sample::Reliable | Sample::NoClient => true,
                Sample::Unreliable => self.since.elapsed() >= least,
                Sample::Doubtful | Sample::TooSmall => false,
            };
            let awaits_write = clients.writes() == 0
                && self.since.elapsed() < BASELINE_TIME + self.cluster.supervisor().start_time();
            !awaits_write && nodes.iter().all(is_settled)
        };
        let wait = self.cluster.supervisor().waits().begin("the first answers to the clients");
        while !is_sampled() && self.since.elapsed() < most && !(self.give_up)() {
            if let Some(node) =
                nodes.iter().find(|&&node| matches!(sample(node), Sample::Doubtful | Sample::TooSmall))
            {
                wait.set(&format!("{node} to answer enough requests before the first fault"));
            }
            self.pause();
        }
        // A workload that is not built in may run out of writes that can succeed.
        self.state.had_writes = clients.writes() > 0 && self.run.workloads[0].builtin().is_some();
        self.state.unchecked_nodes =
            nodes.iter().copied().filter(|&node| sample(node) == Sample::TooSmall).collect();
    }

    /// Returns the shortest and the longest wait for a node that does not show an ability.
    fn baseline_times(&self) -> (Duration, Duration) {
        let start_time = self.cluster.supervisor().start_time();
        (BASELINE_TIME + start_time.min(LONG_WAIT), BASELINE_TIME_MAX + 2 * start_time)
    }

    /// Returns whether each probe of the system has been answered, and by all nodes of a role or by none.
    fn shows_everything(&self) -> bool {
        let (shown, capabilities) = (&self.survey.shown, self.cluster.system().capabilities());
        let is_uniform_in = |role: &NodeRole, ability| {
            [0, role.nodes.len()].contains(&role.nodes.iter().filter(|&&it| shown.has(ability, it)).count())
        };
        let probes = [
            (Ability::ReportsStatus, capabilities.reports_leader),
            (Ability::Applies, capabilities.reports_applied),
            (Ability::Reads, capabilities.takes_probe_writes && capabilities.takes_probe_reads),
        ];
        probes.into_iter().all(|(ability, is_declared)| {
            (!is_declared || shown.count(ability) > 0)
                && self.cluster.roles().iter().all(|role| is_uniform_in(role, ability))
        }) && shown.count(Ability::Reads) == shown.count(Ability::ShowsWrites)
    }
}
