//! The episodes `crash-point` and `kill-point`: they strike nodes just before or after file-system calls, as ALICE
//! and PACE do.
//!
//! An episode brings about a phase, and waits for a point that `targets` has chosen. The trap is armed again while the
//! node starts, recovers and catches up. Then the node has to matter: the next quorum consists of it and of nodes
//! that lack the latest writes.

use std::time::Duration;

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_plan::{Fault, FaultKind, Source, Victims};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::super::context::names::{BARE_QUORUM, CATCH_UP, RESTART, ROTATING_QUORUM, STEADY, TAKEOVER};
use super::super::context::{Context, FaultId, Sides, Step, TIMEOUT_FAILOVERS};
use super::super::scripts::storage::{self, BareQuorum};
use super::strikes::{FiredTrap, Strikes, hold_time, situation_of};
use super::targets::{self, Aim, Crashes, Point};

const STRIKES_MAX: usize = 7;
/// The points that one episode in the steady state strikes in turn.
const SWEEP: usize = 5;
/// The probability that a restart is aimed at, beyond its rare points.
const RESTART_PROBABILITY: f64 = 0.2;
/// The probability that a takeover is struck before the follower's first ordinary write, and not at a rare point.
const BEFORE_DATA: f64 = 0.7;
/// The probability that a catch-up is struck at the rare points of the follower's start too.
const CATCH_UP_START: f64 = 0.5;
/// The probability of a rotating quorum after the first turn, in a run without power losses.
const ROTATION_PROBABILITY: f64 = 0.75;
/// A disk in memory syncs so quickly that nothing overlaps a sync. Real disks take about this long.
const SYNC_LATENCIES_MS: [u64; 3] = [0, 2, 5];
const RARE_ONLY: Aim = Aim { regular: 0, starting: None };
/// The strikes of one episode during a start. More would crowd out the other points, since each strike is followed
/// by a start.
const STARTS_MAX: usize = 2;

/// One episode in progress.
struct CrashSearch {
    strikes: Strikes,
    /// The rare point for which the phase was chosen, until it comes.
    target: Option<Point>,
    /// After this it starts no further strike, so that the struck node has time to matter.
    half_time: Duration,
}

pub(crate) fn crash_point(cx: &mut Context<'_>) -> Step {
    let half_time = cx.now() + cx.time_left() / 2;
    let mut search = CrashSearch { strikes: Strikes::new(cx, STRIKES_MAX), target: None, half_time };
    let situation = cx.given.during.clone().unwrap_or_else(|| search.choose_situation(cx));
    cx.cluster.hub().set_situation(&situation);
    cx.done.during = Some(situation.clone());
    let latency = Duration::from_millis(*SYNC_LATENCIES_MS.choose(&mut cx.rng).expect("there are latencies"));
    if cx.conditions.syncs_ms.is_empty() {
        for &node in cx.cluster.nodes() {
            cx.cluster.disks().set_sync_latency(node, latency);
        }
    }
    let outcome = match (situation.as_str(), cx.phase(&situation)) {
        (_, Some(script)) => search.in_script(cx, script),
        (CATCH_UP, _) => search.in_catch_up(cx),
        (TAKEOVER, _) if cx.can_replace_leader() => search.in_takeover(cx),
        (ROTATING_QUORUM, _) if can_rotate(cx) => search.on_rotating_quorum(cx),
        (BARE_QUORUM | RESTART, _) => search.on_bare_quorum(cx, situation == RESTART),
        _ => search.sweep(cx),
    };
    if let Some(Point { pattern, .. }) = search.target {
        cx.cluster.hub().with_own(|own| own.class_mut(&pattern.class()).map(|class| class.missed += 1));
    }
    search.strikes.finish(cx, outcome)
}

