//! The built-in store as a system under test: its [`adapter`], and the [`scenario`]s that only it can run.
//! Use them through `ordeal-harness`.

pub mod adapter;
pub mod internal;
pub mod scenario;

use ordeal_harness_core::{
    artifacts, cluster, exit, lab, latch, op, plan, rng, run, system, verdict, workload,
};
