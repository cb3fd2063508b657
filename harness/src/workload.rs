//! Workloads, and the client threads that run them. The crate's root has the traits for your own.

pub use ordeal_harness_core::workload::*;
