//! Draws the timing of a move: how long the walk waits after it, and whether a crash point interrupts it.

use std::ops::Range;

use ordeal_plan::Absence;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use crate::step::Kind;

/// Enough writes to change the data, and too few to overwrite or compact what a step has left.
pub const FEW_WRITES: u32 = 6;
/// The time after which the peers have noticed a silent absence, in percent of the failover time.
pub const NOTICED_PERCENT: Range<u32> = 90..150;
/// The writes that an absent node misses have a uniform order of magnitude, up to this many.
const MISSED_WRITES_MAX: f64 = 100.0;
/// The probability that the next step follows a fault at once, while the cluster still reacts to it.
const NO_WAIT: f64 = 0.125;
/// The probability that a node stays away until it needs a snapshot, if it may.
const FAR_BEHIND: f64 = 0.5;
/// The probability that a crash point waits for a node's work, and the same for work that it seldom does.
const ARMED: f64 = 0.25;
const ARMED_IN_RARE_WORK: f64 = 0.5;
/// The probability that slow links stretch a catch-up.
const STRETCHED: f64 = 0.5;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timing {
    /// The shortest wait, in percent of the failover time.
    pub wait_percent: u32,
    /// The writes that the walk then waits for.
    pub writes: u32,
    /// Whether it then goes on writing until the nodes that are away need a snapshot.
    pub fills_log: bool,
    /// Whether a crash point may interrupt the work that the move brings about.
    pub is_armed: bool,
    /// Whether the links are slow during the node's catch-up.
    pub is_stretched: bool,
}

/// The facts about a step on which its timing depends.
#[derive(Clone, Copy)]
pub(crate) struct Circumstances {
    /// Whether the peers notice the node's absence only by a timeout, and no write has to wait for that.
    pub(crate) needs_time_to_show: bool,
    pub(crate) may_fill_log: bool,
}

impl Timing {
    pub(crate) fn of_step(kind: &Kind, circumstances: Circumstances, rng: &mut Pcg64Mcg) -> Timing {
        let mut timing = Timing { writes: FEW_WRITES, ..Timing::default() };
        match kind {
            Kind::Leave(_) | Kind::Degrade(_) if rng.random_bool(NO_WAIT) => timing.writes = 0,
            Kind::Leave(absence) => {
                if circumstances.needs_time_to_show && *absence != Absence::Remove {
                    timing.wait_percent = rng.random_range(NOTICED_PERCENT);
                }
                timing.fills_log = circumstances.may_fill_log && rng.random_bool(FAR_BEHIND);
                if !timing.fills_log {
                    timing.writes = missed_writes(rng);
                }
            }
            Kind::Restart => timing = Timing::of_return(false, rng),
            Kind::Lead => timing.is_armed = rng.random_bool(ARMED),
            Kind::Action(_) => timing.is_armed = rng.random_bool(ARMED_IN_RARE_WORK),
            Kind::CrashPoint => timing.is_armed = true,
            Kind::Degrade(_) | Kind::Serve | Kind::Needed => {}
        }
        timing
    }

    /// A return is rare work if the node needs a snapshot, or joins the cluster.
    pub(crate) fn of_return(is_rare_work: bool, rng: &mut Pcg64Mcg) -> Timing {
        Timing {
            writes: FEW_WRITES,
            is_armed: rng.random_bool(if is_rare_work { ARMED_IN_RARE_WORK } else { ARMED }),
            is_stretched: rng.random_bool(STRETCHED),
            ..Timing::default()
        }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the number is small")]
fn missed_writes(rng: &mut Pcg64Mcg) -> u32 {
    MISSED_WRITES_MAX.powf(rng.random()).round() as u32
}
