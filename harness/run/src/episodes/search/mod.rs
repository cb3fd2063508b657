//! The episodes that choose their own steps, from the events that the run has seen so far.

mod aim;
pub(super) mod compose;
pub(super) mod crash_points;
pub(super) mod interrupt;
mod strikes;
mod targets;
mod turn_points;
pub(super) mod walk;
mod walk_absences;
mod walk_lag;
mod walk_load;
mod walk_openings;
mod walk_search;
mod walk_slowing;
mod walker;
