//! Episodes that send reads to a leader that does not know it has been replaced (Raft §8).

use std::time::{Duration, Instant};

use ordeal_lab::clocks::ClockFault;
use ordeal_plan::{Fault, FaultKind, Victims};

use super::super::context::{Context, Step};

/// Pauses the leader past an election, and resumes it with requests waiting and its links blocked.
pub(crate) fn paused_leader(cx: &mut Context<'_>) -> Step {
    let (old, followers, since) = (cx.leader, cx.others(&[cx.leader]), Instant::now());
    let pause = cx.inject(&Fault::pause(Victims::Nodes(vec![old])))?;
    if followers.len() < 2 {
        return cx.wait(1.0);
    }
    if cx.can_split() {
        cx.isolate(&[old])?;
    }
    cx.measure_failover(since, &followers, false)?;
    // The reads that now wait for the old leader must not time out before it resumes.
    cx.sleep((cx.failover() / 10).min(cx.op_timeout() / 4))?;
    cx.undo(pause)?;
    cx.clients.burst(old);
    cx.read_at_deposed(0.5)
}

/// Restarts the followers of an isolated leader. They forget it, and may elect another before it steps down.
pub(crate) fn restart_followers(cx: &mut Context<'_>) -> Step {
    let minority = cx.sides().leading;
    let majority = cx.others(&minority);
    cx.isolate(&minority)?;
    cx.restart(&majority)?;
    cx.replaced(cx.leader, &majority)?;
    cx.read_at_deposed(0.3)
}

/// Holds back the clock of an isolated leader, so that neither its lease nor its quorum check expires.
pub(crate) fn slow_clock(cx: &mut Context<'_>) -> Step {
    let (old, minority) = (cx.leader, cx.sides().leading);
    let can_replace = cx.can_split() && cx.failover.is_possible();
    let clock_fault = match cx.sample(FaultKind::Clocks).parameters() {
        _ if cx.cluster.system().assumes_bounded_drift() => ClockFault::Jump { ms: -3_600_000 },
        Some(&clock_fault) if !can_replace => clock_fault,
        _ => ClockFault::Pace { percent: if cx.conditions.stops_clock { 0 } else { 10 } },
    };
    let fault = Fault::clocks(Victims::Nodes(vec![old]), clock_fault);
    if !can_replace {
        cx.inject(&fault)?;
        return cx.wait(2.0);
    }

    cx.isolate(&minority)?;
    cx.inject(&fault)?;
    cx.replaced(old, &cx.others(&minority))?;
    cx.read_at_deposed(1.0)
}

/// Confirms a paused leader's leadership with replies that were sent before it was replaced.
pub(crate) fn late_confirmation(cx: &mut Context<'_>) -> Step {
    let (old, followers) = (cx.leader, cx.others(&[cx.leader]));
    let late = &followers[..cx.nodes.len() / 2];
    // A late reply confirms only the first batch of reads, so that batch must follow the new leader's writes.
    cx.clients.defer(old, cx.failover() * 4);
    cx.block(|from, to| from == old && late.contains(&to))?;
    late.iter().for_each(|&node| cx.clients.burst(node));
    cx.wait(0.15)?;
    let pause = cx.inject(&Fault::pause(Victims::Nodes(vec![old])))?;
    cx.isolate(&[old])?;
    // Long enough for the followers to retry their requests, and too short for an election.
    cx.wait(0.45)?;
    cx.block(|_, to| to == old)?;
    cx.elected(&followers)?;
    cx.serve(20)?;
    cx.clients.defer(old, Duration::ZERO);
    cx.replaced(old, &followers)?;
    cx.sleep((cx.failover() / 20).min(cx.op_timeout() / 4))?;
    cx.undo(pause)?;
    cx.clients.burst(old);
    cx.wait(0.07)?;
    cx.block(|from, to| to == old && !late.contains(&from))?;
    cx.read_at_deposed(0.2)
}
