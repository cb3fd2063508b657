//! Performs the steps of a walk, and checks the nodes that have returned.
//!
//! A step that does not fit the state of the cluster, such as the return of a node that is there, only waits. Any part of
//! a walk is therefore a walk too. If such a step is a written fault, the run reports it as skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::disk::DiskFault;
use ordeal_plan::{Absence, Fault, FaultKind, Fill, LoadLevel, Strike, Verb, Victims, WalkStep};
use ordeal_search::{FEW_WRITES, NOTICED_PERCENT};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::super::context::{Context, FaultId, HOP, Halt, Step};
use super::super::scripts::admin;
use super::aim::{Aim, awaits_bulk};
use super::strikes::{Filter, FiredTrap, Strikes};
use super::walk_absences::{Absences, unless_missed};
use super::walk_load::WalkLoad;
use super::walk_slowing::is_slowing;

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
/// The steps after a strike at a turn or an unsynced call in which the clients write only on demand. Under the full load,
/// the node would soon take or fetch a snapshot, which repairs whatever the strike has left.
const QUIET_STEPS: u32 = 3;
/// The steps that a node gets to recover after its return.
const FAILED_CHECKS_MAX: u32 = 2;
/// The probability that a node which has crashed at a turn or an unsynced call returns at once. If it fell behind again,
/// a snapshot could repair it.
const RETURNS_AT_ONCE: f64 = 0.75;

pub(super) struct Choice {
    pub(super) step: WalkStep,
    /// The events at which to strike the node during the step.
    pub(super) aim: Option<Aim>,
}

#[derive(Default)]
pub(super) struct Walker {
    pub(super) absences: Absences,
    /// The node that the last step has degraded, and its fault.
    degraded: Option<(NodeId, FaultId)>,
    /// The fault of the last step, if that has only delayed links. It also lasts through the check of returned nodes.
    slowing: Option<FaultId>,
    /// The node that the last step has taken away besides its own: the old leader, or the other end of a turn. The next
    /// step brings it back.
    pub(super) replaced: Option<NodeId>,
    /// The nodes that have returned and have not been checked since.
    unchecked: BTreeMap<NodeId, Unchecked>,
    /// The leader at the last check.
    checked_leader: Option<NodeId>,
    /// The writes that each node has missed, until it has had a step in which to catch up.
    missed: BTreeMap<NodeId, u64>,
    /// Those of the nodes that were away while the log was filled.
    far_behind: BTreeSet<NodeId>,
    /// Those of the nodes that left as the leader.
    deposed: BTreeSet<NodeId>,
    /// The walk's own load while that is suspended, and the steps until it resumes.
    suspended_load: Option<(LoadLevel, u32)>,
    /// The steps in a row in which a majority took no write.
    pub(super) stalled_steps: u32,
    pub(super) has_injected: bool,
    pub(super) last: LastStep,
}

/// The result of the last step.
#[derive(Default, Clone, Copy)]
pub(super) struct LastStep {
    pub(super) has_effect: bool,
    /// The node that its strike has hit.
    pub(super) struck: Option<NodeId>,
    /// Whether it has waited for writes, and got some.
    pub(super) has_written: bool,
    /// Whether it has then filled the log.
    pub(super) has_filled: bool,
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
    /// Whether only a write shows that it works. A process that has outlived its fault may have given up on those.
    must_write: bool,
}

impl Choice {
    pub(super) fn unarmed(step: WalkStep) -> Choice {
        Choice { step, aim: None }
    }
}

impl Walker {
    pub(super) fn begin(cx: &mut Context<'_>) -> Step<Walker> {
        if cx.rng.random_bool(DROPS) {
            cx.prefer_drops();
        }
        if cx.rng.random_bool(SLOW_LINKS) && cx.nodes.len() > 1 && !cx.failover.needs_measurement() {
            cx.delay_links(HOP / 4.0)?;
        }
        Ok(Walker { checked_leader: Some(cx.leader), ..Walker::default() })
    }

    /// Returns an allowed absence, if possible one that closes no connections and so shows the true failover time.
    pub(super) fn silent_absence(cx: &Context<'_>) -> Absence {
        let is_allowed = |absence: &Absence| Verb::Leave(*absence).is_allowed(&cx.settings.faults);
        [Absence::Cut, Absence::Pause, Absence::Kill].into_iter().find(is_allowed).unwrap_or(Absence::Power)
    }

