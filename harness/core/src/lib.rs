//! The part of the harness that serves every system under test. Use it through `ordeal-harness`.
//!
//! ```text
//!   run ─▶ plan        settings and faults, drawn from the seed
//!    │  ─▶ workload    operations, and the client threads that send them
//!    │  ─▶ cluster ─▶ lab       node processes; fault injection
//!    │        ├─────▶ system    how to start and query the system under test
//!    │        └─────▶ observe   what the nodes do, and traps that wait for it
//!    │  ─▶ verdict     metrics, the check and the exit code
//!    └───▶ artifacts, report    the run directory; the summary and report.html
//! ```
//!
//! The adapter of the built-in store depends on this crate, so nothing here can name it. `internal` is
//! for the harness's other crates and may change, as may hidden methods outside `compat`.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod artifacts;
pub mod cluster;
mod crash_test;
mod escape;
pub mod exit;
mod failure;
pub mod internal;
pub mod lab;
mod observe;
pub mod op;
pub mod plan;
mod problem;
pub mod report;
mod restart;
pub mod run;
mod secrets;
pub mod system;
mod terminal;
pub mod verdict;
mod waits;
pub mod workload;

pub use ordeal_harness_lab::{latch, rng};

use ordeal_harness_lab::{mask, node_id, text, threads, units};
