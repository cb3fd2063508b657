//! Computes the result of a run: its metrics, its verdict and the explanation of any violation.
//!
//! The input is the run's files, so the same code handles a stored run and one that has just ended.

mod availability;
mod check;
pub mod checks;
mod conclude;
pub mod coverage;
mod dead_threads;
pub mod diagnosis;
mod failing;
mod fault_context;
mod guarantees;
pub mod histories;
pub mod impact;
mod interval;
pub mod jobs;
mod kept_promise;
mod kind_counts;
mod log_clues;
pub mod log_contrast;
pub mod log_templates;
mod mentions;
mod merge;
mod metrics;
mod node_failure;
mod object_trace;
pub mod occurrences;
pub mod preview;
pub mod requests;
pub mod require;
mod roles;
mod rules;
pub mod speed;
mod stalls;
mod stop;
mod trace;
mod unsynced;
mod untested;
pub mod weak;
pub mod workload;

pub use self::availability::RequestLog;
pub use self::check::{anomalies, full_stop, run_verdict};
pub use self::conclude::{Concluded, RunFacts, RunStats, conclude, packets_around, reload};
pub use self::failing::{Failing, failing};
pub use self::guarantees::describe_guarantees;
pub use self::merge::{MergedCheck, PartialCheck};
pub use self::metrics::{Bucket, Metrics, metrics, window};
pub use self::require::Required;
pub use self::stop::SavedFile;