    pub(super) fn lag(&self, cx: &Context<'_>, node: NodeId) -> Lag {
        let snapshot_lag = cx.capabilities.snapshot_lag;
        match self.missed.get(&node) {
            _ if self.far_behind.contains(&node) => Lag::Snapshot,
            None | Some(0) => Lag::None,
            Some(&missed) if snapshot_lag > 0 && missed >= snapshot_lag => Lag::Snapshot,
            Some(_) if self.deposed.contains(&node) => Lag::Conflict,
            Some(_) => Lag::Entries,
        }
    }

    pub(super) fn degraded(&self) -> Option<NodeId> {
        self.degraded.map(|(node, _)| node)
    }

    fn count_missed(&mut self, writes: u64) {
        for node in self.absences.away() {
            let missed = self.missed.entry(node).or_default();
            *missed = missed.saturating_add(writes);
        }
    }

    /// Updates the episode's leader, if a node that is present claims to be one.
    pub(super) fn find_leader(&self, cx: &mut Context<'_>) {
        // A node that has just returned may not answer yet, so it is asked only if it could have been elected.
        let (returned, others): (Vec<NodeId>, Vec<NodeId>) =
            self.absences.present(cx).into_iter().partition(|node| self.unchecked.contains_key(node));
        let mut claims = cx.claims(&others);
        if claims.is_empty() && self.absences.has_majority(cx) {
            claims = cx.claims(&returned);
        }
        if let Some((node, _)) = claims.into_iter().max_by_key(|&(node, term)| (term, node == cx.leader)) {
            cx.leader = node;
        }
    }

    /// Performs a step and records it. One that has an aim chooses its own strike.
    pub(super) fn perform(&mut self, cx: &mut Context<'_>, Choice { step, aim }: &Choice) -> Step {
        cx.wait(0.0)?;
        cx.done.walk.push(step.clone());
        self.last = LastStep::default();
        if !is_slowing(step) {
            self.replaced = None;
            self.count_quiet_step(cx);
        }
        // Two degradations never overlap, since undoing one could undo the other. A join may need every node to work.
        let is_degraded = self.degraded.is_some_and(|(node, _)| node == step.node);
        let restores = is_degraded && step.verb == Verb::Return && !self.absences.away().contains(&step.node);
        if step.verb == Verb::Degrade || self.absences.removed() == Some(step.node) || restores {
            self.end_degradation(cx)?;
            self.end_slowing(cx)?;
        }
        let candidates = match step.verb {
            Verb::Return => self.absences.returnable(cx),
            _ => [self.absences.present(cx), self.absences.outsiders(cx, &step.verb)].concat(),
        };
        if candidates.contains(&step.node) {
            self.last.has_effect = true;
            unless_missed(self.change_and_strike(cx, step, *aim))?;
            if !self.shows_effect(step) {
                self.last.has_effect = false;
                note_left_out(cx, step, "it had no effect");
            }
        } else if restores {
            self.last.has_effect = true;
        } else if step.is_fault() {
            let state = if step.verb == Verb::Return { "could not return" } else { "was away" };
            note_left_out(cx, step, &format!("{} {state}", step.node));
        }
        // A strike may have changed the wait.
        let step = &cx.done.walk.last().unwrap_or(step).clone();
        let writes = cx.clients.writes();
        self.last.has_written = self.wait(cx, step)?;
        self.count_missed(cx.clients.writes() - writes);
        if step.verb == Verb::Degrade && cx.is_up(step.node) {
            return Ok(());
        }
        self.end_degradation(cx)?;
        if self.last.has_written {
            self.check_returned(cx)?;
        }
        self.end_slowing(cx)?;
        let away = self.absences.away();
        self.missed.retain(|node, _| away.contains(node));
        self.far_behind.retain(|node| away.contains(node));
        self.deposed.retain(|node| away.contains(node));
        Ok(())
    }

    /// Returns whether the fault of a step is in place, if it is one that lasts.
    fn shows_effect(&self, step: &WalkStep) -> bool {
        match step.verb {
            Verb::Leave(_) => self.absences.away().contains(&step.node),
            Verb::Degrade => self.degraded.is_some() || self.slowing.is_some() || step.strike.is_some(),
            _ => true,
        }
    }

