//! Episodes that attack durability and recovery.
//!
//! Replication hides one node's lost data. So these episodes write on a bare quorum, damage one of its
//! members, and then form the next quorum from that member and the nodes that never had the data.

use ordeal_client::wire::NodeId;
use ordeal_cluster::Action;
use ordeal_lab::disk::DiskFault;
use ordeal_output::exit::Cause;
use ordeal_plan::{Fault, FaultKind, Victims};
use rand::seq::SliceRandom;

use super::super::context::{Context, FaultId, Sides, Step, TIMEOUT_FAILOVERS};
use crate::nemesis::action_error::ScheduleError;

/// Cuts the power while syncs hang. A write that was acknowledged meanwhile is lost.
pub(crate) fn power_after_ack(cx: &mut Context<'_>) -> Step {
    if !cx.can_split() {
        cx.commit(5)?;
        return lose_unsynced(cx, &cx.nodes.clone());
    }
    on_bare_quorum(cx, None, |cx, victim| lose_unsynced(cx, &[victim]))
}

/// Restarts the whole cluster twice, the second time soon after recovery, while clients retry old writes.
pub fn restart_all(cx: &mut Context<'_>) -> Step {
    // Another role takes part if it allows the same crashes.
    let allows = |&node: &NodeId, kind: FaultKind| {
        !cx.allows(kind) || cx.run.spec.kinds_on(cx.cluster.role_of(node)).can_inject(kind)
    };
    let nodes = cx.cluster.nodes().iter().copied();
    let nodes =
        Vec::from_iter(nodes.filter(|node| allows(node, FaultKind::Kill) && allows(node, FaultKind::Power)));
    cx.clients.lose_replies(true);
    cx.commit(100)?;
    if cx.allows(FaultKind::Power) && cx.allows(FaultKind::Kill) {
        // After a kill, recovery reads data that is in the page cache and not on the disk.
        cx.stall_syncs(&nodes);
        cx.wait(0.1)?;
        let kill = cx.inject(&Fault::kill(Victims::Nodes(nodes.clone())))?;
        cx.release_syncs()?;
        cx.undo(kill)?;
    } else {
        cx.restart(&nodes)?;
    }
    cx.serve(10)?;
    if cx.allows(FaultKind::Power) { lose_unsynced(cx, &nodes) } else { cx.restart(&nodes) }
}

/// Fills a disk or fails its syncs, or both in turn, and then cuts the power in case the node carried on.
pub(crate) fn disk_error(cx: &mut Context<'_>) -> Step {
    on_bare_quorum(cx, None, |cx, victim| {
        let fault = |disk_fault| Fault::disk(Victims::Nodes(vec![victim]), disk_fault);
        let fill = |cx: &mut Context<'_>| {
            let id = cx.inject(&fault(DiskFault::Full))?;
            cx.linger(2.0)?;
            end_disk_fault(cx, victim, id)
        };
        let fails = cx.coin() || cx.coin();
        // A full disk is cheap to try, and few systems test it.
        let fills_first = !fails || cx.has_time_for(3.0 * TIMEOUT_FAILOVERS);
        if fills_first {
            fill(cx)?;
        }
        if fails && cx.is_up(victim) {
            let id = cx.try_inject(&fault(DiskFault::Errors { from: 1 }))?;
            match cx.is_active(id) {
                true => end_disk_fault(cx, victim, id)?,
                // A system that rarely syncs does not notice that syncs fail.
                false if !fills_first => fill(cx)?,
                false => {}
            }
        }
        if cx.allows(FaultKind::Power) { lose_unsynced(cx, &[victim]) } else { Ok(()) }
    })
}

/// Undoes a disk fault. A later fault would cure a node that is stuck, before the recovery check sees it.
fn end_disk_fault(cx: &mut Context<'_>, victim: NodeId, fault: FaultId) -> Step {
    let has_carried_on = cx.is_up(victim);
    cx.undo(fault)?;
    match has_carried_on && !cx.has_recovered(victim) {
        true => Err(cx.not_reached(format!("{victim} was slow to recover from the disk fault"))),
        false => Ok(()),
    }
}

