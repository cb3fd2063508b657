//! The part of the harness that serves every system under test. Use it through `ordeal-harness`.
//!
//! ```text
//!   run ─▶ spec        the resolved test, and the adapter of its kind of system
//!    │  ─▶ plan        settings and faults, drawn from the seed
//!    │  ─▶ workload    operations, and the client threads that send them
//!    │  ─▶ cluster ─▶ lab       node processes; fault injection
//!    │        ├─────▶ system    how to start and query the system under test
//!    │        └─────▶ observe   what the nodes do, and traps that wait for it
//!    │  ─▶ verdict     metrics, the check and the exit code
//!    └───▶ artifacts, report    the run directory; the summary and report.html
//! ```
//!
//! The adapter of the built-in store depends on this crate, so nothing here can name it. Hidden public items are
//! for the harness's other crates, and may change.

pub mod artifacts;
pub mod cluster;
#[doc(hidden)]
pub mod crash_test;
pub mod exit;
pub mod lab;
pub mod latch;
mod mask;
#[doc(hidden)]
pub mod node_id;
#[doc(hidden)]
pub mod observe;
pub mod op;
pub mod plan;
pub mod report;
pub mod rng;
pub mod run;
#[doc(hidden)]
pub mod spec;
pub mod system;
pub mod verdict;
pub mod workload;
