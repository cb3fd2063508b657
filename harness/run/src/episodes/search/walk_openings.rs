//! The episodes that are constraints on a walk: each fixes the first steps, and the walk ends once
//! the nodes that they have struck have been put to use.
//!
//! Like any walk, they are stored as steps, which `shrink` can drop.

use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::ClockFault;
use ordeal_plan::{Absence, Fault, FaultKind, Fill, Verb, Victims, WalkStep};

use super::super::context::{Context, Sides};
use super::aim::{Aim, Occasion, Severity};
use super::walker::Choice;

const CUT: Verb = Verb::Leave(Absence::Cut);
const WRITES: u32 = 12;

/// The first steps of a walk.
#[derive(Default)]
pub(super) struct Opening(pub(super) Vec<Choice>);

/// A follower falls far behind, and is struck while it catches up.
pub(super) fn interrupt_catch_up(cx: &mut Context<'_>) -> Opening {
    let Sides { pivot, .. } = cx.sides();
    let crash = if cx.allows(FaultKind::Kill) { Absence::Kill } else { Absence::Power };
    let mut opening = Opening::default();
    let absence = opening.add(&Verb::Leave(crash), &pivot);
    absence.step.writes = WRITES;
    if cx.can_outrun_log() {
        absence.step.fill = Some(Fill::Declared);
    }
    let occasion = if cx.capabilities.snapshot_lag > 0 { Occasion::Snapshot } else { Occasion::CatchUp };
    // A replay draws the same numbers for everything else.
    let aim = Aim::draw(cx, occasion, Severity::Any, &mut cx.rng.clone());
    let catch_up = opening.add(&Verb::Return, &pivot);
    catch_up.step.writes = WRITES;
    catch_up.aim = aim;
    opening
}

/// A bare quorum commits writes, and then the nodes that lag take the place of its leader.
pub(super) fn swap_quorum(cx: &mut Context<'_>) -> Opening {
    let Sides { leading, rest, .. } = cx.sides();
    let mut opening = Opening::default();
    opening.add(&CUT, &rest).step.writes = WRITES;
    opening.add(&CUT, &leading);
    opening.add(&Verb::Return, &rest).step.writes = WRITES;
    opening
}

/// Like [`swap_quorum`], but the only voter that has the writes restarts, and its slow clock keeps it from standing.
pub(super) fn stale_candidate(cx: &mut Context<'_>) -> Opening {
    let Sides { leading, pivot, rest } = cx.sides();
    let mut opening = Opening::default();
    opening.add(&CUT, &rest).step.writes = WRITES;
    opening.add(&CUT, &leading);
    opening.add(&Verb::Restart, &pivot);
    if cx.allows(FaultKind::Clocks) && !cx.cluster.system().assumes_bounded_drift() {
        let slow_clock = Fault::clocks(Victims::IT, ClockFault::Pace { percent: 5 });
        opening.add(&Verb::Degrade, &pivot).step.degradation = Some(slow_clock);
    }
    let election = &mut opening.add(&Verb::Return, &rest).step;
    election.wait_percent = 150;
    election.writes = WRITES;
    opening
}

impl Opening {
    /// Adds a step for each of some nodes, and returns the last.
    fn add(&mut self, verb: &Verb, nodes: &[NodeId]) -> &mut Choice {
        for &node in nodes {
            self.0.push(Choice::unarmed(WalkStep::new(verb.clone(), node)));
        }
        self.0.last_mut().expect("each side of three or more nodes has one")
    }
}
