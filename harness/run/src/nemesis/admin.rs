//! Faults that use the admin API: membership changes, leadership transfers and migrations.
//!
//! Each kind has its own thread, because a change waits for a quorum that another fault may have taken away.
//! A change is retried until it is verified. It counts as missed if other faults were active, and as an error
//! otherwise. It is undone in either case, since it may take effect late.

mod migration;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::units::millis;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Evidence, NodeState, NotVerified};
use ordeal_plan::{AdminChange, Entry, Fault, FaultKind, Item, Plan, Victims};
use ordeal_results::artifacts::EventLog;
use ordeal_results::artifacts::fault_log::{FaultEntry, FaultLog};
use ordeal_system::{forget_own_groups, leaders};

use self::migration::MigrationKill;
use super::action_error::{ActionError, ScheduleError};
use super::active::ActiveFaults;
use super::roles;
use super::target::FaultTarget;
use super::trigger::{POLL_INTERVAL, TRIGGER_NOT_FIRED, Watch, has_expired};
use crate::goals::Cutoff;
use crate::nemesis::action_error::fail;

/// The timeout of a change with no other fault active: 100 times the usual duration, to allow for a busy
/// machine.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long undoing is retried after the last planned fault. It is then left to the end of the run, when the
/// cluster is healed.
const UNDO_TIME_MAX: Duration = Duration::from_secs(10);
/// The same limit for a run that is stopping.
const STOPPED_TIME_MAX: Duration = Duration::from_secs(2);
/// The pause between attempts, since an election takes longer than a rejected request.
const PAUSE: Duration = Duration::from_millis(50);
/// If this many changes are planned, at least one must succeed, whatever other faults are active.
const PLANNED_FOR_ONE_SUCCESS: usize = 3;

/// Runs the admin faults of one kind.
#[derive(Clone, Copy)]
pub(crate) struct Changes<'a> {
    /// The run's plan.
    pub plan: &'a Plan,
    /// The cluster.
    pub target: &'a dyn FaultTarget,
    /// The event log.
    pub events: &'a EventLog,
    /// Returns the nanoseconds since the run began.
    pub now_ns: &'a (dyn Fn() -> u64 + Sync),
    /// The other active faults, which may excuse a failed change.
    pub active_faults: &'a ActiveFaults,
    /// When the workload started.
    pub start: Instant,
    /// The timeout of a change with no other fault active.
    pub timeout: Duration,
    /// Set when the run must stop.
    pub stop: &'a Latch,
    /// Present if the plan may end early.
    pub cutoff: Option<Cutoff<'a>>,
}

/// A change that could not be undone yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pending {
    /// Its number in the plan.
    pub fault: usize,
    /// Whether the change was verified.
    pub began: bool,
}

/// A change in progress.
pub struct Change {
    fault: usize,
    kind: FaultKind,
    pub name: String,
    pub undo: Vec<Action>,
    evidence: Vec<Evidence>,
    /// The node that was killed for this change. It counts as an active fault until it restarts.
    pub killed: Option<NodeId>,
    /// The schedule entry that replays this change.
    done: Entry,
}

/// The result of the attempts.
enum Attempt {
    Verified,
    Missed(NotVerified),
}

