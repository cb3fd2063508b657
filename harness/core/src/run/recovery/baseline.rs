//! Notes what the nodes of a new cluster can do. Only that is required of them after a fault.

use std::time::Duration;

use anyhow::ensure;

use super::abilities::Ability;
use super::{Check, LONG_WAIT};
use crate::system::NodeRole;

/// How long the nodes of a new cluster get to show what they can do, on top of the time of their start.
const BASELINE_TIME: Duration = Duration::from_secs(1);

impl Check<'_> {
    /// Waits until a new cluster serves, and notes what its nodes can do.
    pub(in crate::run) fn take_baseline(mut self) -> anyhow::Result<()> {
        self.state.probes.connect(self.cluster, self.run.spec.settings(), Duration::ZERO)?;
        let (nodes, limit) = (self.cluster.nodes(), self.run.stall_limit(self.cluster));
        let serves = self.poll_until(nodes, nodes, limit, |check| check.survey.takes_writes);
        ensure!(serves || (self.give_up)(), "the cluster does not serve within {} s", limit.as_secs());
        // A node that caches the first value for ever must not pass for one that shows new writes.
        self.survey = self.state.probes.renew_marker(&self.survey);
        let is_uniform = |check: &Self| {
            let count = |ability| check.survey.shown.count(ability);
            let is_uniform_in = |role: &NodeRole, ability| {
                [0, role.nodes.len()]
                    .contains(&role.nodes.iter().filter(|&&it| check.survey.shown.has(ability, it)).count())
            };
            check
                .cluster
                .roles()
                .iter()
                .all(|it| is_uniform_in(it, Ability::Applies) && is_uniform_in(it, Ability::Reads))
                && count(Ability::Reads) == count(Ability::ShowsWrites)
        };
        self.poll_until(nodes, nodes, BASELINE_TIME + self.cluster.start_time.min(LONG_WAIT), is_uniform);
        (self.state.baseline, self.state.pids) = (self.survey.shown.clone(), self.survey.pids.clone());
        nodes.iter().for_each(|&node| _ = self.state.baseline.add(Ability::Runs, node));
        Ok(())
    }

    /// If no probe can read, waits until the clients get answers, and notes the nodes that give them.
    pub(in crate::run) fn sample_clients(mut self) {
        let Some(clients) = self.clients.filter(|_| self.needs_clients()) else { return };
        let (service, nodes) = (&clients.service, &self.cluster.serving_nodes());
        service.watch(nodes);
        let is_sampled = || clients.writes() > 0 && nodes.iter().all(|&node| service.is_sampled(node));
        while !is_sampled()
            && self.since.elapsed() < BASELINE_TIME + self.cluster.start_time
            && !(self.give_up)()
        {
            self.pause();
        }
        // A workload that is not built in may run out of writes that can succeed.
        self.state.had_writes = clients.writes() > 0 && self.run.workloads[0].builtin().is_some();
        for &node in nodes.iter().filter(|&&node| service.is_reliable(node)) {
            self.state.baseline.add(Ability::Serves, node);
        }
    }
}
