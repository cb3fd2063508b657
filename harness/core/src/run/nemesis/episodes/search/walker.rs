//! Performs the steps of a walk, and keeps track of the nodes that are away.
//!
//! A step that does not fit the state of the cluster, such as the return of a node that is there, only waits. Any part of
//! a walk is therefore a walk too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::super::context::{Context, FaultId, HOP, Halt, Step};
use super::super::scripts::admin;
use super::strikes::{Filter, FiredTrap, Strikes};
use super::targets::{self, Purpose};
use crate::node_id::NodeId;
use crate::observe::Hit;
use crate::plan::{Absence, Fault, FaultKind, TypedFault, Verb, Victims, WalkStep};
use crate::run::monitor::snapshots_installed;
use crate::threads::Lock;

/// The probability that cut links drop packets. Otherwise they deliver them late.
const DROPS: f64 = 0.75;
/// The probability that all links are slow throughout a walk.
const SLOW_LINKS: f64 = 0.2;
/// Once writes succeed, a step waits for more of them for this many failover times, or for the time below if that is longer.
const WRITES_FAILOVERS: f64 = 0.5;
const WRITES_TIME: Duration = Duration::from_millis(500);
/// Up to this many of those writes are sent ahead of the run's rate, in bursts at this interval.
const EARLY_WRITES_MAX: u64 = 30;
const BURST_INTERVAL: Duration = Duration::from_millis(10);
/// The number of such bursts during a `watch`.
const WATCH_BURSTS: u32 = 20;
/// The failover times for which a step waits for its event, and for which only the intended leader gets new writes.
const WATCH_FAILOVERS: f64 = 1.5;
const HEAD_START_FAILOVERS: f64 = 0.2;
/// A step that waits for its event first waits this long for a snapshot that is due, and reads the log at this interval.
const TRANSFER_TIME: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Walker {
    /// The faults that keep nodes away, and the nodes whose links do.
    faults: BTreeMap<NodeId, FaultId>,
    cuts: BTreeMap<NodeId, Absence>,
    /// The node that the last step has degraded, and its fault.
    degraded: Option<(NodeId, FaultId)>,
    /// The nodes that have returned, and whose data has not been checked since.
    unchecked: BTreeSet<NodeId>,
    /// The writes that each node has missed since it left.
    missed: BTreeMap<NodeId, u64>,
    /// The steps in a row in which a majority took no write.
    pub(super) stalled_steps: u32,
    pub(super) has_injected: bool,
}

impl Walker {
    pub(super) fn begin(cx: &mut Context<'_>) -> Step<Walker> {
        if cx.rng.random_bool(DROPS) {
            cx.prefer_drops();
        }
        if cx.rng.random_bool(SLOW_LINKS) && cx.nodes.len() > 1 && !cx.failover.needs_measurement() {
            cx.delay_links(HOP / 4.0)?;
        }
        Ok(Walker::default())
    }

    /// Returns whether the run has a fault that can stop a node at an event.
    pub(super) fn can_strike(cx: &Context<'_>) -> bool {
        can_crash(cx) || cx.allows(FaultKind::Pause)
    }

    /// Returns whether it can crash a node at a file-system call.
    pub(super) fn can_strike_calls(cx: &Context<'_>) -> bool {
        cx.cluster.disks().next().is_some() && can_crash(cx)
    }

    /// Returns an allowed absence, if possible one that closes no connections and so shows the true failover time.
    pub(super) fn silent_absence(cx: &Context<'_>) -> Absence {
        let is_allowed = |absence: &Absence| Verb::Leave(*absence).is_allowed(&cx.settings.faults);
        [Absence::Cut, Absence::Pause, Absence::Kill].into_iter().find(is_allowed).unwrap_or(Absence::Power)
    }

    pub(super) fn away(&self) -> Vec<NodeId> {
        self.faults.keys().chain(self.cuts.keys()).copied().collect()
    }

    pub(super) fn present(&self, cx: &Context<'_>) -> Vec<NodeId> {
        let lost = cx.cluster.lost();
        let mut nodes = cx.others(&self.away());
        nodes.retain(|node| cx.is_up(*node) && !lost.contains(node));
        nodes
    }

