//! The test harness. It starts a cluster as real processes, injects faults and verifies that they took
//! effect, records the clients' history, checks it and explains any violation.
//!
//! Start with [`Test`]. A test may bring its own [`Workload`], [`Checker`] and [`Nemesis`], as docs/workloads.md shows.
//! This crate also has the harness's commands. The layers below it are crates that are private to the workspace.
//!
//! The harness is a black-box tester: it never links `node` or `wal`, and sees only processes, sockets and
//! files.

mod cli;
mod doctor;
mod preflight;
mod test;

pub use ordeal_client::wire::NodeId;
pub use ordeal_history::check::isolation::ConsistencyModel;
pub use ordeal_history::check::{Analysis, Consistency};
pub use ordeal_history::linear::Model;
pub use ordeal_history::models::ModelKind;
pub use ordeal_history::{Budget, Verdict};
pub use ordeal_lab::clocks::ClockFault;
pub use ordeal_lab::corruption::Corruption;
pub use ordeal_lab::disk::{DiskFault, DiskModel, Loss, Torn};
pub use ordeal_lab::limits::ResourceLimit;
pub use ordeal_lab::{Impairment, LabKind, NetChoice, Shape};
pub use ordeal_plan::{
    AdminChange, Fault, FaultKind, Goal, Options, Reach, ReadLevel, Role, Settings, Strategy, Victims, Ways,
    WorkloadName,
};
pub use ordeal_results::artifacts::{Requirement, RunVerdict, Summary, Weakness};
pub use ordeal_run::episodes::{Context as NemesisContext, FaultId, Halt, Nemesis, Step};
pub use ordeal_system::Feature;
pub use ordeal_system::op::{Client, Completion, Op, Value, json};
pub use ordeal_workload::{Checker, Context, Generator, Linearizable, Operation, Recording, Setup, Workload};

pub use self::cli::HarnessCommand;
pub use self::test::{BuiltinWorkload, Outcome, Test, TestResult};