/// Corrupts one class of files of one replica. A correct system waits for an intact copy.
pub(crate) fn corrupt_replica(cx: &mut Context<'_>) -> Step {
    // A second node with corrupted files would exceed what replication can hide.
    on_bare_quorum(cx, cx.cluster.files().corrupted(), |cx, victim| {
        let fault = cx.sample(FaultKind::Damage).with_victims(Victims::Nodes(vec![victim]));
        let was_intact = cx.cluster.files().corrupted().is_none();
        cx.serve(30)?;
        cx.done.file = cx.given.file.clone().or_else(|| least_damaged(cx, victim));
        cx.cluster.files().aim_damage(cx.done.file.clone());
        let damage = cx.inject(&fault)?;
        disconnect(cx)?;
        cx.undo(damage)?;
        // A node that exits while it is cut off has told no peer anything, so it can have its files back.
        if was_intact && cx.cluster.files().corrupted().is_some() && cx.can_split() {
            cx.wait_at_most(1.0, || !cx.is_up(victim))?;
            if !cx.is_up(victim) {
                cx.cluster.files().repair(victim).map_err(|error| failed(victim, &error))?;
                cx.note(format!("{victim} refused the corrupted files, and got its own back"));
            }
        }
        Ok(())
    })
}

/// Chooses one of the classes of a node's files that have been corrupted least.
fn least_damaged(cx: &Context<'_>, node: NodeId) -> Option<String> {
    let (mut classes, memory) = (cx.cluster.files().damage_classes(node), cx.cluster.hub().memory());
    // A copy of the generator, so that a replay draws the same numbers.
    classes.shuffle(&mut cx.rng.clone());
    classes
        .into_iter()
        .min_by_key(|class| memory.class(&format!("damage {class}")).map(|it| it.times_struck("")))
}

/// Puts one node's older files back, as an operator with a stale backup would. The node has then forgotten writes
/// that it acknowledged, and must not take part in a quorum as if it had them.
pub(crate) fn rollback(cx: &mut Context<'_>) -> Step {
    let Sides { pivot, rest, .. } = cx.sides();
    let (victim, kill) = (pivot[0], Fault::kill(Victims::Nodes(pivot.clone())));
    cx.run.audit.iter().for_each(|audit| audit.suspend());
    let down = cx.inject(&kill)?;
    cx.cluster.files().back_up(victim).map_err(|error| failed(victim, &error))?;
    cx.undo(down)?;
    cx.serve(20)?;
    cx.catch_up(&cx.nodes)?;
    cx.wait(1.0)?;
    cx.isolate(&rest)?;
    cx.commit(20)?;
    cx.block(|_, _| true)?;
    // The other side must not get the held writes when the victim is reconnected to it.
    cx.restart(&rest)?;
    let since_ns = cx.run.session.now_ns();
    cx.cluster
        .act(&Action::Kill { node: victim })
        .map_err(|reason| ScheduleError::new(Cause::SetUp, kill.to_string(), reason))?;
    let proof = cx.cluster.files().roll_back(victim).map_err(|error| failed(victim, &error))?;
    let name = format!("put older files of {victim} back");
    cx.log(FaultKind::Rollback, name, since_ns, &proof)?;
    let mut has_taken_part = false;
    let outcome = rely_on(cx, victim, &[rest, pivot].concat(), &mut has_taken_part);
    if !(has_taken_part && cx.is_up(victim)) {
        cx.cluster.files().roll_forward(victim).map_err(|error| failed(victim, &error))?;
        cx.note(format!("{victim} stayed out, and got its newest files back"));
    }
    outcome
}