    /// Returns whether a node that is away has missed more than the others keep in their logs.
    pub(super) fn needs_snapshot(&self, cx: &Context<'_>, node: NodeId) -> bool {
        let lag = cx.capabilities.snapshot_lag;
        lag > 0 && self.missed.get(&node).is_some_and(|missed| *missed >= lag)
    }

    fn count_missed(&mut self, writes: u64) {
        for node in self.away() {
            let missed = self.missed.entry(node).or_default();
            *missed = missed.saturating_add(writes);
        }
    }

    /// Updates the episode's leader, if a node that is present claims to be one.
    pub(super) fn find_leader(&self, cx: &mut Context<'_>) {
        let claims = cx.claims(&self.present(cx));
        if let Some((node, _)) = claims.into_iter().max_by_key(|&(node, term)| (term, node == cx.leader)) {
            cx.leader = node;
        }
    }

    /// Performs a step and records it. One that `is_armed` chooses its own strike.
    pub(super) fn perform(&mut self, cx: &mut Context<'_>, step: &WalkStep, is_armed: bool) -> Step {
        cx.wait(0.0)?;
        cx.done.walk.push(step.clone());
        // Two degradations never overlap, since undoing one could undo the other.
        if step.verb == Verb::Degrade {
            self.end_degradation(cx)?;
        }
        let candidates = if step.verb == Verb::Return { self.away() } else { self.present(cx) };
        if candidates.contains(&step.node) {
            unless_missed(self.change_and_strike(cx, step, is_armed))?;
        }
        let writes = cx.clients.writes();
        let has_written = self.wait(cx, step)?;
        self.count_missed(cx.clients.writes() - writes);
        if step.verb == Verb::Degrade && cx.is_up(step.node) {
            return Ok(());
        }
        self.end_degradation(cx)?;
        if has_written { self.check_returned(cx) } else { Ok(()) }
    }