impl CrashSearch {
    fn choose_situation(&mut self, cx: &Context<'_>) -> String {
        if !self.strikes.is_free() {
            return STEADY.to_owned();
        }
        let (memory, rng) = (cx.cluster.hub().memory(), &mut self.strikes.rng);
        // Without power losses there is no audit, so only the next quorum can show what a strike has cost.
        let is_first_turn = cx.run.coverage.locked().episodes.iter().all(|episode| episode.name != cx.name);
        let prefers_rotation = is_first_turn || rng.random_bool(ROTATION_PROBABILITY);
        if prefers_rotation && can_rotate(cx) && !cx.allows(FaultKind::Power) {
            return ROTATING_QUORUM.to_owned();
        }
        let best =
            targets::ranked(&memory, Crashes::of(cx), rng).into_iter().find(|point| !point.is_starting);
        if let Some(point) = best.filter(|point| !point.is_regular)
            && let Some(name) =
                memory.class(&point.pattern.class()).and_then(|class| situation_of(cx, class, rng))
        {
            self.target = Some(point);
            return name.to_owned();
        }
        let mut situations = vec![STEADY, STEADY, STEADY, STEADY, RESTART];
        if cx.can_split() {
            situations.extend([BARE_QUORUM; 2]);
        }
        if cx.nodes.len() >= 3 {
            situations.extend([CATCH_UP; 3]);
        }
        if cx.can_replace_leader() {
            situations.extend([TAKEOVER; 4]);
        }
        (*situations.choose(rng).expect("there are situations")).to_owned()
    }

    /// Strikes one point after another, each on whichever node reaches it first.
    fn sweep(&mut self, cx: &mut Context<'_>) -> Step {
        let (nodes, mut last) = (cx.nodes.clone(), None);
        for _ in 0..if self.strikes.is_free() { SWEEP } else { usize::MAX } {
            let Some(fired) = self.await_point(cx, &nodes)? else { break };
            last = Some(self.strike_all(cx, fired, false)?);
        }
        match last {
            Some(victim) => self.promote(cx, victim),
            None => self.lose_power(cx, nodes[0], false),
        }
    }

    /// Strikes a member of a bare quorum while it serves, or while it restarts. Its peers cannot repair it.
    fn on_bare_quorum(&mut self, cx: &mut Context<'_>, restarts: bool) -> Step {
        let BareQuorum { victim, next } = storage::bare_quorum(cx, None)?;
        let fired = if restarts {
            let crash = cx.crash(&[victim])?;
            let aim = Aim { regular: 0, starting: Some(1) };
            self.watch(cx, &[victim], aim, |cx| cx.undo(crash).and_then(|()| await_start(cx, victim)))?
        } else {
            self.await_point(cx, &[victim])?
        };
        match fired {
            Some(fired) => self.strike_all(cx, fired, true).map(drop)?,
            None => self.lose_power(cx, victim, true)?,
        }
        self.until_unstruck(cx, victim, |cx| storage::rely_on_quorum(cx, &next))?;
        self.until_unstruck(cx, victim, rejoin)
    }

    /// Strikes a bare quorum again and again. Each time, the nodes that were down replace the victim's peers, so the
    /// victim is the only one left that had the latest writes.
    fn on_rotating_quorum(&mut self, cx: &mut Context<'_>) -> Step {
        // Each strike is put to the test at once, so the end of the episode needs little time.
        self.half_time += cx.time_left() / 4;
        let minority = (cx.nodes.len() - 1) / 2;
        let mut absent = cx.others(&[cx.leader])[..minority].to_vec();
        let mut outage = cx.crash(&absent)?;
        loop {
            let quorum = cx.others(&absent);
            cx.serve(10)?;
            let Some(fired) = self.await_point(cx, &quorum)? else { return Ok(()) };
            let victim = fired.hit.node;
            cx.run.session.stop.wait(hold_time(cx));
            let (strike, _) = self.strikes.strike(cx, fired, |_, _| Fault::kill(Victims::IT))?;
            absent =
                quorum.into_iter().filter(|node| *node != victim && cx.is_up(*node)).take(minority).collect();
            if absent.is_empty() {
                return Ok(());
            }
            let next_outage = cx.crash(&absent)?;
            cx.undo(std::mem::replace(&mut outage, next_outage))?;
            cx.undo(strike)?;
            cx.elected(&cx.others(&absent))?;
        }
    }

