//! The episode `compose`: a written chain of "wait for an event, then inject a fault". Without one, it is a walk.

use ordeal_plan::FaultKind;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::super::context::names::{COMPOSE, RESTART, STEADY};
use super::super::context::{Context, FaultId, Step};
use super::strikes::{Filter, Strikes};
use super::walk::walk;

/// The failover times for which a fault lasts while no event comes.
const DURATION: f64 = 2.0;

pub fn compose(cx: &mut Context<'_>) -> Step {
    if cx.given.steps.is_empty() {
        return walk(cx);
    }
    // The seeds of stored chains count on this draw.
    cx.rng.random_range(2..=3_usize);
    let mut strikes = Strikes::new(cx, 0);
    let situation = cx.given.during.clone().unwrap_or_else(|| STEADY.to_owned());
    cx.cluster.hub().set_situation(&situation);
    cx.done.during = Some(situation.clone());
    let outcome = follow(cx, &mut strikes, &situation);
    strikes.finish(cx, outcome)
}

fn follow(cx: &mut Context<'_>, strikes: &mut Strikes, situation: &str) -> Step {
    let nodes = cx.nodes.clone();
    let script = cx.phase(situation);
    let mut fired = strikes.during(cx, &nodes, no_event, |cx| {
        match script {
            Some(script) => script(cx).and_then(|()| cx.heal())?,
            None if situation == RESTART => cx.restart(&nodes[..1])?,
            None => {}
        }
        cx.linger(1.0)
    })?;
    while let Some(event) = fired {
        let (last, fault) = strikes.strike(cx, event, |_, _| unreachable!("every step is written"))?;
        let is_crash = matches!(fault.kind.family(), FaultKind::Kill | FaultKind::Power);
        cx.cluster.hub().set_situation(if is_crash { RESTART } else { COMPOSE });
        // The next event comes either while the fault lasts, or during the recovery from it.
        let is_brief = fault.is_instant() || cx.rng.random_ratio(1, 4);
        let is_last = strikes.is_done();
        fired = strikes.during(cx, &nodes, no_event, |cx| wait_and_heal(cx, last, is_brief, is_last))?;
    }
    Ok(())
}

/// Lets the faults work, with clients that press every node, and then heals the cluster.
fn wait_and_heal(cx: &mut Context<'_>, last: FaultId, is_brief: bool, is_last: bool) -> Step {
    if is_brief {
        cx.undo(last)?;
    }
    let mut polls = 0;
    cx.wait_at_most(DURATION, || {
        polls += 1;
        // Probes show elections to the traps and to the invariant monitor.
        if polls % 5 == 0 {
            cx.nodes.iter().for_each(|&node| _ = cx.view(node));
        }
        false
    })?;
    cx.nodes.iter().for_each(|&node| cx.clients.burst(node));
    cx.heal()?;
    if is_last { Ok(()) } else { cx.serve(10).and_then(|()| cx.linger(0.5)) }
}

fn no_event(_: &mut Pcg64Mcg) -> Filter {
    Box::new(|_| false)
}
