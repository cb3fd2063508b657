//! The conditions that episodes wait for. Times are multiples of the failover time.
//!
//! A leader counts as replaced only on evidence: a node that did not lead says so to the leader probe, or the
//! clients' writes stop and then resume at the other nodes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::NodeState;
use ordeal_system::{Gauge, GroupView};
use ordeal_workload::Effect;
use rand::RngExt;

use super::{Context, Halt, Step, TIMEOUT_FAILOVERS};

const POLLS_PER_FAILOVER: u32 = 50;
pub(crate) const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);
/// How often a wait looks at the trap.
pub(crate) const TRAP_INTERVAL: Duration = Duration::from_millis(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// Failover times after which a node whose loss has had no effect counts as a follower.
const QUIET_MAX: f64 = 1.5;
/// The share of writes that may fail beyond the usual one in a cluster that has recovered.
const FAILING_MARGIN: f64 = 0.1;
/// An election that is expected gets at least this long, because a busy machine delays it by a fixed time.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// A write is disturbed if it takes this long, on top of ten times its usual latency.
const SLOW_MIN: Duration = Duration::from_millis(100);

/// A node that serves after a fault.
struct Successor {
    node: NodeId,
    since: Instant,
    /// Absent if it merely acknowledges writes.
    evidence: Option<String>,
}

impl Context<'_> {
    pub fn failover(&self) -> Duration {
        self.failover.unit()
    }

    /// Waits for this many failover times, or as much longer or shorter as the episode's conditions say.
    pub fn wait(&self, time: f64) -> Step {
        self.sleep(self.failover().mul_f64(time * self.conditions.stretch()))
    }

    pub fn sleep(&self, time: Duration) -> Step {
        let until = Instant::now() + time;
        loop {
            if self.trap.as_ref().is_some_and(|trap| !trap.hits().is_empty()) {
                return Err(Halt::NotReached);
            }
            if self.run.wants_quiet() {
                return Err(self.not_reached("a command asked for a time without faults"));
            }
            let interval = if self.trap.is_some() { TRAP_INTERVAL } else { POLL_INTERVAL_MAX };
            let (rest, time_left) = (until.saturating_duration_since(Instant::now()), self.time_left());
            let step = interval.min(rest).min(time_left);
            if self.run.session.stop.wait(step) {
                return Err(self.not_reached("the run ended"));
            }
            if time_left.is_zero() {
                return Err(self.not_reached("the episode's time was up"));
            }
            if step == rest {
                return Ok(());
            }
        }
    }

    /// Lets the faults last for this many failover times, but leaves time for the steps after it.
    pub(crate) fn linger(&self, time: f64) -> Step {
        self.sleep(self.failover().mul_f64(time).min(self.time_left() / 2))
    }

    pub(crate) fn wait_up_to(&mut self, time: f64) -> Step {
        let time = self.rng.random_range(0.0..time);
        self.wait(time)
    }

    /// Polls a condition. The caller says what is missing if it does not come true.
    pub fn until<T>(&self, limit: f64, mut condition: impl FnMut() -> Option<T>) -> Step<T> {
        let deadline = self.now() + self.failover().mul_f64(limit);
        loop {
            if let Some(found) = condition() {
                return Ok(found);
            }
            if self.now() >= deadline {
                return Err(Halt::NotReached);
            }
            self.sleep((self.failover() / POLLS_PER_FAILOVER).min(POLL_INTERVAL_MAX))?;
        }
    }

    /// Like [`Context::until`], for a condition that need not come true. It leaves time for the steps after it.
    pub(crate) fn wait_at_most(&self, limit: f64, mut condition: impl FnMut() -> bool) -> Step {
        let left = self.time_left().div_duration_f64(self.failover());
        self.until(limit.min(left / 2.0), || condition().then_some(())).or_else(|_| self.wait(0.0))
    }

    /// Lets clients complete this many writes, for a few failover times at most. Your own episode is not reached if none
    /// completes, so use [`Context::wait`] during an outage.
    pub fn serve(&self, writes: u64) -> Step {
        let (before, writes) = (self.clients.writes(), writes.min(self.writes_max()));
        self.with_writes(|| {
            self.wait_at_most(TIMEOUT_FAILOVERS, || self.clients.writes() - before >= writes)
        })?;
        if writes > 0 && self.clients.writes() == before {
            self.note_no_effect("no write was acknowledged");
        }
        Ok(())
    }

    /// Returns the most writes that are worth a wait: one command, which stands for many, or a second's worth at a low rate.
    pub(super) fn writes_max(&self) -> u64 {
        if self.capabilities.runs_commands { 1 } else { self.settings.rate.into() }
    }

    /// Like [`Context::serve`], for an episode whose goal needs at least one of these writes.
    pub fn commit(&self, writes: u64) -> Step {
        let before = self.clients.writes();
        self.serve(writes)?;
        match self.clients.writes() - before {
            0 => _ = self.not_reached("no write was acknowledged"),
            count => self.note(format!("writes acknowledged: {count}")),
        }
        Ok(())
    }

    /// Probes a node. The invariant monitor sees the answer too.
    pub fn view(&self, node: NodeId) -> Option<GroupView> {
        // A node whose call is held may not answer, and its fault is due.
        let can_answer = || self.is_up(node) && self.cluster.hub().held(node).is_none();
        let address = self.cluster.network().address(node)?;
        if !self.leaders.has_probe || !can_answer() {
            return None;
        }
        let view = self.cluster.membership().view(
            node,
            address,
            self.cluster.clocks().speed().shorten(PROBE_TIMEOUT, PROBE_TIMEOUT / 2),
        )?;
        self.run.monitor.observe(&self.run.session, &view);
        view.groups.into_iter().find(|replica| replica.group == self.group)
    }

    pub fn term(&self, node: NodeId) -> u64 {
        self.view(node).map_or(0, |view| view.term)
    }

    pub fn applied(&self, node: NodeId) -> Option<u64> {
        self.cluster.membership().gauge(node, Gauge::Applied).or_else(|| Some(self.view(node)?.applied))
    }

    /// Lets these nodes apply what the most advanced of them has applied.
    pub(crate) fn catch_up(&self, nodes: &[NodeId]) -> Step {
        let applied = || nodes.iter().map(|&node| self.applied(node));
        let target = applied().max().flatten();
        self.wait_at_most(TIMEOUT_FAILOVERS, || applied().min().flatten() >= target)
    }

    /// Finds the leader that the episode attacks. Of several, that is the first in the episode's order of nodes.
    pub(crate) fn choose_leader(&mut self) -> Step {
        self.leaders.others.clear();
        if !self.leaders.has_probe && !self.role().serves_clients {
            self.leader = self.nodes[0];
            return Ok(());
        }
        if !self.leaders.has_probe {
            // A primary that never changes need not be found again.
            if !self.role().fails_over && self.leaders.is_certain && self.cluster.roles().len() == 1 {
                return Ok(());
            }
            return self.guess_leader();
        }
        if self.leaders.is_sharded {
            self.await_steady_writes()?;
        }
        let claims = self.until(self.timeout_failovers(), || {
            Some(self.claims(&self.nodes)).filter(|claims| !claims.is_empty())
        });
        let mut claims = claims.map_err(|_| self.not_reached("no node claimed to lead"))?;
        if !self.leaders.is_sharded {
            let newest = claims.iter().map(|(_, term)| *term).max();
            claims.retain(|(_, term)| Some(*term) == newest);
        }
        (self.leader, self.leaders.is_certain) = (claims[0].0, true);
        self.leaders.others.extend(claims.into_iter().skip(1));
        // A minority around the leader must not take the leaders of other shards with it.
        self.nodes.sort_by_key(|node| self.leaders.others.contains_key(node));
        self.clients.burst(self.leader);
        Ok(())
    }

    /// Without a probe, aims at the quickest node that takes writes and has not turned out to be a follower.
    fn guess_leader(&mut self) -> Step {
        let first = self.acknowledged(self.timeout_failovers(), &self.nodes)?;
        let since = self.await_steady_writes()?;
        let serving = self.clients.traffic.quickest(since);
        if serving.iter().all(|node| self.leaders.followers.contains(node)) {
            self.leaders.followers.clear();
        }
        let untried = serving.iter().copied().find(|node| !self.leaders.followers.contains(node));
        (self.leader, self.leaders.is_certain) = (untried.unwrap_or(first), serving.len() == 1);
        Ok(())
    }

    /// Waits until writes succeed as usual, and returns since when they do. The end of an earlier outage, such as
    /// that of one shard, must not pass for this episode's failover.
    fn await_steady_writes(&self) -> Step<Instant> {
        let usual = self.baseline.unwrap_or_default();
        let mut since = Instant::now();
        self.wait_at_most(self.timeout_failovers(), || {
            since = Instant::now();
            self.serve(10 * self.nodes.len() as u64).is_err()
                || self.clients.traffic.baseline(Some(since)).failing <= usual.failing + FAILING_MARGIN
        })?;
        Ok(since)
    }

    /// Waits for one of `nodes` to lead or, without a probe, to acknowledge writes.
    pub fn elected(&self, nodes: &[NodeId]) -> Step<NodeId> {
        let successor = self
            .successor(QUIET_MAX, self.timeout_failovers(), nodes)
            .map_err(|_| self.no_successor(nodes))?;
        if successor.evidence.is_none() && !nodes.contains(&self.leader) {
            self.not_reached(format!("the loss of {} caused no failover", self.leader));
        }
        Ok(successor.node)
    }

    /// Like [`Context::elected`], for an election that a correct system may refuse.
    pub(crate) fn elected_within(&self, limit: f64, nodes: &[NodeId]) -> Step<NodeId> {
        self.successor(QUIET_MAX.min(limit), limit, nodes).map(|it| it.node)
    }

    /// Waits for one of `nodes` to acknowledge a write.
    fn acknowledged(&self, limit: f64, nodes: &[NodeId]) -> Step<NodeId> {
        let before = self.acknowledgements(nodes);
        self.with_writes(|| self.until(limit, || self.has_acknowledged(&before)))
            .map_err(|_| self.not_reached("no write was acknowledged"))
    }

    /// Waits for a new leader's first commit or, without a probe, its first acknowledgement.
    pub(crate) fn first_commit(&self, leader: NodeId) -> Step {
        self.commit_within(self.timeout_failovers(), leader)
    }

    /// Like [`Context::first_commit`], for at most this many failover times.
    pub(crate) fn commit_within(&self, limit: f64, leader: NodeId) -> Step {
        let progress = || (self.applied(leader), self.clients.writes_acknowledged(leader));
        let (mut index, writes) = progress();
        let has_advanced = || {
            let now = progress();
            // A probe that answers only now and then shows no commit.
            index = index.or(now.0);
            (now.0 > index || now.1 > writes).then_some(())
        };
        self.with_writes(|| self.until(limit, has_advanced))
            .map_err(|_| self.not_reached(format!("{leader} committed nothing")))?;
        self.note(format!("{leader} committed"));
        Ok(())
    }

    /// Lets clients send reads to the leader that was replaced, for this many failover times.
    pub(crate) fn read_at_deposed(&self, time: f64) -> Step {
        self.wait(time)?;
        let (node, before) = self.last_deposed.ok_or(Halt::NotReached)?;
        match self.clients.reads_sent(node) - before {
            0 => _ = self.not_reached(format!("no read was sent to {node} after it was replaced")),
            count => self.note(format!("reads sent to {node} after it was replaced: {count}")),
        }
        Ok(())
    }

    /// Waits for one of `nodes` to campaign in a term after `term`.
    pub fn candidate(&self, nodes: &[NodeId], term: u64) -> Step<NodeId> {
        let found = self
            .until(self.timeout_failovers(), || nodes.iter().copied().find(|&node| self.term(node) > term));
        let candidate =
            found.map_err(|_| self.not_reached(format!("no node reported a term after {term}")))?;
        self.note(format!("{candidate} is in a term after {term}"));
        Ok(candidate)
    }

    /// Waits until one of `nodes` has replaced `old` as leader and has served some writes.
    pub fn replaced(&mut self, old: NodeId, nodes: &[NodeId]) -> Step<NodeId> {
        let successor = self
            .successor(QUIET_MAX, self.timeout_failovers(), nodes)
            .map_err(|_| self.no_successor(nodes))?;
        self.succeed(old, &successor)
    }

    /// Like [`Context::replaced`] for the episode's leader, which fell silent at `since`, and times the failover.
    /// While the failover time is unknown, this waits far longer. A time that `is_rough` does not end the search.
    pub(crate) fn measure_failover(
        &mut self,
        since: Instant,
        nodes: &[NodeId],
        is_rough: bool,
    ) -> Step<NodeId> {
        // The clients may not notice a failover that closed connections set off, so that proves nothing.
        let is_conclusive = !is_rough || self.leaders.is_certain;
        let needs_measurement = self.failover.needs_measurement() && is_conclusive;
        let (mut quiet, mut limit) = (QUIET_MAX, self.timeout_failovers());
        if needs_measurement {
            let limits = self.failover.attempt_limits();
            self.extend(limits.1);
            limit = limits.1.div_duration_f64(self.failover());
            quiet = if self.leaders.is_certain { limit } else { limits.0.div_duration_f64(self.failover()) };
        }
        self.is_measuring = true;
        let successor = self.successor(quiet, limit, nodes);
        self.is_measuring = false;
        match successor.as_ref().ok().filter(|it| it.evidence.is_some()) {
            Some(successor) if is_rough => {
                self.failover.note_rough(successor.since.saturating_duration_since(since));
            }
            Some(successor) => {
                self.failover.note(successor.since.saturating_duration_since(since));
                if self.role_index == super::roles::timed_role(self.cluster.roles()) {
                    self.run.coverage.locked().failover_ms =
                        self.failover.median().and_then(|it| it.as_millis().try_into().ok());
                }
            }
            None if self.failover.is_possible() && is_conclusive => {
                self.failover.note_leaderless(since.elapsed());
            }
            None => {}
        }
        if needs_measurement {
            self.renew();
        }
        self.succeed(self.leader, &successor.map_err(|_| self.no_successor(nodes))?)
    }

    fn succeed(&mut self, old: NodeId, successor: &Successor) -> Step<NodeId> {
        if successor.evidence.is_some() {
            self.deposed = (self.cluster.processes().state(old) != NodeState::Down)
                .then(|| (old, self.clients.reads_sent(old)));
            self.last_deposed = self.deposed;
            self.leaders.followers.clear();
        } else {
            self.leaders.followers.insert(old);
            self.not_reached(format!("the loss of {old} caused no failover"));
        }
        let target = self.clients.writes() + 6;
        // A new leader's first commits are where it may diverge from the old one, so the monitor must see
        // them.
        self.view(old);
        self.with_writes_at(successor.node, || {
            self.wait_at_most(TIMEOUT_FAILOVERS, || {
                self.view(successor.node);
                self.clients.writes() >= target
            })
        })?;
        self.end_silence();
        self.clients.burst(old);
        Ok(successor.node)
    }

    /// Waits up to `limit` for a failover to one of `nodes`. Without a probe, a node that merely serves will do once
    /// the fault has had no effect for `quiet`.
    fn successor(&self, quiet: f64, limit: f64, nodes: &[NodeId]) -> Step<Successor> {
        let (start, acknowledged) = (Instant::now(), self.acknowledgements(nodes));
        let is_replaced = !nodes.contains(&self.leader);
        let quiet = if is_replaced { self.failover().mul_f64(quiet) } else { Duration::ZERO };
        // A claim is better evidence than the traffic, which may still show the end of another shard's outage.
        let for_claims = quiet.min(self.failover().mul_f64(QUIET_MAX));
        let awaits_claim = || self.leaders.has_probe && start.elapsed() < for_claims;
        let successor = self.until(limit, || {
            let is_new = |(node, term): &(NodeId, u64)| self.leaders.others.get(node) != Some(term);
            let claims = self.claims(nodes).into_iter().filter(is_new);
            if let Some((node, term)) = claims.max_by_key(|&(node, term)| (term, node)) {
                let term = if term == 0 { String::new() } else { format!(" in term {term}") };
                return Some(Successor {
                    node,
                    since: Instant::now(),
                    evidence: Some(format!("{node} leads{term}")),
                });
            }
            // A node that already leads another shard may take over without the probe showing it.
            match (!self.leaders.is_single() && !awaits_claim()).then(|| self.effect(nodes))? {
                Effect::Failover { at, node, failed } => {
                    let evidence = Some(format!("{node} acknowledges writes after {failed} had failed"));
                    Some(Successor { node, since: at, evidence })
                }
                Effect::None if !self.leaders.has_probe && start.elapsed() >= quiet => Some(Successor {
                    node: self.has_acknowledged(&acknowledged)?,
                    since: start,
                    evidence: None,
                }),
                Effect::None | Effect::Outage => None,
            }
        })?;
        match &successor.evidence {
            Some(evidence) => {
                self.note(evidence);
                self.findings.borrow_mut().has_failover |=
                    is_replaced && (self.leaders.has_probe || self.is_measuring);
            }
            None => self.note(format!("{} acknowledges writes", successor.node)),
        }
        self.clients.burst(successor.node);
        Ok(successor)
    }

    pub(crate) fn timeout_failovers(&self) -> f64 {
        let starting = self.slow_start().saturating_sub(self.cluster.supervisor().since_last_start());
        TIMEOUT_FAILOVERS.max((self.timer(TIMEOUT_MIN) + starting).div_duration_f64(self.failover()))
    }

    fn no_successor(&self, nodes: &[NodeId]) -> Halt {
        let names = Vec::from_iter(BTreeSet::from_iter(nodes).into_iter().map(ToString::to_string));
        self.not_reached(format!("none of {} took over", names.join(", ")))
    }

    /// Returns those of `nodes` that claim to lead, with their terms.
    pub(crate) fn claims(&self, nodes: &[NodeId]) -> Vec<(NodeId, u64)> {
        let claim = |&node: &NodeId| self.view(node).filter(|view| view.leads).map(|view| (node, view.term));
        nodes.iter().filter_map(claim).collect()
    }

    fn effect(&self, nodes: &[NodeId]) -> Effect {
        let baseline = self.baseline.unwrap_or_default();
        let slow = self.timer(SLOW_MIN)
            + (10 * baseline.latency).max(3 * baseline.high_latency)
            + 6 * self.link_delay;
        // A node also fails writes and then takes them again after its own restart or isolation. That shows a failover
        // only in a system that has had one without such faults.
        let is_plausible = self.failover.is_possible() && (self.is_measuring || self.failover.is_known());
        match self.clients.traffic.effect(nodes, self.changed, baseline.failing, slow) {
            Effect::Failover { .. } if !is_plausible => Effect::None,
            effect => effect,
        }
    }

    fn acknowledgements(&self, nodes: &[NodeId]) -> Vec<(NodeId, u64)> {
        nodes.iter().map(|&node| (node, self.clients.writes_acknowledged(node))).collect()
    }

    fn has_acknowledged(&self, before: &[(NodeId, u64)]) -> Option<NodeId> {
        let found = before.iter().find(|(node, count)| self.clients.writes_acknowledged(*node) > *count);
        found.map(|(node, _)| *node)
    }
}
