//! The episodes that choose their own steps, from the events that the run has seen so far.

pub(super) mod compose;
pub(super) mod crash_points;
pub(super) mod interrupt;
pub(super) mod sequence;
mod strikes;
mod targets;
pub(super) mod walk;
mod walk_choice;
mod walk_load;
mod walker;
