//! Chooses crash points of the network, and their faults. A point that has had fewer faults than others is likelier.
//!
//! A point is a position in one side's turn of a conversation, such as `2888/4 end`. The lab's module `turns` defines them.

use ordeal_cluster::observe::memory::Memory;
use ordeal_cluster::observe::{Hit, Kind, Pattern};
use ordeal_lab::net::impairment::ConnectionFault;
use ordeal_lab::net::kernel::turns::{BULK, Position};
use ordeal_lab::{Impairment, LabKind};
use ordeal_plan::{Fault, FaultKind, Reach, Victims, Ways};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use super::super::context::Context;
use super::super::context::faults::draw_loss;
use super::aim::{Severity, can_crash};
use super::strikes::{Filter, class_fraction};
use super::targets::least_tried;

/// The weights of the positions in a bulk turn. Towards its end, the receiver has nearly everything but the last step.
const BULK_WEIGHTS: [(Position, f64); 4] =
    [(Position::Start, 0.5), (Position::Middle, 2.0), (Position::Late, 3.0), (Position::End, 3.0)];
/// The share of the numbered turns at whose start a trap aims, and the same for their end. A conversation has about
/// twenty such points, and the first must not always win.
const NUMBERED_SHARE: f64 = 0.07;
/// The same for their middle. Most of these turns are a single message, of which half is as good as none.
const MIDDLE_SHARE: f64 = 0.02;

/// Returns whether the network can hold a turn, and the run has a fault for it.
pub(super) fn can_strike(cx: &Context<'_>, severity: Severity) -> bool {
    let has_link_fault = cx.allows(FaultKind::Packets) || cx.allows(FaultKind::Partition);
    cx.cluster.nodes().len() > 1
        && cx.cluster.lab().kind() == LabKind::Kernel
        && (has_link_fault || (severity == Severity::Any && can_crash(cx)))
}

/// Returns a filter for one position in any bulk turn.
pub(super) fn bulk(memory: &Memory, rng: &mut Pcg64Mcg) -> Filter {
    let mut choices = Vec::new();
    for (position, weight) in BULK_WEIGHTS {
        let ending = format!("/{BULK} {position}");
        let classes = memory.events.iter().filter(|(name, _)| name.ends_with(&ending));
        let strikes: u64 = classes.map(|(_, class)| class.times_struck("")).sum();
        choices.push((ending, weight / (1.0 + strikes as f64).sqrt()));
    }
    let (ending, _) =
        choices.choose_weighted(rng, |(_, weight)| *weight).expect("the weights are positive").clone();
    Box::new(move |seen| seen.kind.is_turn() && seen.class.ends_with(&ending))
}

/// Returns a filter for some of the points of the numbered turns.
pub(super) fn numbered(memory: Memory, rng: &mut Pcg64Mcg) -> Filter {
    let salt = rng.random();
    let mut counts = Vec::new();
    for (name, class) in &memory.events {
        if Pattern::of_class(name).iter().any(|pattern| pattern.kind.is_turn()) {
            counts.push(class.times_struck("") as f64);
        }
    }
    let mean_strikes = counts.iter().sum::<f64>() / counts.len().max(1) as f64;
    let middle = Position::Middle.to_string();
    Box::new(move |seen| {
        if !seen.kind.is_turn() || seen.class.contains(BULK) {
            return false;
        }
        let strikes = memory.class(seen.class).map_or(0, |class| class.times_struck(""));
        let share = if seen.class.ends_with(&middle) { MIDDLE_SHARE } else { NUMBERED_SHARE };
        class_fraction(salt, seen) < share * (1.0 + mean_strikes) / (1.0 + strikes as f64)
    })
}

/// Chooses the fault for a turn that is held: a reset, a cut, or a crash of either end.
pub(super) fn fault(cx: &Context<'_>, hit: &Hit, severity: Severity, rng: &mut Pcg64Mcg) -> Fault {
    let packets = |impairment| Fault::packets(Reach::Around, Victims::IT, impairment, 0);
    let mut faults = Vec::new();
    // A node that outlives the fault keeps whatever the turn has half done in its memory.
    if cx.allows(FaultKind::Packets) {
        faults.push((
            packets(Impairment { broken: Some(ConnectionFault::Reset), ..Impairment::default() }),
            4.0,
        ));
    }
    if cx.allows(FaultKind::Partition) {
        faults.push((Fault::cut(Victims::IT, Ways::Both, Vec::new()), 1.5));
    }
    if severity == Severity::Any {
        // The receiver has only a part. So has the receiver of a sender that crashes, but that one lives on.
        let own_weight = if hit.pattern.kind == Kind::Receive { 1.0 } else { 1.5 };
        let mut ends = vec![(hit.node, Victims::IT, own_weight)];
        // The spare is crashed only by the episodes that start it.
        if let Some(peer) = hit.peer.filter(|peer| cx.cluster.nodes().contains(peer)) {
            ends.push((peer, Victims::PEER, 1.0));
        }
        for (node, victims, weight) in ends {
            let kinds = cx.run.spec.kinds_on(cx.cluster.role_of(node));
            if kinds.contains(FaultKind::Kill) || (victims == Victims::IT && cx.allows(FaultKind::Kill)) {
                faults.push((Fault::kill(victims.clone()), weight));
            }
            if kinds.contains(FaultKind::Power) {
                faults.push((Fault::power(victims, draw_loss(rng)), weight));
            }
        }
    }
    least_tried(cx, hit, faults, rng)
}
