//! Computes the result of a run: its metrics, its verdict and the counterexample of any violation.
//!
//! The input is the run's files, so the same code handles a stored run and one that has just ended.

pub(crate) mod availability;
pub(crate) mod check;
pub mod checks;
mod conclude;
pub mod coverage;
mod culprits;
pub mod dead_threads;
mod failing;
mod guarantees;
pub mod histories;
pub mod jobs;
mod kept_promise;
pub(crate) mod kind_counts;
mod kinds_of_calls;
mod merge;
pub(crate) mod metrics;
pub mod occurrences;
pub mod preview;
pub mod requests;
pub mod require;
mod roles;
mod rules;
pub mod speed;
pub(crate) mod stalls;
mod stop;
mod untested;
pub mod weak;
pub mod workload;

pub use self::availability::RequestLog;
pub use self::check::{anomalies, full_stop, run_verdict};
pub use self::conclude::{Concluded, RunFacts, RunStats, conclude, packets_around, reload};
pub use self::culprits::Culprits;
pub use self::failing::{Failing, failing};
pub use self::guarantees::describe_guarantees;
pub use self::merge::{MergedCheck, PartialCheck};
pub use self::metrics::{Bucket, Metrics, Quantiles, metrics, window};
pub use self::require::Required;
pub use self::stop::SavedFile;
