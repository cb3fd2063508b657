//! Unattended testing: many runs within a time budget, grouped failures, and one report.
//!
//! ```text
//!   config, profiles ─▶ runner ─▶ record (counts and failure groups) ─▶ store ─▶ report
//!                         ├─ scheduler   chooses a profile
//!                         ├─ load, speed choose the number of jobs and the speed
//!                         ├─ usage       measures where the time goes
//!                         ├─ triage      replays and shrinks failures
//!                         ├─ repeats     steers the search past the failures that keep coming
//!                         ├─ run::child  `ordeal run`, `crash-test` and `shrink` as children
//!                         ├─ child_run   reads the result of one
//!                         ├─ known       decides whether a failure is accepted
//!                         ├─ contrast    compares the logs of failing and passing runs
//!                         └─ retention   keeps the store under its cap
//! ```
//!
//! Every run is a child process, so a hang, crash or leak in one cannot end the night. Reports are computed
//! from the records alone, so a `merge` is a union of files. `nights` groups the records of several machines,
//! `trend` follows a failure through them, and `build` says what each has tested.

pub(crate) mod build;
mod child_run;
mod circumstances;
pub(crate) mod config;
mod contrast;
mod known;
mod load;
pub(crate) mod merge;
mod migration;
mod nights;
pub(crate) mod profiles;
pub(crate) mod record;
mod repeats;
pub(crate) mod report;
mod retention;
pub(crate) mod runner;
mod scheduler;
pub(crate) mod shard;
pub(crate) mod skipped_replays;
mod speed;
pub(crate) mod store;
mod trend;
mod triage;
mod unfinished;
mod usage;
