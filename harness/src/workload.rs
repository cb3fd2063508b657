//! Workloads, and the client threads that run them. The crate's root has the traits for your own.

pub use ordeal_harness_core::workload::*;
// The name of an earlier release. Today's trait of that name is `crate::Workload`.
#[doc(hidden)]
pub use ordeal_harness_core::workload::KeyWorkload as Workload;
