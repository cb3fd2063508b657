//! Computes the result of a run: its metrics, its verdict and the explanation of any violation.
//!
//! The input is the run's files, so the same code handles a stored run and one that has just ended.

mod availability;
mod check;
mod conclude;
pub mod coverage;
mod dead_threads;
pub mod diagnosis;
mod failing;
mod fault_context;
mod guarantees;
pub mod histories;
mod history_check;
pub mod impact;
mod interval;
pub mod jobs;
mod kept_promise;
pub mod kind_counts;
mod log_clues;
pub mod log_templates;
mod mentions;
mod merge;
mod metrics;
mod object_trace;
pub mod requests;
pub mod require;
mod roles;
mod rules;
pub mod speed;
mod stalls;
mod stop;
mod trace;
mod untested;
mod untested_loss;
pub mod weak;
pub mod workload;

pub use availability::RequestLog;
pub use check::{anomalies, full_stop, run_verdict};
pub use conclude::conclude_run;
pub use conclude::{Concluded, RunFacts, RunStats, conclude, packets_around, reload};
pub use diagnosis::diagnosis;
pub use failing::{Failing, failing};
pub use guarantees::describe_guarantees;
pub use history_check::{HistoryCheck, check_file, check_history};
pub use merge::{MergedCheck, PartialCheck};
pub use metrics::{Bucket, Metrics, metrics, window};
pub use require::Required;
pub use stop::SavedFile;
pub use untested::Observations;