impl Changes<'_> {
    /// Applies and undoes the changes of one kind in order. Once the run is stopping, starts no more and
    /// undoes what it can. Returns a change that still has to be undone.
    ///
    /// # Errors
    /// If a change fails with no other fault active, or if several were planned and none succeeded.
    pub fn run(self, kind: FaultKind) -> Result<Option<Pending>, ScheduleError> {
        self.run_numbered(kind, 0)
    }

    /// Like [`Changes::run`], numbering the plan's faults from `first` in the event log.
    pub(crate) fn run_numbered(
        self,
        kind: FaultKind,
        first: usize,
    ) -> Result<Option<Pending>, ScheduleError> {
        let (mut succeeded, mut missed) = (0, Vec::new());
        for (fault, planned) in (first..).zip(&self.plan.entries) {
            let Some(requested) = planned.fault().filter(|requested| requested.kind == kind) else {
                continue;
            };
            let end = self.end_of(fault);
            let Some(due) = self.wait_for(planned, end) else {
                if !end.is_set() && !self.stop.is_set() {
                    self.log().skipped(fault, requested, TRIGGER_NOT_FIRED)?;
                }
                return Ok(None);
            };
            let until = due + Duration::from_millis(planned.for_ms);
            let at_ms = millis(self.start.elapsed());
            let mut change = Change {
                fault,
                kind,
                name: requested.to_string(),
                undo: Vec::new(),
                evidence: Vec::new(),
                killed: None,
                done: planned.as_executed(at_ms, self.target.answered()),
            };
            let began = match self.begin(requested, &mut change, until)? {
                Attempt::Verified => {
                    succeeded += 1;
                    self.stop.wait_until(until);
                    true
                }
                Attempt::Missed(reason) => {
                    missed.extend(Some(reason).filter(|reason| !reason.waits));
                    false
                }
            };
            if !self.undo(&change, began)? {
                return Ok(Some(Pending { fault, began }));
            }
        }
        match missed.pop() {
            Some(reason)
                if succeeded == 0 && missed.len() + 1 >= PLANNED_FOR_ONE_SUCCESS && !self.stop.is_set() =>
            {
                let name = format!("none of {}", kind.counted(missed.len() + 1));
                Err(fail(self.log(), None, name, ActionError::set_up(reason)))
            }
            _ => Ok(None),
        }
    }

    /// Waits for the fault's start time and trigger, and returns that time, or `None` if `end` is set first.
    fn wait_for(&self, planned: &Entry, end: &Latch) -> Option<Instant> {
        let due = self.start + Duration::from_millis(planned.at_ms);
        let time = Duration::from_millis(self.plan.settings.time_ms);
        if end.wait_until(due) || self.stop.is_set() {
            return None;
        }
        let trigger = planned.trigger.as_ref();
        let mut watch = Watch::default();
        while !watch.has_fired(trigger, self.target) {
            let is_stopped = end.wait(POLL_INTERVAL);
            if is_stopped || has_expired(trigger, self.target.answered(), self.start.elapsed(), time) {
                watch.release(trigger, self.target);
                return None;
            }
        }
        watch.release(trigger, self.target);
        Some(if trigger.is_some() { Instant::now() } else { due })
    }

    /// Returns the latch that is set once the fault with this number is no longer wanted.
    fn end_of(&self, fault: usize) -> &Latch {
        Cutoff::latch_of(self.cutoff, fault).unwrap_or(self.stop)
    }

    fn log(&self) -> FaultLog<'_> {
        FaultLog { events: self.events, now_ns: self.now_ns }
    }

    /// Returns the time at which the workload ends.
    fn end(&self) -> Instant {
        self.start + Duration::from_millis(self.plan.settings.time_ms)
    }

    /// Retries a change until it is verified or must be given up.
    fn begin(&self, fault: &Fault, change: &mut Change, until: Instant) -> Result<Attempt, ScheduleError> {
        let outcome = match fault.parameters().expect("the kind uses the admin API") {
            AdminChange::Add { node } => self.join(*node, change, until)?,
            AdminChange::Remove => {
                let victims = fault.victims_or_empty();
                let node = self.node_to_remove(victims);
                change.name = format!("members minus {node}");
                change.done.item = Item::Fault(Fault::remove(victims.found(&[node])));
                change.undo = vec![Action::Add { node }];
                self.retry(change, until, |_| self.target.act(&Action::Remove { node }))?
            }
            AdminChange::Transfer { order } => {
                self.retry(change, until, |change| self.transfer(order, change))?
            }
            AdminChange::MoveShard { shard, steps } => {
                let action = Action::MoveShard { shard: *shard, steps: *steps };
                self.retry(change, until, |_| self.target.act(&action))?
            }
            AdminChange::Leave { group } => {
                change.undo = vec![Action::Join { group: *group }];
                self.retry(change, until, |_| self.target.act(&Action::Leave { group: *group }))?
            }
            &AdminChange::KillMover { shard, steps, part, moment } => {
                let kill = MigrationKill { shard, steps, part, moment };
                self.retry(change, until, |change| self.kill_during_migration(kill, change))?
            }
        };
        let fault = FaultEntry { number: change.fault, kind: change.kind, name: change.name.clone() };
        let done = Some(change.done.clone());
        match &outcome {
            Attempt::Verified => {
                self.log().began(fault, BTreeSet::new(), change.evidence.clone(), done)?;
                // Only the first role has an admin API.
                self.log().hit(change.fault, vec![NodeId(1)]);
            }
            Attempt::Missed(NotVerified { action, reason, .. }) => {
                self.log().missed(fault, &format!("{action}: {reason}"))?;
            }
        }
        Ok(outcome)
    }

    fn join(&self, node: NodeId, change: &mut Change, until: Instant) -> Result<Attempt, ScheduleError> {
        change.name = format!("members plus {node}");
        change.undo = vec![Action::Remove { node }, Action::Kill { node }];
        match self.target.perform(&Action::Start { node }) {
            Ok(started) => change.evidence.push(started),
            // Other active faults cannot explain this failure.
            Err(error) => return Err(fail(self.log(), Some(change.fault), change.name.clone(), error)),
        }
        self.retry(change, until, |_| self.target.act(&Action::Add { node }))
    }

    /// Transfers a group's leadership to the first eligible node in `order`.
    fn transfer(&self, order: &[NodeId], change: &mut Change) -> Result<Evidence, NotVerified> {
        let refuse = |reason: &str| Err(NotVerified::new("transfer", reason));
        let views = self.target.views();
        let leaders = leaders(&views);
        // Rotates through the groups from the last one, so that the controller (group 0) does not come first.
        let before = self.plan.entries.iter().take(change.fault).filter_map(Entry::fault);
        let turn = before.filter(|fault| fault.kind == change.kind).count();
        let Some((&group, &(_, leader))) = leaders.iter().rev().nth(turn % leaders.len().max(1)) else {
            return refuse("no node claims to lead");
        };
        let group_view =
            views.get(&leader).and_then(|view| view.groups.iter().find(|replica| replica.group == group));
        let Some(group_view) = group_view else { return refuse("its leader does not know the group") };
        let states = self.target.states();
        let is_eligible = |node: &&NodeId| {
            let is_up = matches!(states.get(node), Some(NodeState::Up { .. }));
            is_up && **node != leader && group_view.voters.contains(node)
        };
        let Some(&to) = order.iter().find(is_eligible) else {
            return refuse("no running voter can take over");
        };
        change.name = format!("transfer{} from {leader} to {to}", group_phrase(self.target, " ", group));
        let others = order.iter().copied().filter(|node| *node != to);
        let order = std::iter::once(to).chain(others).collect();
        change.done.item = Item::Fault(Fault::admin(AdminChange::Transfer { order }));
        self.target.act(&Action::Transfer { group, to })
    }

    /// Chooses an initial member to remove. A node that joined is removed when its own fault is undone.
    fn node_to_remove(&self, victims: &Victims) -> NodeId {
        let first = self.plan.settings.node_ids();
        let found = roles::find(victims, self.target, &first).nodes;
        let fallbacks = victims.named().iter().chain(&first);
        let node = found.iter().chain(fallbacks).copied().find(|node| first.contains(node));
        node.expect("a cluster has nodes")
    }

    fn retry(
        &self,
        change: &mut Change,
        until: Instant,
        attempt: impl Fn(&mut Change) -> Result<Evidence, NotVerified>,
    ) -> Result<Attempt, ScheduleError> {
        let mut since = Instant::now();
        // A change that has extended the run begins after its planned end.
        let end = self.end().max(until);
        loop {
            let reason = match attempt(change) {
                Ok(proof) => {
                    change.evidence.push(proof);
                    return Ok(Attempt::Verified);
                }
                Err(reason) => reason,
            };
            if reason.waits {
                // The timeout starts once the change is possible, if that happens within this run.
                since = Instant::now();
                if self.end_of(change.fault).wait(PAUSE) || since >= end {
                    return Ok(Attempt::Missed(reason));
                }
                continue;
            }
            if self.stop.wait(PAUSE) || (self.active_faults.since(since) && Instant::now() >= until) {
                return Ok(Attempt::Missed(reason));
            }
            if !self.active_faults.since(since) && since.elapsed() >= self.timeout {
                let error = ActionError::set_up(reason);
                return Err(fail(self.log(), Some(change.fault), change.name.clone(), error));
            }
        }
    }

    /// Undoes a change even if it was not verified, because it may have taken effect late. Returns whether
    /// that succeeded.
    fn undo(&self, change: &Change, began: bool) -> Result<bool, ScheduleError> {
        let mut evidence = Vec::new();
        if change.undo.is_empty() {
            // The change was instantaneous, so there is nothing to undo.
            evidence.extend(change.evidence.iter().cloned());
        }
        for action in &change.undo {
            match self.undo_one(change, action)? {
                Some(proof) => evidence.push(proof),
                None => return Ok(false),
            }
            if matches!(action, Action::Start { node } if change.killed == Some(*node)) {
                self.active_faults.ends();
            }
        }
        if began {
            self.log().undone(change.fault, evidence)?;
        }
        Ok(true)
    }

    fn undo_one(&self, change: &Change, action: &Action) -> Result<Option<Evidence>, ScheduleError> {
        let last_ms = self.plan.entries.iter().map(|planned| planned.until_ms()).max().unwrap_or(0);
        let mut planned_end = self.start + Duration::from_millis(last_ms);
        let since = Instant::now();
        let mut stopped_at = None;
        loop {
            let error = match self.target.perform(action) {
                Ok(proof) => return Ok(Some(proof)),
                Err(error) => error,
            };
            let now = Instant::now();
            if self.end_of(change.fault).is_set() {
                planned_end = planned_end.min(now);
            }
            if self.stop.is_set() {
                let stopped_at = *stopped_at.get_or_insert(now);
                if now >= stopped_at + STOPPED_TIME_MAX {
                    return Ok(None);
                }
            } else if now >= planned_end + UNDO_TIME_MAX {
                return Ok(None);
            }
            if !self.active_faults.since(since) && since.elapsed() >= self.timeout {
                return Err(fail(self.log(), Some(change.fault), format!("undo {}", change.name), error));
            }
            // Waiting on a latch that is already set would return immediately.
            std::thread::sleep(PAUSE);
        }
    }
}

