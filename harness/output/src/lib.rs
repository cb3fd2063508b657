//! The things that a command tells its user: exit codes, checks, problems and progress. `secrets` keeps passwords out of them,
//! and out of every file that a run writes.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod checks;
pub mod escape;
pub mod exit;
pub mod failure;
pub mod interrupt;
pub mod junit;
pub mod problem;
pub mod progress;
pub mod secrets;
pub mod waits;