    /// Strikes a follower while it catches up, from a snapshot if the system takes them. Its calls then look like
    /// those of the steady state, but come in another order and depend on each other.
    fn in_catch_up(&mut self, cx: &mut Context<'_>) -> Step {
        let victim = cx.others(&[cx.leader]).first().copied().unwrap_or(cx.leader);
        // Behind blocked links it would get the held messages, and no snapshot.
        let crash = cx.crash(&[victim])?;
        if cx.nodes.len() >= 3 {
            cx.compact_log(cx.leader)?;
        }
        // Many servers install a snapshot before they answer their first request.
        let aim = Aim { regular: 2, starting: self.strikes.rng.random_bool(CATCH_UP_START).then_some(0) };
        let mut down = Some(crash);
        for _ in 0..3 {
            let fired = self.watch(cx, &[victim], aim, |cx| {
                down.take().map_or(Ok(()), |crash| cx.undo(crash))?;
                rejoin(cx)
            })?;
            let Some(fired) = fired else { break };
            // The next restart belongs to the next round, which keeps aiming at the catch-up.
            down = Some(self.strike(cx, fired)?.0);
        }
        down.map_or(Ok(()), |crash| cx.undo(crash))?;
        if cx.done.steps.is_empty() {
            return self.sweep(cx);
        }
        self.until_unstruck(cx, victim, rejoin)?;
        self.promote(cx, victim)
    }