/// Restores the initial membership. Returns the step that did not succeed within `limit`, if any.
#[must_use]
pub fn restore(target: &dyn FaultTarget, plan: &Plan, limit: Duration) -> Option<NotVerified> {
    let since = Instant::now();
    loop {
        if let Err(failed) = next_step(target, plan)?.and_then(|action| target.act(&action)) {
            if since.elapsed() >= limit {
                return Some(failed);
            }
            std::thread::sleep(PAUSE);
        }
    }
}

/// Names a group as the target's system does.
fn group_phrase(target: &dyn FaultTarget, prefix: &str, group: u32) -> String {
    match target.cluster() {
        Some(cluster) => cluster.system().capabilities().group_phrase(prefix, group),
        None => format!("{prefix}g{group}"),
    }
}

/// Returns the next step towards the initial membership, or `None` if it is restored.
fn next_step(target: &dyn FaultTarget, plan: &Plan) -> Option<Result<Action, NotVerified>> {
    let refuse = |reason: String| Some(Err(NotVerified::new("restore members", reason)));
    if let Some(cluster) = target.cluster()
        && !cluster.system().capabilities().admits_spares
    {
        return cluster.supervisor().retired().first().map(|&node| Ok(Action::Add { node }));
    }
    let (first, spare) = (plan.settings.node_ids(), plan.settings.spare());
    let mut views = target.views();
    if let Some(spare) = spare {
        forget_own_groups(&mut views, spare);
    }
    let leaders = leaders(&views);
    let reported = views.values().flat_map(|view| &view.groups).map(|replica| replica.group);
    let groups: BTreeSet<u32> = reported.chain(1..=plan.settings.groups).collect();
    for group in groups {
        let leader = leaders.get(&group).and_then(|(_, leader)| views.get(leader));
        let Some(group_view) =
            leader.and_then(|view| view.groups.iter().find(|replica| replica.group == group))
        else {
            return refuse(format!("no node claims to lead{}", group_phrase(target, " ", group)));
        };
        if let Some(&node) = first.iter().find(|node| !group_view.voters.contains(node)) {
            return Some(Ok(Action::Add { node }));
        }
        let belongs = |node: &NodeId| group_view.voters.contains(node) || group_view.learners.contains(node);
        if let Some(node) = spare.filter(belongs) {
            return Some(Ok(Action::Remove { node }));
        }
        if group_view.changing {
            return refuse(format!(
                "a membership change{} is still in progress",
                group_phrase(target, " of ", group)
            ));
        }
    }
    // A spare that is stalled, or short of processor time, runs but reports no status.
    let node = spare.filter(|spare| target.is_up(*spare))?;
    Some(Ok(Action::Kill { node }))
}

#[cfg(test)]
mod tests;
