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

pub(crate) mod build;
pub(crate) mod config;
mod contrast;
pub(crate) mod executor;
mod known;
pub(crate) mod merge;
mod migration;
mod nights;
mod outcome;
pub(crate) mod policy;
pub(crate) mod profiles;
pub(crate) mod recipe;
pub(crate) mod record;
pub(crate) mod report;
mod retention;
pub(crate) mod shard;
pub(crate) mod store;
mod task;
mod trend;
mod triage;
mod usage;
