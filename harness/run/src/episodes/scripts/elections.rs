//! Episodes that attack elections (Raft §5.2, §5.4.1).

use std::time::Instant;

use ordeal_client::wire::NodeId;
use ordeal_plan::{Fault, FaultKind, Victims};

use super::super::context::{Context, HOP, Sides, Step};

/// Isolates a leader that keeps accepting writes, then its successor.
pub(crate) fn depose_leader(cx: &mut Context<'_>) -> Step {
    if cx.coin() {
        cx.prefer_drops();
    }
    // Where the roles are unclear, a companion may be the one replica that could take over.
    let minority = if cx.leaders.is_single() { cx.sides().leading } else { vec![cx.leader] };
    let (majority, since) = (cx.others(&minority), Instant::now());
    cx.isolate(&minority)?;
    cx.clients.burst(cx.leader);
    let second = cx.measure_failover(since, &majority, false)?;
    cx.wait(0.5)?;
    if !cx.leaders.is_single() {
        return Ok(());
    }
    let sides = cx.sides_around(second, &cx.others(&[&minority[..], &[second]].concat()));
    cx.isolate(&sides.leading)?;
    cx.replaced(second, &cx.others(&sides.leading)).map(drop)
}

/// Kills the leader just after it acknowledges a write.
pub(crate) fn crash_leader(cx: &mut Context<'_>) -> Step {
    let old = cx.leader;
    if cx.nodes.len() > 1 {
        // A guessed failover time may be far too long.
        cx.delay_links(if cx.failover.needs_measurement() { HOP / 8.0 } else { HOP })?;
    }
    cx.commit(10)?;
    let since = Instant::now();
    cx.inject(&Fault::kill(Victims::Nodes(vec![old])))?;
    if cx.nodes.len() < 3 {
        return cx.wait(0.5);
    }
    // Closed connections may speed up the election, so this is only a last resort for measuring.
    let is_rough = cx.can_split() || cx.allows(FaultKind::Pause);
    cx.measure_failover(since, &cx.others(&[old]), is_rough)?;
    cx.commit(20)
}

/// Restarts the deciding voter right after its vote, and lets a candidate that missed the election ask again.
pub(crate) fn restart_voter(cx: &mut Context<'_>) -> Step {
    if cx.allows(FaultKind::Power) && cx.coin() {
        vote_and_restart(cx, true)?;
        // A trap may hold a call, during which the cluster cannot recover.
        if cx.trap.is_some() {
            return Ok(());
        }
        // While the disk stalled, the terms have moved apart, so the restart itself has not been tested.
        cx.recover_midway()?;
        cx.choose_leader()?;
    }
    vote_and_restart(cx, false)
}

/// If the voter's disk `stalls`, a correct one does not answer meanwhile.
fn vote_and_restart(cx: &mut Context<'_>, stalls: bool) -> Step {
    let sides = cx.sides();
    cx.slow_links()?;
    cx.isolate(&sides.leading)?;
    cx.clients.burst(cx.leader);
    if stalls {
        cx.wait(3.0 * HOP)?;
        cx.stall_syncs(&sides.pivot);
        if cx.elected_within(1.6, &sides.rest).is_err() {
            cx.release_syncs()?;
        }
    }
    // The crash is quicker than a change of the links, and must come before the winner's first entry.
    let (winning, voter) = next_leader(cx, &sides)?;
    let crash = if stalls { cx.cut_power(&voter)? } else { cx.crash(&voter)? };
    cx.isolate(&winning)?;
    cx.undo(crash)?;
    cx.lengthen_tail(winning[0]);
    cx.replaced(winning[0], &cx.others(&winning)).map(drop)
}

/// Delivers a vote after its candidate has moved on to the next term, then lets the others use that term too.
pub(crate) fn late_votes(cx: &mut Context<'_>) -> Step {
    let Sides { leading, pivot, rest } = cx.sides();
    cx.slow_links()?;
    let term = cx.term(cx.leader);
    cx.isolate(&rest)?;
    cx.wait(2.0 * HOP)?;
    cx.block(|_, _| true)?;
    cx.wait(1.1)?;
    cx.isolate(&rest)?;
    let quorum = [leading, pivot].concat();
    let candidate = cx.candidate(&quorum, term)?;
    cx.block(|from, to| !(from == candidate && quorum.contains(&to)))?;
    let term = cx.term(candidate);
    cx.wait(1.15)?;
    // The late voter stays apart while the candidate finds a quorum for its next campaign.
    let voter = *quorum.iter().rfind(|&&node| node != candidate).expect("a quorum has two nodes");
    cx.block(|from, to| ![from, to].contains(&candidate) || [from, to].contains(&voter))?;
    cx.candidate(&[candidate], term)?;
    cx.block(|_, to| to != candidate)?;
    cx.wait_at_most(2.0 * HOP, || cx.view(candidate).is_some_and(|view| view.leads))?;
    cx.isolate(&[candidate])?;
    cx.replaced(candidate, &cx.others(&[candidate])).map(drop)
}

/// Lets every node time out, then connects two sides to the same voter at once.
pub(crate) fn competing_candidates(cx: &mut Context<'_>) -> Step {
    let Sides { leading, pivot, rest } = cx.sides();
    cx.slow_links()?;
    let term = cx.term(cx.leader);
    // The voter lags, so that both sides are eligible.
    cx.isolate(&pivot)?;
    cx.serve(5)?;
    cx.block(|_, _| true)?;
    if cx.coin() {
        cx.restart(&pivot)?;
    }
    cx.wait(1.2)?;
    let apart = |a, b| leading.contains(&a) && rest.contains(&b);
    cx.block(|from, to| apart(from, to) || apart(to, from))?;
    cx.elected(&cx.nodes)?;
    cx.wait_at_most(0.5, || {
        cx.nodes.iter().filter_map(|&node| cx.view(node)).filter(|view| view.leads).count() > 1
    })?;
    cx.commit(5)?;
    // The old leader may simply have carried on.
    let has_won =
        |&node: &NodeId| cx.view(node).is_some_and(|it| it.leads && (node != cx.leader || it.term > term));
    if cx.leaders.is_single() && cx.nodes.iter().any(has_won) {
        Ok(())
    } else {
        Err(cx.not_reached("no election was seen"))
    }
}

/// Like [`next_leader`], and blocks every link before the winner replicates anything.
pub(crate) fn stop_next_leader(cx: &mut Context<'_>, sides: &Sides) -> Step<(Vec<NodeId>, Vec<NodeId>)> {
    let parts = next_leader(cx, sides)?;
    cx.block(|_, _| true)?;
    Ok(parts)
}

/// With the leading side isolated, waits for a new leader. Returns the winner's side, winner first, and the remaining voter.
fn next_leader(cx: &Context<'_>, sides: &Sides) -> Step<(Vec<NodeId>, Vec<NodeId>)> {
    let mut voters = [&sides.rest[..], &sides.pivot].concat();
    let winner = cx.elected(&voters)?;
    voters.retain(|&node| node != winner);
    let Sides { leading, pivot, .. } = cx.sides_around(winner, &voters);
    Ok((leading, pivot))
}
