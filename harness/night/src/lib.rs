//! Unattended testing: many runs within a time budget, grouped failures, and one report.
//!
//! ```text
//!                           events, the time
//!   config, profiles ─▶ policy ◀──────────── executor ─▶ `ordeal run`, `crash-test` and `shrink` as children
//!                         │    ────────────▶    │
//!                         ▼       commands      ▼
//!                       record ─────────────▶ store ─▶ report
//! ```
//!
//! The `policy` makes every decision and does no I/O. The `executor` starts the processes and reads their results.
//! Every run is a child process, so a hang, crash or leak in one cannot end the night. Reports are computed
//! from the records alone, so a `merge` is a union of files. `nights` groups the records of several machines,
//! `trend` follows a failure through them, and `build` says what each has tested.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod build;
pub mod config;
mod contrast;
pub mod executor;
mod known;
pub mod merge;
mod migration;
mod nights;
mod outcome;
pub mod policy;
pub mod profiles;
pub mod recipe;
pub mod record;
pub mod regressions;
pub mod report;
mod retention;
pub mod serve;
pub mod shard;
pub mod store;
mod task;
mod trend;
mod triage;
mod usage;
