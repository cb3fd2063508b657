//! Performs the steps of a walk, and keeps track of the nodes that are away.
//!
//! A step that does not fit the state of the cluster, such as the return of a node that is there, only waits. Any part of
//! a walk is therefore a walk too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_cluster::observe::Hit;
use ordeal_plan::{Absence, Fault, FaultKind, Verb, Victims, WalkStep};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::super::context::{Context, FaultId, HOP, Halt, Step};
use super::super::scripts::admin;
use super::strikes::{Filter, FiredTrap, Strikes};
use super::targets::{self, Purpose};
use super::walk_load::WalkLoad;

/// The probability that cut links drop packets. Otherwise they deliver them late.
const DROPS: f64 = 0.75;
/// The probability that all links are slow throughout a walk.
const SLOW_LINKS: f64 = 0.2;
/// The probability that a `lead` step disconnects the old leader, which saves the wait for a timeout.
const DISCONNECTS_LEADER: f64 = 0.75;
/// The failover times for which a step waits for a write while a node is degraded. That node may well hold up all others.
const DEGRADED_FAILOVERS: f64 = 1.0;
/// The failover times for which a step waits for its event, and for which only the intended leader gets new writes.
const WATCH_FAILOVERS: f64 = 1.5;
const HEAD_START_FAILOVERS: f64 = 0.2;
/// A step waits this much longer for its event if a snapshot is due. A transfer has nothing to do with elections.
const TRANSFER_TIME: Duration = Duration::from_secs(2);
/// The steps that a node gets to recover after its return.
const FAILED_CHECKS_MAX: u32 = 2;

#[derive(Default)]
pub(super) struct Walker {
    /// The faults that keep nodes away, and the nodes whose links do.
    faults: BTreeMap<NodeId, FaultId>,
    cuts: BTreeMap<NodeId, Absence>,
    /// The node that the last step has degraded, and its fault.
    degraded: Option<(NodeId, FaultId)>,
    /// The leader that the last step has taken away in favour of another node. The next step brings it back.
    pub(super) replaced: Option<NodeId>,
    /// The nodes that have returned and have not been checked since.
    unchecked: BTreeMap<NodeId, Unchecked>,
    /// The writes that each node has missed, until it has had a step in which to catch up.
    missed: BTreeMap<NodeId, u64>,
    /// Those of the nodes that left as the leader.
    deposed: BTreeSet<NodeId>,
    /// Whether a reset has had no effect, because the kernel has none or the nodes do not use TCP.
    has_failed_reset: bool,
    /// The steps in a row in which a majority took no write.
    pub(super) stalled_steps: u32,
    pub(super) has_injected: bool,
}

/// The work that a node must do to catch up, from the most ordinary to the rarest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lag {
    None,
    Entries,
    /// It left as the leader, so it must also discard entries of its own.
    Conflict,
    /// It has missed more than the others keep in their logs.
    Snapshot,
}

