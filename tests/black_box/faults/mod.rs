//! The faults of a run: their kinds, their aim, and the evidence that they took effect.

mod coverage;
mod kinds;
mod own_errors;
mod rare_states;
mod speed;
mod speed_reports;
mod stacks;
mod stalls;
mod triggers;
mod unprivileged;
