//! Makes the trials of a [`LagSearch`](ordeal_search::LagSearch), for a system that declares no `snapshot_lag`.
//!
//! A trial is two steps of a walk: a follower leaves while the log is filled, and returns.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::observe::Kind;
use ordeal_plan::{Absence, Fill, Verb, WalkStep};
use ordeal_search::{FEW_WRITES, Lag, NOTICED_PERCENT};

use super::super::context::{Context, Step};
use super::walker::{Choice, Walker};

/// The ways to leave, best first. After a crash, TCP delivers none of the missed writes late.
const ABSENCES: [Absence; 4] = [Absence::Kill, Absence::Power, Absence::Cut, Absence::Pause];
/// If no catch-up looks different, that may be because the system logs nothing, or because the catch-up fails. Nodes then
/// still miss this many writes now and then, which is the longest trial that takes only a moment.
const UNSEEN_LAG: u32 = 640;

/// Returns the writes that leave a node far behind, if the search for them is far enough and there is time for them.
pub(super) fn possible_fill(cx: &Context<'_>) -> Option<Fill> {
    let declared = cx.capabilities.snapshot_lag;
    if declared > 0 {
        return if cx.can_outrun(declared) { Some(Fill::Declared) } else { None };
    }
    let writes = match cx.known_lag() {
        Lag::Above(..UNSEEN_LAG) => return None,
        Lag::Above(_) => UNSEEN_LAG,
        Lag::Found(writes) => writes,
    };
    if cx.can_outrun(writes.into()) { Some(Fill::Writes(writes)) } else { None }
}

/// Returns the writes of the next trial, if the lag is still sought and there is time for them.
pub(super) fn next_trial(cx: &Context<'_>) -> Option<u32> {
    let is_sought = cx.capabilities.snapshot_lag == 0
        && cx.capabilities.takes_probe_writes
        && cx.role().serves_clients
        && cx.nodes.len() >= 3;
    if !is_sought {
        return None;
    }
    cx.search.lag_search.next_trial(cx.known_lag()).filter(|&writes| cx.can_outrun(writes.into()))
}

/// Makes a trial with a follower of a whole cluster. Returns whether it was complete.
pub(super) fn try_lag(cx: &mut Context<'_>, walker: &mut Walker, node: NodeId, writes: u32) -> Step<bool> {
    let is_allowed = |absence: &Absence| Verb::Leave(*absence).is_allowed(&cx.settings.faults);
    let Some(absence) = ABSENCES.into_iter().find(is_allowed) else { return Ok(false) };
    let mut leave =
        WalkStep { writes: 1, fill: Some(Fill::Writes(writes)), ..WalkStep::new(Verb::Leave(absence), node) };
    if matches!(absence, Absence::Cut | Absence::Pause) {
        leave.wait_percent = NOTICED_PERCENT.end;
    }
    let others = observe(cx, walker, leave, cx.others(&[node]))?;
    let has_filled = walker.last.has_filled;
    let own = observe(
        cx,
        walker,
        WalkStep { writes: FEW_WRITES, ..WalkStep::new(Verb::Return, node) },
        vec![node],
    )?;
    if !has_filled || !walker.last.has_written {
        return Ok(false);
    }
    let known = cx.known_lag();
    let lag = cx.search.lag_search.note(known, own, others);
    cx.remember_lag(lag);
    if lag == Lag::Found(writes) {
        cx.note(format!("a catch-up looks different after {writes} writes"));
    }
    Ok(true)
}

/// Takes a step, and returns the classes of the log lines and the file-system calls of some nodes meanwhile.
fn observe(
    cx: &mut Context<'_>,
    walker: &mut Walker,
    step: WalkStep,
    nodes: Vec<NodeId>,
) -> Step<BTreeSet<String>> {
    let classes = Arc::new(Mutex::new(BTreeSet::new()));
    let collected = Arc::clone(&classes);
    let _trap = cx.cluster.hub().arm(move |seen| {
        if nodes.contains(&seen.node) && matches!(seen.kind, Kind::Log | Kind::Call(..)) {
            collected.locked().insert(seen.class.to_owned());
        }
        false
    });
    cx.steps_ns.push(cx.run.session.now_ns());
    walker.perform(cx, &Choice::unarmed(step))?;
    Ok(std::mem::take(&mut classes.locked()))
}