    fn change_and_strike(&mut self, cx: &mut Context<'_>, step: &WalkStep, aim: Option<Aim>) -> Step {
        let node = step.node;
        let mut strikes = Strikes::single(cx, step.strike.clone(), aim.is_some());
        let has_trap = !strikes.is_done();

        // 1. The trap is for the start or the election, and not for what brings that about.
        match step.verb {
            Verb::Restart => {
                let is_own = cx.nodes.contains(&node);
                let crash = if is_own {
                    cx.crash(&[node])
                } else {
                    cx.inject(&Fault::kill(Victims::Nodes(vec![node])))
                };
                self.absences.adopt(node, crash?);
                self.has_injected = true;
            }
            Verb::Serve => self.demand_write(cx, node),
            Verb::Lead if !self.prepare_lead(cx, node, has_trap)? => return Ok(()),
            _ => {}
        }
        let is_quiet = awaits_bulk(aim, strikes.next_given());
        if is_quiet {
            cx.load.set_level(LoadLevel::Reads);
        }
        let filter: Filter = match aim {
            Some(aim) => aim.filter(cx, &mut strikes.rng),
            None => Box::new(|_| false),
        };

        // 2. Take the step while the trap is armed.
        let system = cx.cluster.system();
        let outcome = std::thread::scope(|scope| {
            let change = |cx: &mut Context<'_>| {
                match &step.verb {
                    Verb::Leave(absence) => self.leave(cx, node, *absence)?,
                    Verb::Return | Verb::Restart => self.bring_back(cx, node)?,
                    Verb::Lead => self.depose_leader(cx)?,
                    Verb::Action(name) => {
                        // The faults may make it fail.
                        let request = scope.spawn(move || system.action(name, node));
                        cx.note(format!("{name} on {node}"));
                        cx.wait_at_most(cx.timeout_failovers(), || request.is_finished())?;
                        self.last.has_effect = !request.is_finished() || matches!(request.join(), Ok(Ok(_)));
                        return Ok(());
                    }
                    Verb::Degrade => self.degrade(cx, step)?,
                    Verb::Serve | Verb::Watch => {}
                }
                if has_trap { self.await_event(cx, step, is_quiet) } else { Ok(()) }
            };
            match strikes.during(cx, &[node], |_| filter, change)? {
                Some(fired) => self.strike(cx, &mut strikes, fired, step, aim),
                None => Ok(()),
            }
        });
        if is_quiet {
            cx.load.set_level(cx.conditions.load);
        }
        outcome
    }

    /// Gives a step's event time to happen. The trap ends the wait.
    fn await_event(&self, cx: &Context<'_>, step: &WalkStep, is_quiet: bool) -> Step {
        let load = WalkLoad::new(cx, self.absences.present(cx));
        match step.verb {
            // A new leader has already done most of what is rare.
            Verb::Lead => load.write_for(HEAD_START_FAILOVERS),
            Verb::Return | Verb::Restart if self.absences.has_majority(cx) => {
                let mut limit = WATCH_FAILOVERS;
                if self.lag(cx, step.node) == Lag::Snapshot {
                    limit += TRANSFER_TIME.div_duration_f64(cx.failover());
                }
                if is_quiet {
                    load.await_quietly(step.node, limit)?;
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
        aim: Option<Aim>,
    ) -> Step {
        cx.run.session.stop.wait(Duration::from_millis(step.hold_ms));
        let hit = fired.hit.clone();
        // A fault on a node that has exited meanwhile would hit another.
        if !cx.is_up(step.node) || hit.peer.is_some_and(|peer| !cx.is_up(peer)) {
            return Ok(());
        }
        let choose = |cx: &mut Context<'_>, rng: &mut _| {
            aim.expect("only an aim fires a free step").fault(cx, &hit, rng)
        };
        let struck = strikes.strike(cx, fired, choose);
        let strike = cx.done.steps.pop();
        if let Some(recorded) = cx.done.walk.last_mut() {
            recorded.strike = strike;
            if aim.is_some() {
                wait_after_strike(recorded, &mut strikes.rng);
            }
        }
        let (id, fault) = struck?;
        self.has_injected |= cx.is_active(id);
        self.last.struck = Some(step.node);
        // Without a probe, only writes show what the cluster does.
        if (hit.pattern.kind.is_turn() || hit.pattern.kind.is_unsynced()) && cx.leaders.has_probe {
            self.suspend_load(cx);
        }
        if fault.is_reset() {
            self.note_return(cx, step.node);
            return cx.undo(id);
        }
        let victim = fault.aimed_at(&[hit]).nodes().first().copied().unwrap_or(step.node);
        if !self.absences.adopt(victim, id) {
            return cx.undo(id);
        }
        if victim == cx.leader {
            self.deposed.insert(victim);
        }
        if victim != step.node {
            self.replaced.get_or_insert(victim);
        }
        Ok(())
    }

    fn suspend_load(&mut self, cx: &mut Context<'_>) {
        let own = self.suspended_load.map_or(cx.conditions.load, |(own, _)| own);
        self.suspended_load = Some((own, QUIET_STEPS));
        cx.conditions.load = LoadLevel::Reads;
        cx.load.set_level(LoadLevel::Reads);
    }

    fn count_quiet_step(&mut self, cx: &mut Context<'_>) {
        match self.suspended_load.take() {
            Some((own, 0)) => {
                cx.conditions.load = own;
                cx.load.set_level(own);
            }
            Some((own, steps)) => self.suspended_load = Some((own, steps - 1)),
            None => {}
        }
    }

    fn leave(&mut self, cx: &mut Context<'_>, node: NodeId, absence: Absence) -> Step {
        let is_measurement =
            node == cx.leader && self.absences.away().is_empty() && cx.failover.needs_measurement();
        let since = Instant::now();
        if !self.absences.begin(cx, node, absence)? {
            return Ok(());
        }
        self.has_injected = true;
        if node == cx.leader {
            self.deposed.insert(node);
        }
        // A leader then has writes that it cannot replicate.
        cx.clients.burst(node);
        if node == cx.leader && absence == Absence::Cut && !is_measurement {
            cx.lengthen_tail(node);
        }
        if is_measurement && absence == Walker::silent_absence(cx) {
            // Without writes, some systems never notice that the leader is gone.
            cx.resume_load();
            let successor = cx.measure_failover(since, &self.absences.present(cx), false);
            cx.load.set_level(cx.conditions.load);
            cx.leader = successor?;
        }
        Ok(())
    }

    fn bring_back(&mut self, cx: &mut Context<'_>, node: NodeId) -> Step {
        self.absences.readmit(cx, node)?;
        self.note_return(cx, node);
        // Requests reach it before it has heard what it missed.
        cx.clients.burst(node);
        self.absences.end(cx, node)
    }

    fn note_return(&mut self, cx: &Context<'_>, node: NodeId) {
        let acknowledged = cx.clients.writes_acknowledged(node);
        self.unchecked.insert(node, Unchecked { acknowledged, failed_checks: 0, must_write: false });
    }

    fn demand_write(&mut self, cx: &Context<'_>, node: NodeId) {
        let acknowledged = cx.clients.writes_acknowledged(node);
        self.unchecked
            .insert(node, Unchecked { acknowledged, failed_checks: 0, must_write: cx.owes_writes(node) });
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
            if is_slowing(step) {
                self.slowing = Some(id);
            } else {
                self.degraded = Some((step.node, id));
            }
            self.has_injected = true;
            // Files take small writes until they need another block. Without a wait, the disk is full for the next step.
            if fault.parameters() == Some(&DiskFault::Full) && step.writes > 0 {
                self.last.has_effect =
                    WalkLoad::new(cx, self.absences.present(cx)).await_refusal(step.node)?;
            }
        }
        Ok(())
    }

    /// Undoes the degradation, if there is one. That restarts a node which has exited because of it.
    fn end_degradation(&mut self, cx: &mut Context<'_>) -> Step {
        let Some((node, fault)) = self.degraded.take() else { return Ok(()) };
        cx.undo(fault)?;
        self.demand_write(cx, node);
        Ok(())
    }

    fn end_slowing(&mut self, cx: &mut Context<'_>) -> Step {
        self.slowing.take().map_or(Ok(()), |fault| cx.undo(fault))
    }

    /// Prepares the election of a node, which another may still win. Returns whether the old leader has yet to go.
    fn prepare_lead(&mut self, cx: &mut Context<'_>, node: NodeId, has_trap: bool) -> Step<bool> {
        let old = cx.leader;
        if node == old || !self.absences.present(cx).contains(&old) {
            return Ok(false);
        }
        // 1. Ask for it, if the system has such a request.
        if cx.allows(FaultKind::Transfer)
            && !has_trap
            && let Some(api) = cx.cluster.system().admin()
        {
            let since_ns = cx.run.session.now_ns();
            // A request that has timed out may have worked all the same.
            let _ = api.transfer(&admin::contact(cx, 2.0), cx.group, node);
            if !cx.claims(&[node]).is_empty() {
                self.has_injected = true;
                admin::log_transfer(cx, old, node, since_ns)?;
                return Ok(false);
            }
        }

        // 2. Most protocols elect the node with the longest log, so only this one gets the leader's last writes.
        if cx.can_split() {
            self.absences.block(cx, |from, to| from == old && to != node)?;
            unless_missed(cx.with_writes_at(old, || {
                cx.clients.markers.locked().make_due();
                cx.clients.burst(old);
                cx.linger(HEAD_START_FAILOVERS)
            }))?;
        }
        Ok(true)
    }

    fn depose_leader(&mut self, cx: &mut Context<'_>) -> Step {
        // 1. Take the leader away. If the others need its vote, that lasts until they have given up on it.
        let old = cx.leader;
        let disconnects = cx.rng.random_bool(DISCONNECTS_LEADER) && self.absences.can_disconnect(cx);
        self.leave(cx, old, if disconnects { Absence::Disconnect } else { Walker::silent_absence(cx) })?;
        self.replaced = Some(old);
        if !self.absences.has_majority(cx) {
            cx.linger(WATCH_FAILOVERS)?;
            self.replaced = None;
            return self.bring_back(cx, old);
        }

        // 2. Otherwise it misses the step's writes, so that its log conflicts with that of its successor.
        cx.leader = cx.elected(&self.absences.present(cx))?;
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
        if !self.absences.can_serve(cx) {
            if matches!(step.verb, Verb::Leave(_)) && cx.is_up(cx.leader) {
                cx.clients.markers.locked().make_due();
                WalkLoad::new(cx, self.absences.present(cx)).write_for(HEAD_START_FAILOVERS)?;
            }
            return Ok(false);
        }

        // 3. Let the clients write.
        let writes_before = cx.clients.writes();
        let limit = if self.degraded.is_some() { DEGRADED_FAILOVERS } else { cx.timeout_failovers() };
        if !WalkLoad::new(cx, self.absences.present(cx)).await_writes(step.writes.into(), limit)? {
            if self.degraded.is_none() {
                self.stalled_steps += 1;
            }
            return Ok(false);
        }
        self.stalled_steps = 0;
        if let Some(fill) = step.fill {
            let missed = cx.clients.writes() - writes_before;
            unless_missed(self.fill_log(cx, fill, missed))?;
        }
        Ok(true)
    }

    /// Writes until the nodes that are away need a snapshot. They have already `missed` some writes.
    fn fill_log(&mut self, cx: &mut Context<'_>, fill: Fill, missed: u64) -> Step {
        self.find_leader(cx);
        let lag = match fill {
            Fill::Declared => cx.capabilities.snapshot_lag,
            Fill::Writes(writes) => writes.into(),
        };
        if lag > 0 {
            self.far_behind.extend(self.absences.away());
        }
        if lag > 0 && cx.capabilities.takes_probe_writes {
            self.last.has_filled = cx.outrun_log(cx.leader, lag, missed)?;
            return Ok(());
        }
        cx.compact_log(cx.leader)
    }

    /// Checks the nodes that have returned and a new leader, before another fault or a snapshot repairs them.
    fn check_returned(&mut self, cx: &mut Context<'_>) -> Step {
        let present = self.absences.present(cx);
        let mut returned = Vec::new();
        self.find_leader(cx);
        if present.contains(&cx.leader) && self.checked_leader.replace(cx.leader) != Some(cx.leader) {
            cx.clients.markers.locked().note_election(cx.leader);
            returned.push(cx.leader);
        }
        for &node in &present {
            let Some(mut unchecked) = self.unchecked.remove(&node) else { continue };
            if unchecked.must_write {
                let load = WalkLoad::new(cx, present.clone());
                // The next crash would cure it, so the recovery check takes over at once.
                if !load.await_write_at(node, unchecked.acknowledged, cx.timeout_failovers())?
                    && cx.given.walk.is_empty()
                {
                    return Err(Halt::NotReached);
                }
            }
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
        returned.sort_unstable();
        returned.dedup();
        if cx.has_wrong_markers(&returned) || !cx.run.monitor.violations().is_empty() {
            return Err(Halt::NotReached);
        }
        Ok(())
    }
}

/// Changes the wait of a drawn step to suit the strike that it has had.
fn wait_after_strike(step: &mut WalkStep, rng: &mut Pcg64Mcg) {
    let Some(Strike { trigger, fault }) = &step.strike else { return };
    let kind = trigger.pattern.kind;
    if !kind.is_turn() && !kind.is_unsynced() {
        return;
    }
    // Many writes would bring a snapshot, which repairs whatever the strike has left.
    step.writes = FEW_WRITES;
    if fault.kind == FaultKind::Partition {
        // Unless one end gives up on the connection, TCP delivers the rest in the end.
        step.wait_percent = rng.random_range(NOTICED_PERCENT);
    } else if !fault.is_reset() && rng.random_bool(RETURNS_AT_ONCE) {
        step.writes = 0;
    }
}

/// Records that a written step was not taken. A drawn walk promises no step.
pub(super) fn note_left_out(cx: &Context<'_>, step: &WalkStep, reason: &str) {
    if !cx.given.walk.is_empty() {
        cx.run.coverage.locked().skipped_faults.push(format!("the step `{step}` ({reason})"));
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