/// A node that has returned.
struct Unchecked {
    /// The writes that it had acknowledged by then.
    acknowledged: u64,
    /// The steps after which it had still not recovered.
    failed_checks: u32,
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
        cx.cluster.disks().are_simulated() && can_crash(cx)
    }

    /// Returns an allowed absence, if possible one that closes no connections and so shows the true failover time.
    pub(super) fn silent_absence(cx: &Context<'_>) -> Absence {
        let is_allowed = |absence: &Absence| Verb::Leave(*absence).is_allowed(&cx.settings.faults);
        [Absence::Cut, Absence::Pause, Absence::Kill].into_iter().find(is_allowed).unwrap_or(Absence::Power)
    }

    pub(super) fn can_disconnect(&self, cx: &Context<'_>) -> bool {
        cx.can_reset() && !self.has_failed_reset
    }

    pub(super) fn away(&self) -> Vec<NodeId> {
        self.faults.keys().chain(self.cuts.keys()).copied().collect()
    }

    pub(super) fn present(&self, cx: &Context<'_>) -> Vec<NodeId> {
        let lost = cx.cluster.supervisor().lost();
        let mut nodes = cx.others(&self.away());
        nodes.retain(|node| cx.is_up(*node) && !lost.contains(node));
        nodes
    }

    pub(super) fn lag(&self, cx: &Context<'_>, node: NodeId) -> Lag {
        let snapshot_lag = cx.capabilities.snapshot_lag;
        match self.missed.get(&node) {
            None | Some(0) => Lag::None,
            Some(&missed) if snapshot_lag > 0 && missed >= snapshot_lag => Lag::Snapshot,
            Some(_) if self.deposed.contains(&node) => Lag::Conflict,
            Some(_) => Lag::Entries,
        }
    }

    fn count_missed(&mut self, writes: u64) {
        for node in self.away() {
            let missed = self.missed.entry(node).or_default();
            *missed = missed.saturating_add(writes);
        }
    }

    /// Updates the episode's leader, if a node that is present claims to be one.
    pub(super) fn find_leader(&self, cx: &mut Context<'_>) {
        // A node that has just returned may not answer yet, so it is asked only if it could have been elected.
        let (returned, others): (Vec<NodeId>, Vec<NodeId>) =
            self.present(cx).into_iter().partition(|node| self.unchecked.contains_key(node));
        let mut claims = cx.claims(&others);
        if claims.is_empty() && self.has_majority(cx) {
            claims = cx.claims(&returned);
        }
        if let Some((node, _)) = claims.into_iter().max_by_key(|&(node, term)| (term, node == cx.leader)) {
            cx.leader = node;
        }
    }

    /// Performs a step and records it. One that `is_armed` chooses its own strike.
    pub(super) fn perform(&mut self, cx: &mut Context<'_>, step: &WalkStep, is_armed: bool) -> Step {
        cx.wait(0.0)?;
        cx.done.walk.push(step.clone());
        self.replaced = None;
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
        if has_written {
            self.check_returned(cx)?;
        }
        let away = self.away();
        self.missed.retain(|node, _| away.contains(node));
        self.deposed.retain(|node| away.contains(node));
        Ok(())
    }

    fn change_and_strike(&mut self, cx: &mut Context<'_>, step: &WalkStep, is_armed: bool) -> Step {
        let node = step.node;
        let mut strikes = Strikes::single(cx, step.strike.clone(), is_armed);
        let has_trap = !strikes.is_done();
        let filter: Filter = if is_armed {
            choose_events(cx, &step.verb, self.lag(cx, node), &mut strikes.rng)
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
                if has_trap { self.await_event(cx, step) } else { Ok(()) }
            };
            match strikes.during(cx, &[node], |_| filter, change)? {
                Some(fired) => self.strike(cx, &mut strikes, fired, step),
                None => Ok(()),
            }
        })
    }

    /// Gives a step's event time to happen. The trap ends the wait.
    fn await_event(&self, cx: &Context<'_>, step: &WalkStep) -> Step {
        let load = WalkLoad::new(cx, self.present(cx));
        match step.verb {
            // A new leader has already done most of what is rare.
            Verb::Lead => load.write_for(HEAD_START_FAILOVERS),
            Verb::Return | Verb::Restart if self.has_majority(cx) => {
                let mut limit = WATCH_FAILOVERS;
                if self.lag(cx, step.node) == Lag::Snapshot {
                    limit += TRANSFER_TIME.div_duration_f64(cx.failover());
                }
                // A written event is known to come, so it gets the whole time.
                if step.strike.is_some() {
                    return load.write_for(limit);
                }
                load.await_catch_up(step.node, limit)
            }
            // Without a majority, it has little to do after its start.
            Verb::Return if step.strike.is_none() => load.write_for(HEAD_START_FAILOVERS),
            _ => load.write_for(WATCH_FAILOVERS),
        }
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
            Absence::Kill => _ = self.faults.insert(node, cx.inject(&Fault::kill(victims))?),
            Absence::Stop => {
                let stop = Fault::stop(victims);
                self.faults.insert(node, cx.inject(&stop)?);
            }
            Absence::Power => _ = self.faults.insert(node, cx.cut_power(&[node])?),
            Absence::Pause => _ = self.faults.insert(node, cx.inject(&Fault::pause(victims))?),
            Absence::Cut | Absence::Disconnect | Absence::Mute | Absence::Deaf => {
                self.cuts.insert(node, absence);
                cx.block(|from, to| self.is_cut(from, to))?;
            }
        }
        if absence == Absence::Disconnect && cx.can_reset() {
            let reset = cx.reset_connections(node);
            // During other faults, a node may well have no connection.
            self.has_failed_reset |= reset.is_err() && self.away() == [node];
            unless_missed(reset)?;
        }
        self.has_injected = true;
        if node == cx.leader {
            self.deposed.insert(node);
        }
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
        self.note_return(cx, node);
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

    fn note_return(&mut self, cx: &Context<'_>, node: NodeId) {
        let acknowledged = cx.clients.writes_acknowledged(node);
        self.unchecked.insert(node, Unchecked { acknowledged, failed_checks: 0 });
    }

    fn degrade(&mut self, cx: &mut Context<'_>, step: &WalkStep) -> Step {
        let Some(fault) = &step.degradation else { return Ok(()) };
        // A disk fault counts only once the node has run into it.
        if fault.kind.family() == FaultKind::Disk {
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
        self.note_return(cx, node);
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
            && let Some(api) = cx.cluster.system().admin()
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
            unless_missed(cx.with_writes_at(old, || {
                cx.clients.markers.locked().make_due();
                cx.clients.burst(old);
                cx.linger(HEAD_START_FAILOVERS)
            }))?;
        }

        // 3. Take the leader away. If the others need its vote, that lasts until they have given up on it.
        let disconnects = cx.rng.random_bool(DISCONNECTS_LEADER) && self.can_disconnect(cx);
        self.leave(cx, old, if disconnects { Absence::Disconnect } else { Walker::silent_absence(cx) })?;
        if !self.has_majority(cx) {
            cx.linger(WATCH_FAILOVERS)?;
            return self.bring_back(cx, old);
        }

        // 4. Otherwise it misses the step's writes, so that its log conflicts with that of its successor.
        self.replaced = Some(old);
        cx.leader = cx.elected(&self.present(cx))?;
        Ok(())
    }

    /// Lets the cluster react to a step. Returns whether it has waited for writes, and got some.
    fn wait(&mut self, cx: &mut Context<'_>, step: &WalkStep) -> Step<bool> {
        // 1. The time comes first. Writes that are sent before the peers have given up on a node may still reach it.
        let time = cx.failover() * step.wait_percent / 100;
        cx.extend(time);
        cx.sleep(time)?;
        if step.writes == 0 {
            return Ok(false);
        }

        // 2. A leader without a majority gets some writes too. The others will lack those, or have conflicting ones.
        if !self.can_serve(cx) {
            if matches!(step.verb, Verb::Leave(_)) && cx.is_up(cx.leader) {
                cx.clients.markers.locked().make_due();
                WalkLoad::new(cx, self.present(cx)).write_for(HEAD_START_FAILOVERS)?;
            }
            return Ok(false);
        }

        // 3. Let the clients write.
        let writes_before = cx.clients.writes();
        let limit = if self.degraded.is_some() { DEGRADED_FAILOVERS } else { cx.timeout_failovers() };
        if !WalkLoad::new(cx, self.present(cx)).await_writes(step.writes.into(), limit)? {
            if self.degraded.is_none() {
                self.stalled_steps += 1;
            }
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
        let mut returned = Vec::new();
        for node in self.present(cx) {
            let Some(mut unchecked) = self.unchecked.remove(&node) else { continue };
            if cx.clients.writes_acknowledged(node) > unchecked.acknowledged || has_caught_up(cx, node) {
                returned.push(node);
                continue;
            }
            // Further steps would cure a node that is stuck, so a drawn walk leaves it to the recovery check.
            unchecked.failed_checks += 1;
            if unchecked.failed_checks >= FAILED_CHECKS_MAX && cx.given.walk.is_empty() {
                return Err(Halt::NotReached);
            }
            self.unchecked.insert(node, unchecked);
        }
        if cx.has_wrong_markers(&returned) || !cx.run.monitor.violations().is_empty() {
            return Err(Halt::NotReached);
        }
        Ok(())
    }

    /// Returns whether the nodes that are present should take writes.
    pub(super) fn can_serve(&self, cx: &Context<'_>) -> bool {
        self.has_majority(cx) && (cx.role().fails_over || self.present(cx).contains(&cx.leader))
    }

    /// Returns whether a majority would outlast the loss of one more node.
    pub(super) fn can_spare_node(&self, cx: &Context<'_>) -> bool {
        self.present(cx).len() > cx.nodes.len() / 2 + 1
    }

    fn has_majority(&self, cx: &Context<'_>) -> bool {
        2 * self.present(cx).len() > cx.nodes.len()
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        matches!(self.cuts.get(&from), Some(Absence::Cut | Absence::Disconnect | Absence::Mute))
            || matches!(self.cuts.get(&to), Some(Absence::Cut | Absence::Disconnect | Absence::Deaf))
    }
}

