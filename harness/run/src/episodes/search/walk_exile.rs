//! A part of a walk that keeps one node away through further failovers, and then brings it back first.
//!
//! Drawn steps mostly return a node before its successor has a fault. But a leader that was away for two reigns, and that
//! finds nobody who remembers them, must still not take over.

use std::ops::Range;

use ordeal_client::wire::NodeId;
use ordeal_plan::{Absence, Verb, WalkStep};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use super::super::context::Context;
use super::walker::Walker;

/// The ways in which the first leader leaves. One that keeps its memory still believes that it leads.
const FIRST_ABSENCES: [(Absence, u32); 4] =
    [(Absence::Pause, 6), (Absence::Cut, 2), (Absence::Kill, 1), (Absence::Power, 1)];
/// The same for its successors.
const LATER_ABSENCES: [(Absence, u32); 4] =
    [(Absence::Pause, 1), (Absence::Cut, 2), (Absence::Kill, 4), (Absence::Power, 1)];
/// The probability that a second successor leaves too.
const TWO_SUCCESSORS: f64 = 0.25;
/// The probability that the last successor takes all other nodes with it.
const TAKES_ALL: f64 = 0.5;
/// The time, in percent of the failover time, in which the claim of a leader that has left runs out.
const EXPIRY_PERCENT: Range<u32> = 110..170;
/// The time that the first leader has before the next step.
const ALONE_PERCENT: Range<u32> = 50..120;
const WRITES: u32 = 12;

pub(super) struct Exile {
    node: NodeId,
    /// The successors that are still to leave.
    successors: u32,
    /// The steps that are certain, last first.
    planned: Vec<WalkStep>,
}

impl Exile {
    /// Begins with the leader of a whole cluster, if the run has a fault for that.
    pub(super) fn begin(cx: &Context<'_>, rng: &mut Pcg64Mcg) -> Option<Exile> {
        let leave = WalkStep::new(Verb::Leave(absence(cx, &FIRST_ABSENCES, rng)?), cx.leader);
        let successors = if rng.random_bool(TWO_SUCCESSORS) { 2 } else { 1 };
        Some(Exile { node: cx.leader, successors, planned: vec![WalkStep { writes: WRITES, ..leave }] })
    }

    /// Returns the next step, or `None` after the node's return.
    pub(super) fn next(&mut self, cx: &Context<'_>, walker: &Walker, rng: &mut Pcg64Mcg) -> Option<WalkStep> {
        if self.planned.is_empty() && self.successors > 0 {
            self.plan_failover(cx, walker, rng);
        }
        self.planned.pop()
    }

    fn plan_failover(&mut self, cx: &Context<'_>, walker: &Walker, rng: &mut Pcg64Mcg) {
        self.successors -= 1;
        let is_last = self.successors == 0;

        // 1. The successor leaves. Without a probe, any node may be that.
        let mut victims = walker.absences.present(cx);
        victims.sort_by_key(|node| *node != cx.leader);
        if !(is_last && rng.random_bool(TAKES_ALL)) {
            victims.truncate(1);
        }
        let mut steps = Vec::new();
        if let Some(absence) = absence(cx, &LATER_ABSENCES, rng) {
            steps.extend(victims.iter().map(|&node| WalkStep::new(Verb::Leave(absence), node)));
        }
        if let Some(last) = steps.last_mut() {
            last.wait_percent = rng.random_range(EXPIRY_PERCENT);
            last.writes = WRITES;
        }

        // 2. The first leader returns, or else the successor, without which there may be no next one.
        if is_last {
            let wait_percent = rng.random_range(ALONE_PERCENT);
            steps.push(WalkStep { wait_percent, writes: WRITES, ..WalkStep::new(Verb::Return, self.node) });
        } else if let Some(&successor) = victims.first() {
            steps.push(WalkStep { writes: WRITES, ..WalkStep::new(Verb::Return, successor) });
        }
        steps.reverse();
        self.planned = steps;
    }
}

fn absence(cx: &Context<'_>, choices: &[(Absence, u32)], rng: &mut Pcg64Mcg) -> Option<Absence> {
    let mut allowed = choices.to_vec();
    allowed.retain(|(absence, _)| Verb::Leave(*absence).is_allowed(&cx.settings.faults));
    let &(absence, _) = allowed.choose_weighted(rng, |(_, weight)| *weight).ok()?;
    Some(absence)
}
