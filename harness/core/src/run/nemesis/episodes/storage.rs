//! Episodes that attack durability and recovery.
//!
//! Replication hides one node's lost data. So these episodes write on a bare quorum, damage one of its
//! members, and then form the next quorum from that member and the nodes that never had the data.

use super::context::{Context, Step};
use crate::lab::disk::DiskFault;
use crate::node_id::NodeId;
use crate::plan::{Fault, FaultKind, Victims};

/// Cuts the power while syncs hang. A write that was acknowledged meanwhile is lost.
pub(super) fn power_after_ack(cx: &mut Context<'_>) -> Step {
    if !cx.can_split() {
        return lose_unsynced(cx, &cx.nodes.clone());
    }
    on_bare_quorum(cx, |cx, victim| lose_unsynced(cx, &[victim]))
}

/// Restarts the whole cluster twice, the second time soon after recovery, while clients retry old writes.
pub(super) fn restart_all(cx: &mut Context<'_>) -> Step {
    let nodes = cx.cluster.nodes().to_vec();
    cx.clients.lose_replies(true);
    cx.serve(100)?;
    if cx.allows(FaultKind::Power) && cx.allows(FaultKind::Kill) {
        // After a kill, recovery reads data that is in the page cache and not on the disk.
        cx.stall_syncs(&nodes);
        cx.wait(0.1)?;
        let kill = cx.inject(&Fault::Kill { victims: Victims::Nodes(nodes.clone()) })?;
        cx.release_syncs()?;
        cx.undo(kill)?;
    } else {
        cx.restart(&nodes)?;
    }
    cx.serve(10)?;
    if cx.allows(FaultKind::Power) { lose_unsynced(cx, &nodes) } else { cx.restart(&nodes) }
}

/// Fails a sync or fills a disk, then cuts the power in case the node carried on.
pub(super) fn disk_error(cx: &mut Context<'_>) -> Step {
    on_bare_quorum(cx, |cx, victim| {
        let trouble = if cx.coin() && cx.coin() { DiskFault::Full } else { DiskFault::Errors { from: 1 } };
        let fault = cx.inject(&Fault::Disk { victims: Victims::Nodes(vec![victim]), trouble })?;
        if trouble == DiskFault::Full {
            cx.wait(2.0)?;
        }
        cx.undo(fault)?;
        if cx.allows(FaultKind::Power) { lose_unsynced(cx, &[victim]) } else { Ok(()) }
    })
}

/// Corrupts a file of one replica. A correct system waits for an intact copy.
pub(super) fn corrupt_replica(cx: &mut Context<'_>) -> Step {
    on_bare_quorum(cx, |cx, victim| {
        let mut fault = cx.sample(FaultKind::Damage);
        *fault.victims_mut().expect("damage has victims") = Victims::Nodes(vec![victim]);
        cx.serve(30)?;
        let damage = cx.inject(&fault)?;
        disconnect(cx)?;
        cx.undo(damage)
    })
}

fn on_bare_quorum(cx: &mut Context<'_>, attack: fn(&mut Context<'_>, NodeId) -> Step) -> Step {
    if !cx.can_split() {
        attack(cx, cx.nodes[0])?;
        return cx.serve(100);
    }
    let sides = cx.sides();
    let victim = if cx.coin() { cx.leader } else { sides.pivot[0] };
    cx.isolate(&sides.rest)?;
    cx.serve(10)?;
    // The other side must not get the held writes when the victim is reconnected to it.
    if victim == cx.leader {
        cx.restart(&sides.rest)?;
    }
    attack(cx, victim)?;
    let quorum = [&sides.rest[..], &[victim]].concat();
    cx.isolate(&quorum)?;
    if cx.elected(&quorum).is_ok() {
        cx.serve(6)?;
    }
    Ok(())
}

fn lose_unsynced(cx: &mut Context<'_>, nodes: &[NodeId]) -> Step {
    cx.stall_syncs(nodes);
    cx.clients.burst(cx.leader);
    let target = cx.clients.writes() + 10;
    cx.linger(0.4, || cx.clients.writes() >= target)?;
    let outage = cx.cut_power(nodes)?;
    disconnect(cx)?;
    cx.undo(outage)
}

/// Keeps a restarting node from being repaired by its peers.
fn disconnect(cx: &mut Context<'_>) -> Step {
    if cx.can_split() { cx.block(|_, _| true) } else { Ok(()) }
}
