//! The test harness. It starts a cluster as real processes, injects faults and verifies that they took
//! effect, records the clients' history, checks it and explains any violation.
//!
//! ```text
//!   cli ─▶ run ─▶ plan        settings and faults, drawn from the seed
//!           │  ─▶ workload    operations, and the client threads that send them
//!           │  ─▶ cluster ─▶ lab       node processes; fault injection
//!           │        └─────▶ system    how to start and query the system under test
//!           │  ─▶ verdict     metrics, the check and the exit code
//!           └───▶ artifacts, report    the run directory; the summary and report.html
//!   cli ─▶ scenario           scripted tests with their own limits, instead of a plan
//!   cli ─▶ nightly, shrink    unattended testing; schedule minimization
//!   cli ─▶ export             a bug report with the files that reproduce it
//!   cli ─▶ local_cluster      `ordeal cluster`
//!   cli ─▶ serve              a web view of the results
//!   cli ─▶ doctor             checks of this machine
//! ```
//!
//! Most modules are re-exported from `ordeal-harness-core`, which serves every system. The adapter and the
//! scenarios of the built-in store are in `ordeal-harness-store`, which the core cannot name.
//!
//! The harness is a black-box tester: it never links `node` or `wal`, and sees only processes, sockets and
//! files.

pub mod cli;
pub mod doctor;
mod export;
pub mod local_cluster;
mod nightly;
pub mod run;
mod serve;
pub mod shrink;
pub mod system;
mod test;
pub mod workload;

pub use ordeal_harness_core::{artifacts, cluster, exit, lab, latch, op, plan, report, rng, verdict};
pub use ordeal_harness_store::scenario;

// The signatures of those modules use the types of these two. `tests/nameable.py` checks that no others are needed.
pub use ordeal_client::wire;
pub use ordeal_history as history;

// What a test with its own workload needs (docs/workloads.md).
pub use artifacts::{Summary, Weakness};
pub use op::{Client, Completion, Op, Value, json};
pub use ordeal_client::wire::NodeId;
pub use ordeal_harness_core::internal::episodes::{Context as NemesisContext, FaultId, Halt, Nemesis, Step};
pub use ordeal_harness_core::workload::{
    Checker, Context, Generator, Linearizable, Operation, Recording, Setup, Workload,
};
pub use ordeal_history::check::isolation::ConsistencyModel;
pub use ordeal_history::check::{Analysis, Consistency};
pub use ordeal_history::linear::Model;
pub use ordeal_history::models::ModelKind;
pub use ordeal_history::{Budget, Verdict};
pub use plan::{Fault, FaultKind, Victims};
pub use test::{BuiltinWorkload, Outcome, Test, TestResult};