    fn change_and_strike(&mut self, cx: &mut Context<'_>, step: &WalkStep, is_armed: bool) -> Step {
        let node = step.node;
        let mut strikes = Strikes::single(cx, step.strike.clone(), is_armed);
        let has_trap = !strikes.is_done();
        let needs_snapshot = self.needs_snapshot(cx, node);
        let cluster = cx.cluster;
        let installed = || snapshots_installed(cluster, &[node]);
        let installed_before = if needs_snapshot && has_trap { installed() } else { None };
        let filter: Filter = if is_armed {
            choose_events(cx, &step.verb, needs_snapshot, &mut strikes.rng)
        } else {
            Box::new(|_| false)
        };
        // The trap is for the start, and not for the crash before it.
        if step.verb == Verb::Restart {
            self.faults.insert(node, cx.crash(&[node])?);
            self.has_injected = true;
        }
        let system = cx.cluster.system();
        std::thread::scope(|scope| {
            let change = |cx: &mut Context<'_>| {
                match &step.verb {
                    Verb::Leave(absence) => self.leave(cx, node, *absence)?,
                    Verb::Return | Verb::Restart => self.bring_back(cx, node)?,
                    Verb::Lead => self.lead(cx, node)?,
                    Verb::Action(name) => {
                        // The faults may make it fail.
                        let request = scope.spawn(move || system.action(name, node));
                        cx.note(format!("{name} on {node}"));
                        return cx.wait_at_most(cx.timeout_failovers(), || request.is_finished());
                    }
                    Verb::Degrade => self.degrade(cx, step)?,
                    Verb::Watch => {}
                }
                if !has_trap {
                    return Ok(());
                }
                // A transfer takes a time that has nothing to do with elections.
                if installed_before.is_some() && self.has_majority(cx) {
                    let limit = TRANSFER_TIME.div_duration_f64(cx.failover());
                    cx.wait_at_most(limit, || {
                        installed() > installed_before || cx.sleep(LOG_INTERVAL).is_err()
                    })?;
                }
                // A new leader has already done most of what is rare.
                let time = if step.verb == Verb::Lead { HEAD_START_FAILOVERS } else { WATCH_FAILOVERS };
                if step.verb == Verb::Watch {
                    // At a low rate, the node would have little to do.
                    return self.write_for(cx, time);
                }
                cx.with_writes(|| cx.linger(time))
            };
            match strikes.during(cx, &[node], |_| filter, change)? {
                Some(fired) => self.strike(cx, &mut strikes, fired, step),
                None => Ok(()),
            }
        })
    }

    fn strike(
        &mut self,
        cx: &mut Context<'_>,
        strikes: &mut Strikes,
        fired: FiredTrap,
        step: &WalkStep,
    ) -> Step {
        cx.run.session.stop.wait(Duration::from_millis(step.hold_ms));
        // A fault on a node that has exited meanwhile would hit another.
        if !cx.is_up(step.node) {
            return Ok(());
        }
        let hit = fired.hit.clone();
        let struck = strikes.strike(cx, fired, |cx, rng| choose_fault(cx, &hit, rng));
        let strike = cx.done.steps.pop();
        if let Some(recorded) = cx.done.walk.last_mut() {
            recorded.strike = strike;
        }
        let (fault, _) = struck?;
        self.faults.insert(step.node, fault);
        self.has_injected |= cx.is_active(fault);
        Ok(())
    }

    fn leave(&mut self, cx: &mut Context<'_>, node: NodeId, absence: Absence) -> Step {
        let is_measurement = node == cx.leader && self.away().is_empty() && cx.failover.needs_measurement();
        let since = Instant::now();
        let victims = Victims::Nodes(vec![node]);
        match absence {
            Absence::Kill => _ = self.faults.insert(node, cx.inject(&Fault::Kill { victims })?),
            Absence::Power => _ = self.faults.insert(node, cx.cut_power(&[node])?),
            Absence::Pause => _ = self.faults.insert(node, cx.inject(&Fault::Pause { victims })?),
            Absence::Cut | Absence::Mute | Absence::Deaf => {
                self.cuts.insert(node, absence);
                cx.block(|from, to| self.is_cut(from, to))?;
            }
        }
        self.has_injected = true;
        // A leader then has writes that it cannot replicate.
        cx.clients.burst(node);
        if is_measurement && absence == Walker::silent_absence(cx) {
            // Without writes, some systems never notice that the leader is gone.
            cx.resume_load();
            let successor = cx.measure_failover(since, &self.present(cx), false);
            cx.load.set_level(cx.conditions.load);
            cx.leader = successor?;
        }
        Ok(())
    }

    fn bring_back(&mut self, cx: &mut Context<'_>, node: NodeId) -> Step {
        self.unchecked.insert(node);
        self.missed.remove(&node);
        // Requests reach it before it has heard what it missed.
        cx.clients.burst(node);
        if self.cuts.remove(&node).is_some() {
            cx.block(|from, to| self.is_cut(from, to))?;
        }
        match self.faults.remove(&node) {
            Some(fault) => cx.undo(fault),
            None => Ok(()),
        }
    }

    fn degrade(&mut self, cx: &mut Context<'_>, step: &WalkStep) -> Step {
        let Some(fault) = &step.degradation else { return Ok(()) };
        // A disk fault counts only once the node has run into it.
        if fault.kind.family == FaultKind::Disk {
            cx.resume_load();
            cx.clients.burst_writers(step.node);
        }
        let injected = cx.try_inject(&fault.with_victims(Victims::Nodes(vec![step.node])));
        cx.load.set_level(cx.conditions.load);
        let id = injected?;
        if cx.is_active(id) {
            self.degraded = Some((step.node, id));
            self.has_injected = true;
        }
        Ok(())
    }

    /// Undoes the degradation, if there is one. That restarts a node which has exited because of it.
    fn end_degradation(&mut self, cx: &mut Context<'_>) -> Step {
        let Some((node, fault)) = self.degraded.take() else { return Ok(()) };
        self.unchecked.insert(node);
        cx.undo(fault)
    }

    /// Tries to make a node lead. Another may win the election.
    fn lead(&mut self, cx: &mut Context<'_>, node: NodeId) -> Step {
        let old = cx.leader;
        if node == old || !self.present(cx).contains(&old) {
            return Ok(());
        }
        // 1. Ask for it, if the system has such a request.
        if cx.allows(FaultKind::Transfer)
            && cx.trap.is_none()
            && let Some(api) = cx.cluster.system().steward()
        {
            let since_ns = cx.run.session.now_ns();
            if api.transfer(&admin::contact(cx, 2.0), cx.group, node).is_ok()
                && !cx.claims(&[node]).is_empty()
            {
                let name = format!("transfer g{} from {old} to {node}", cx.group);
                self.has_injected = true;
                return cx.log(FaultKind::Transfer, name, since_ns, "the new leader reports it");
            }
        }

        // 2. Most protocols elect the node with the longest log, so only this one gets the leader's last writes.
        if cx.can_split() {
            cx.block(|from, to| self.is_cut(from, to) || (from == old && to != node))?;
            cx.clients.burst(old);
            unless_missed(cx.with_writes_at(old, || cx.linger(HEAD_START_FAILOVERS)))?;
        }

        // 3. Take the leader away until it is replaced or, if the others need its vote, until they have given up on it.
        self.leave(cx, old, Walker::silent_absence(cx))?;
        if self.has_majority(cx) {
            cx.leader = cx.elected(&self.present(cx))?;
        } else {
            cx.linger(WATCH_FAILOVERS)?;
        }
        self.bring_back(cx, old)
    }

    /// Lets the cluster react to a step. Returns whether it has waited for writes, and got some.
    fn wait(&mut self, cx: &mut Context<'_>, step: &WalkStep) -> Step<bool> {
        // 1. The time comes first. Writes that are sent before the peers have given up on a node may still reach it.
        let time = cx.failover() * step.wait_percent / 100;
        cx.extend(time);
        cx.sleep(time)?;
        if step.writes == 0 || !self.can_serve(cx) {
            return Ok(false);
        }

        // 2. Let the clients write.
        let writes_before = cx.clients.writes();
        if !self.await_writes(cx, step.writes.into())? {
            self.stalled_steps += 1;
            return Ok(false);
        }
        self.stalled_steps = 0;
        if step.fills_log {
            let missed = cx.clients.writes() - writes_before;
            unless_missed(self.fill_log(cx, missed))?;
        }
        Ok(true)
    }

    /// Writes until the nodes that are away need a snapshot. They have already `missed` some writes.
    fn fill_log(&mut self, cx: &mut Context<'_>, missed: u64) -> Step {
        self.find_leader(cx);
        self.count_missed(cx.capabilities.snapshot_lag);
        if cx.capabilities.snapshot_lag > 0 && cx.capabilities.takes_probe_writes {
            return cx.outrun_log(cx.leader, missed).map(drop);
        }
        cx.compact_log(cx.leader)
    }

    /// Checks the nodes that have returned, before another fault or a snapshot repairs them.
    fn check_returned(&mut self, cx: &mut Context<'_>) -> Step {
        let mut returned = self.present(cx);
        returned.retain(|node| self.unchecked.contains(node));
        if returned.is_empty() {
            return Ok(());
        }
        self.unchecked.retain(|node| !returned.contains(node));
        if cx.has_wrong_markers(&returned) || !cx.run.monitor.violations().is_empty() {
            return Err(Halt::NotReached);
        }
        Ok(())
    }

    /// Keeps the clients writing ahead of the run's rate for some failover times.
    fn write_for(&self, cx: &Context<'_>, time: f64) -> Step {
        let mut targets = self.burst_targets(cx).into_iter().cycle();
        for _ in 0..WATCH_BURSTS {
            if let Some(node) = targets.next() {
                cx.clients.burst_writers(node);
            }
            cx.with_writes(|| cx.linger(time / f64::from(WATCH_BURSTS)))?;
        }
        Ok(())
    }

    /// Returns the nodes whose clients may write ahead of the run's rate. Commands and jobs would queue up instead.
    fn burst_targets(&self, cx: &Context<'_>) -> Vec<NodeId> {
        if cx.capabilities.runs_commands || cx.cluster.roles().len() > 1 {
            return Vec::new();
        }
        self.present(cx)
    }

    /// Waits a short time for so many writes, and returns whether there was any.
    fn await_writes(&self, cx: &Context<'_>, writes: u64) -> Step<bool> {
        let before = cx.clients.writes();
        let written = || cx.clients.writes() - before;
        // At a low rate, a walk would spend most of its time here, so the first writes are sent early.
        let mut targets = self.burst_targets(cx).into_iter().cycle();
        let mut last_burst: Option<Instant> = None;
        let mut has_written = |count: u64, burst_interval: Duration| {
            if written() < count.min(EARLY_WRITES_MAX)
                && last_burst.is_none_or(|last| last.elapsed() >= burst_interval)
                && let Some(node) = targets.next()
            {
                cx.clients.burst_writers(node);
                last_burst = Some(Instant::now());
            }
            written() >= count
        };
        cx.with_writes(|| {
            // 1. The first write may need an election. Until then, requests hang and use up the clients.
            let burst_interval = cx.failover().max(BURST_INTERVAL);
            cx.clients.markers.locked().make_due();
            cx.wait_at_most(cx.timeout_failovers(), || has_written(1, burst_interval))?;
            if written() == 0 {
                return Ok(false);
            }
            // 2. The first marker may have been lost in that election.
            cx.clients.markers.locked().make_due();
            let limit = WRITES_TIME.div_duration_f64(cx.failover()).max(WRITES_FAILOVERS);
            cx.wait_at_most(limit, || has_written(writes, BURST_INTERVAL))?;
            Ok(true)
        })
    }

    /// Returns whether the nodes that are present should take writes.
    pub(super) fn can_serve(&self, cx: &Context<'_>) -> bool {
        self.has_majority(cx) && (cx.role().fails_over || self.present(cx).contains(&cx.leader))
    }

    fn has_majority(&self, cx: &Context<'_>) -> bool {
        2 * self.present(cx).len() > cx.nodes.len()
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        matches!(self.cuts.get(&from), Some(Absence::Cut | Absence::Mute))
            || matches!(self.cuts.get(&to), Some(Absence::Cut | Absence::Deaf))
    }
}