    /// Strikes a follower that lags while it joins a new leader, and takes that leader away. If the follower has
    /// recorded the new term before the writes that it lacked, it can now outvote the old leader, which has them.
    fn in_takeover(&mut self, cx: &mut Context<'_>) -> Step {
        let Sides { leading, pivot, rest } = cx.sides();
        cx.isolate(&rest)?;
        cx.commit(10)?;
        let take_over = |cx: &mut Context<'_>| {
            cx.isolate(&leading)?;
            cx.elected(&cx.others(&leading))?;
            cx.serve(1)
        };
        // Just before its first ordinary write, it has done all that precedes the data, and a kill undoes none of that.
        let before_data =
            self.target.is_none() && cx.allows(FaultKind::Kill) && self.strikes.rng.random_bool(BEFORE_DATA);
        let hub = &cx.cluster.hub();
        let fired = match before_data {
            true => self.strikes.during(cx, &rest, |_| targets::commonest_write(&hub.memory()), take_over),
            false => self.watch(cx, &rest, Aim { regular: 1, starting: None }, take_over),
        }?;
        storage::disconnect(cx)?;
        let fault = match fired {
            Some(fired) if before_data => self.strikes.strike(cx, fired, |_, _| Fault::kill(Victims::IT))?.0,
            Some(fired) => self.strike(cx, fired)?.0,
            None => cx.crash(&rest)?,
        };
        cx.undo(fault)?;
        storage::rely_on_quorum(cx, &cx.others(&pivot))
    }

    /// Strikes whichever node reaches the target while a scripted episode runs.
    fn in_script(&mut self, cx: &mut Context<'_>, script: fn(&mut Context<'_>) -> Step) -> Step {
        let nodes = cx.nodes.clone();
        let fired = self.watch(cx, &nodes, RARE_ONLY, |cx| script(cx).and_then(|()| rejoin(cx)))?;
        let Some(fired) = fired else { return self.sweep(cx) };
        let victim = self.strike_all(cx, fired, false)?;
        self.until_unstruck(cx, victim, rejoin)?;
        self.promote(cx, victim)
    }

    /// Makes a node the only one of a quorum that has the latest writes, so that it leads and serves from its state.
    fn promote(&mut self, cx: &mut Context<'_>, victim: NodeId) -> Step {
        if !cx.can_split() || !cx.has_time_for(TIMEOUT_FAILOVERS) {
            return cx.serve(10);
        }
        cx.choose_leader()?;
        if cx.leader == victim {
            return cx.serve(10);
        }
        let BareQuorum { next, .. } = storage::bare_quorum(cx, Some(victim))?;
        storage::rely_on_quorum(cx, &next)
    }

    /// Waits for the best regular point, and then for any of the next best.
    fn await_point(&mut self, cx: &mut Context<'_>, nodes: &[NodeId]) -> Step<Option<FiredTrap>> {
        for regular in [2, 12] {
            if self.is_done(cx) {
                break;
            }
            let fired =
                self.watch(cx, nodes, Aim { regular, starting: None }, |cx| cx.linger(TIMEOUT_FAILOVERS))?;
            if fired.is_some() {
                return Ok(fired);
            }
        }
        Ok(None)
    }

    /// Runs `body`, and again after each strike that interrupts it.
    fn until_unstruck(
        &mut self,
        cx: &mut Context<'_>,
        victim: NodeId,
        body: impl Fn(&mut Context<'_>) -> Step,
    ) -> Step {
        while let Some(fired) = self.watch(cx, &[victim], RARE_ONLY, &body)? {
            self.strike_all(cx, fired, false)?;
        }
        Ok(())
    }

    /// Strikes a node, and again whenever its recovery fires the trap. With `disconnects`, peers cannot repair it
    /// after a power loss. Returns the node.
    fn strike_all(&mut self, cx: &mut Context<'_>, fired: FiredTrap, disconnects: bool) -> Step<NodeId> {
        let victim = fired.hit.node;
        let strike = self.strike(cx, fired)?;
        self.recover(cx, victim, strike, disconnects)?;
        Ok(victim)
    }

    fn lose_power(&mut self, cx: &mut Context<'_>, victim: NodeId, disconnects: bool) -> Step {
        let outage = if cx.allows(FaultKind::Power) { cx.cut_power(&[victim]) } else { cx.crash(&[victim]) }?;
        self.recover(cx, victim, (outage, true), disconnects)
    }

    /// Undoes a strike. A kill or an error loses nothing by itself, so the node then serves and, if that is allowed,
    /// loses power.
    fn recover(
        &mut self,
        cx: &mut Context<'_>,
        victim: NodeId,
        mut last: (FaultId, bool),
        disconnects: bool,
    ) -> Step {
        let mut is_connected = true;
        loop {
            let (fault, is_power_loss) = last;
            if disconnects && is_power_loss && cx.can_split() {
                storage::disconnect(cx)?;
                is_connected = false;
            }
            let starts = cx.done.steps.iter().filter(|step| step.trigger.source == Source::Starting).count();
            let regular = self.strikes.rng.random_bool(RESTART_PROBABILITY).into();
            let aim = Aim { regular: 0, starting: (starts < STARTS_MAX).then_some(regular) };
            let fired = self.watch(cx, &[victim], aim, |cx| {
                cx.undo(fault)?;
                if aim.starting.is_some() {
                    await_start(cx, victim)?;
                }
                if is_connected && !is_power_loss { cx.serve(10) } else { Ok(()) }
            })?;
            last = match fired {
                Some(fired) => self.strike(cx, fired)?,
                None if is_power_loss || !cx.allows(FaultKind::Power) => return Ok(()),
                None => (cx.cut_power(&[victim])?, true),
            };
        }
    }

    /// Returns the fault, and whether it is a power loss.
    fn strike(&mut self, cx: &mut Context<'_>, fired: FiredTrap) -> Step<(FaultId, bool)> {
        let hit = fired.hit.clone();
        self.target.take_if(|point| point.pattern == hit.pattern);
        let (id, fault) = self.strikes.strike(cx, fired, |cx, rng| targets::fault(cx, &hit, rng))?;
        Ok((id, fault.kind.family() == FaultKind::Power))
    }

    fn is_done(&self, cx: &Context<'_>) -> bool {
        let is_late = !cx.done.steps.is_empty() && cx.now() >= self.half_time;
        self.strikes.is_done() || (self.strikes.is_free() && is_late)
    }

    fn watch(
        &mut self,
        cx: &mut Context<'_>,
        nodes: &[NodeId],
        aim: Aim,
        body: impl FnOnce(&mut Context<'_>) -> Step,
    ) -> Step<Option<FiredTrap>> {
        if self.is_done(cx) {
            return body(cx).map(|()| None);
        }
        let (hub, target) = (&cx.cluster.hub(), self.target.as_ref());
        let crashes = Crashes::of(cx);
        self.strikes.during(cx, nodes, |rng| targets::filter(hub.memory(), aim, crashes, target, rng), body)
    }
}

fn can_rotate(cx: &Context<'_>) -> bool {
    cx.nodes.len() >= 3 && cx.role().fails_over && cx.allows(FaultKind::Kill)
}

fn await_start(cx: &Context<'_>, node: NodeId) -> Step {
    cx.wait_at_most(TIMEOUT_FAILOVERS, || !cx.cluster.hub().is_starting(node) || cx.view(node).is_some())
}

/// Heals the cluster, and lets its nodes catch up.
fn rejoin(cx: &mut Context<'_>) -> Step {
    cx.heal()?;
    cx.serve(5)?;
    cx.catch_up(&cx.others(cx.cluster.files().corrupted().as_slice()))
}