/// Leaves `quorum` to itself, and then lets `node` catch up. Records whether it did either.
fn rely_on(cx: &mut Context<'_>, node: NodeId, quorum: &[NodeId], has_taken_part: &mut bool) -> Step {
    let (acknowledged, target) =
        (cx.clients.writes_acknowledged(node), cx.applied(cx.leader).filter(|it| *it > 0));
    cx.isolate(quorum)?;
    if cx.is_up(node) && cx.elected_within(TIMEOUT_FAILOVERS, quorum).is_ok() {
        *has_taken_part = true;
        cx.serve(10)?;
    }
    cx.heal()?;
    cx.wait_at_most(TIMEOUT_FAILOVERS, || {
        let is_current = target.is_some() && cx.applied(node) >= target;
        *has_taken_part |= is_current || cx.clients.writes_acknowledged(node) > acknowledged;
        *has_taken_part || !cx.is_up(node)
    })
}

fn failed(node: NodeId, error: &anyhow::Error) -> ScheduleError {
    ScheduleError::of_step(format!("replace the files of {node}"), error)
}

/// The outcome of [`bare_quorum`].
pub(crate) struct BareQuorum {
    pub victim: NodeId,
    /// The victim and the nodes that lack the latest writes. Empty if the cluster cannot be split.
    pub next: Vec<NodeId>,
}

/// Commits writes on a bare quorum that has `victim`, or else the leader or one of its followers.
pub(crate) fn bare_quorum(cx: &mut Context<'_>, victim: Option<NodeId>) -> Step<BareQuorum> {
    if !cx.can_split() || victim.is_some_and(|node| !cx.is_up(node)) {
        return Ok(BareQuorum { victim: victim.unwrap_or(cx.nodes[0]), next: Vec::new() });
    }
    let mut followers = cx.others(&[cx.leader]);
    if let Some(at) = followers.iter().position(|&node| Some(node) == victim) {
        followers.swap(at, cx.sides().leading.len() - 1);
    }
    let sides = cx.sides_around(cx.leader, &followers);
    let victim = victim.unwrap_or(if cx.coin() { cx.leader } else { sides.pivot[0] });
    cx.isolate(&sides.rest)?;
    cx.commit(10)?;
    // The other side must not get the held writes when the victim is reconnected to it.
    if victim == cx.leader {
        cx.restart(&sides.rest)?;
    }
    Ok(BareQuorum { victim, next: [&sides.rest[..], &[victim]].concat() })
}

/// Leaves the next quorum to itself, and lets it serve if it will.
pub(crate) fn rely_on_quorum(cx: &mut Context<'_>, quorum: &[NodeId]) -> Step {
    if quorum.is_empty() {
        return cx.serve(100);
    }
    cx.isolate(quorum)?;
    if cx.elected_within(TIMEOUT_FAILOVERS, quorum).is_ok() { cx.serve(6) } else { Ok(()) }
}

fn on_bare_quorum(
    cx: &mut Context<'_>,
    victim: Option<NodeId>,
    attack: fn(&mut Context<'_>, NodeId) -> Step,
) -> Step {
    let BareQuorum { victim, next } = bare_quorum(cx, victim)?;
    attack(cx, victim)?;
    rely_on_quorum(cx, &next)
}

fn lose_unsynced(cx: &mut Context<'_>, nodes: &[NodeId]) -> Step {
    cx.stall_syncs(nodes);
    cx.clients.burst(cx.leader);
    let target = cx.clients.writes() + 10;
    cx.with_writes(|| cx.wait_at_most(0.4, || cx.clients.writes() >= target))?;
    let outage = cx.cut_power(nodes)?;
    disconnect(cx)?;
    cx.undo(outage)
}

/// Keeps a restarting node from being repaired by its peers.
pub fn disconnect(cx: &mut Context<'_>) -> Step {
    if cx.can_split() { cx.block(|_, _| true) } else { Ok(()) }
}