fn can_crash(cx: &Context<'_>) -> bool {
    Verb::Restart.is_allowed(&cx.settings.faults)
}

/// Chooses the events at which a step strikes: mostly file-system calls, and otherwise log lines and connections.
fn choose_events(cx: &Context<'_>, verb: &Verb, needs_snapshot: bool, rng: &mut Pcg64Mcg) -> Filter {
    let memory = cx.cluster.hub.memory();
    let is_about_files = needs_snapshot || matches!(verb, Verb::Watch | Verb::Action(_));
    if Walker::can_strike_calls(cx) && rng.random_bool(if is_about_files { 0.9 } else { 0.75 }) {
        let purpose = match verb {
            Verb::Watch => Purpose::Watch { patience: Instant::now() + cx.failover() },
            _ if is_about_files => Purpose::RareWork,
            _ => Purpose::Other,
        };
        return targets::uncommon_calls(memory, targets::Crashes::of(cx), purpose, rng);
    }
    targets::unusual_events(memory, rng)
}

fn choose_fault(cx: &mut Context<'_>, hit: &Hit, rng: &mut Pcg64Mcg) -> TypedFault {
    // The request of an action would wait for a paused node until its timeout.
    let is_in_action = cx.done.walk.last().is_some_and(|step| matches!(step.verb, Verb::Action(_)));
    let prefers_pause = cx.allows(FaultKind::Pause) && !is_in_action && rng.random_ratio(1, 5);
    if prefers_pause || !can_crash(cx) {
        return Fault::Pause { victims: Victims::IT }.into();
    }
    targets::fault(cx, hit, rng).with_victims(Victims::IT)
}

/// Goes on after a step whose goal the cluster refused. If the time is up, the next wait ends the walk.
fn unless_missed(step: Step) -> Step {
    match step {
        Err(Halt::NotReached) => Ok(()),
        other => other,
    }
}
