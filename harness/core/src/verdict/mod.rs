//! Computes the result of a run: its metrics, its verdict and the explanation of any violation.
//!
//! The input is the run's files, so the same code handles a stored run and one that has just ended.

mod availability;
mod check;
mod conclude;
pub(crate) mod coverage;
mod dead_threads;
pub(crate) mod diagnosis;
mod failing;
mod fault_context;
mod guarantees;
#[expect(missing_docs, reason = "exported only by `internal`")]
pub(crate) mod histories;
mod history_check;
pub(crate) mod impact;
mod interval;
pub(crate) mod jobs;
mod kept_promise;
pub(crate) mod kind_counts;
mod log_clues;
pub(crate) mod log_templates;
mod mentions;
mod merge;
mod metrics;
mod object_trace;
#[expect(clippy::missing_errors_doc, reason = "exported only by `internal`")]
pub(crate) mod requests;
pub(crate) mod require;
mod roles;
mod rules;
pub(crate) mod speed;
mod stalls;
mod stop;
mod trace;
mod untested;
mod untested_loss;
pub(crate) mod weak;
pub(crate) mod workload;

pub use availability::RequestLog;
pub use check::{anomalies, full_stop, run_verdict};
pub(crate) use conclude::conclude_run;
pub use conclude::{Concluded, RunFacts, RunStats, conclude, packets_around, reload};
pub use diagnosis::diagnosis;
pub use failing::{Failing, failing};
pub use guarantees::describe_guarantees;
pub use history_check::{HistoryCheck, check_file, check_history};
pub use merge::{MergedCheck, PartialCheck};
pub use metrics::{Bucket, Metrics, metrics, window};
pub use require::{Required, required};
pub use stop::SavedFile;
pub use untested::Observations;

#[doc(hidden)]
pub use crate::compat::verdict::*;
