//! Episodes that hit less than a node: one of its processes, or the clients.
//!
//! Each undoes its own fault, even if its time runs out.

use std::collections::BTreeSet;

use nix::sys::signal::Signal;
use rand::RngExt;

use super::super::context::{Context, Step};
use super::general::any_node;
use crate::exit::Cause;
use crate::plan::FaultKind;
use crate::run::nemesis::injector::ScheduleError;

/// The failover times for which these faults last.
const DURATION: std::ops::Range<f64> = 0.5..3.0;

/// Kills or pauses one process of a node, and lets the others carry on without it.
pub(crate) fn halt_process(cx: &mut Context<'_>, kind: FaultKind) -> Step {
    let (node, cluster) = (any_node(cx), cx.cluster);
    if cluster.process_count(node) < 2 {
        return Err(cx.not_reached(format!("{node} has only one process")));
    }
    let index = cx.rng.random_range(0..cluster.process_count(node));
    let signal = if kind == FaultKind::Kill { Signal::SIGKILL } else { Signal::SIGSTOP };
    cx.serve(10)?;
    let (name, since_ns) = (format!("{kind} process {} of {node}", index + 1), cx.run.session.now_ns());
    let halted = cluster.halt_process(node, index, signal);
    let waited = if halted.is_ok() { last(cx) } else { Ok(()) };
    cluster.restore_process(node).map_err(|error| failed(&name, &error))?;
    let proof = halted.map_err(|error| cx.not_reached(format!("`{name}` was skipped: {error:#}")))?;
    cx.log(kind, name, since_ns, &proof).and(waited)
}

/// Cuts the clients off from the leader, another node or the whole role. Sometimes only the replies are lost.
pub(crate) fn cut_clients(cx: &mut Context<'_>) -> Step {
    let nodes =
        BTreeSet::from_iter(if cx.rng.random_ratio(1, 3) { cx.nodes.clone() } else { vec![any_node(cx)] });
    let (keeps_requests, names) =
        (cx.coin(), Vec::from_iter(nodes.iter().map(ToString::to_string)).join(" "));
    let name =
        if keeps_requests { format!("cut {names} → clients") } else { format!("cut clients | {names}") };
    cx.serve(10)?;
    let (since_ns, cut) = (cx.run.session.now_ns(), cx.cluster.cut_clients(&nodes, keeps_requests));
    let waited = if cut.is_ok() { last(cx) } else { Ok(()) };
    cut.and(cx.cluster.cut_clients(&BTreeSet::new(), false)).map_err(|error| failed(&name, &error))?;
    let heal = cx.cluster.lab().heal_evidence().map(|heal| format!("; {heal}")).unwrap_or_default();
    cx.log(
        FaultKind::Partition,
        name,
        since_ns,
        &format!("connections time out there, and nowhere else{heal}"),
    )
    .and(waited)
}

/// Pauses half of the clients, while the others carry on.
pub(crate) fn pause_clients(cx: &mut Context<'_>) -> Step {
    cx.serve(10)?;
    let (since_ns, is_odd) = (cx.run.session.now_ns(), cx.coin() && cx.settings.clients > 1);
    cx.clients.pause.begin(is_odd);
    let waited = last(cx);
    match cx.clients.pause.end() {
        0 => Err(cx.not_reached("no client was paused")),
        count => cx
            .log(FaultKind::Pause, "pause clients".to_owned(), since_ns, &format!("{count} were waiting"))
            .and(waited),
    }
}

fn last(cx: &mut Context<'_>) -> Step {
    let time = cx.rng.random_range(DURATION) * cx.conditions.stretch();
    cx.wait_at_most(time, || false)
}

fn failed(name: &str, error: &anyhow::Error) -> ScheduleError {
    ScheduleError::of(Cause::SetUp, name.to_owned(), &format!("{error:#}"))
}