/// Returns whether a node soon has the leader's writes. An applied index shows that far sooner than probe writes do.
fn has_caught_up(cx: &Context<'_>, node: NodeId) -> bool {
    match cx.applied(cx.leader) {
        Some(target @ 1..) => {
            let reaches_target = || cx.applied(node).filter(|index| *index >= target);
            cx.until(cx.timeout_failovers(), reaches_target).is_ok()
        }
        _ => cx.has_recovered(node),
    }
}

fn can_crash(cx: &Context<'_>) -> bool {
    Verb::Restart.is_allowed(&cx.settings.faults)
}

/// Chooses the events at which a step strikes: mostly file-system calls, and otherwise log lines and connections.
fn choose_events(cx: &Context<'_>, verb: &Verb, lag: Lag, rng: &mut Pcg64Mcg) -> Filter {
    let memory = cx.cluster.hub().memory();
    let is_about_files = lag >= Lag::Conflict || matches!(verb, Verb::Watch | Verb::Action(_));
    if Walker::can_strike_calls(cx) && rng.random_bool(if is_about_files { 0.9 } else { 0.75 }) {
        let purpose = match verb {
            Verb::Watch => Purpose::Watch { patience: Instant::now() + cx.failover() },
            _ if is_about_files => Purpose::RareWork,
            _ => Purpose::Other,
        };
        let filter = targets::uncommon_calls(memory, targets::Crashes::of(cx), purpose, rng);
        return if *verb == Verb::Return { targets::on_some_files(filter, rng) } else { filter };
    }
    targets::unusual_events(memory, rng)
}

fn choose_fault(cx: &mut Context<'_>, hit: &Hit, rng: &mut Pcg64Mcg) -> Fault {
    // The request of an action would wait for a paused node until its timeout.
    let is_in_action = cx.done.walk.last().is_some_and(|step| matches!(step.verb, Verb::Action(_)));
    let prefers_pause = cx.allows(FaultKind::Pause) && !is_in_action && rng.random_ratio(1, 5);
    if prefers_pause || !can_crash(cx) {
        return Fault::pause(Victims::IT);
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
