//! Computes the result of a run: its metrics, its verdict and the explanation of any violation.
//!
//! The input is the run's files, so the same code handles a stored run and one that has just ended.

mod availability;
mod check;
mod conclude;
pub(crate) mod coverage;
mod diagnosis;
mod failing;
mod fault_context;
mod guarantees;
#[doc(hidden)]
pub mod histories;
mod history_check;
mod impact;
mod kind_counts;
mod merge;
mod metrics;
mod rare;
mod require;
mod rules;
mod stop;
mod trace;
mod untested;
pub(crate) mod weak;
pub(crate) mod workload;

pub use availability::RequestLog;
pub use check::{anomalies, full_stop, run_verdict};
pub use conclude::{Concluded, RunFacts, RunStats, conclude, packets_around, reload};
#[doc(hidden)]
pub use diagnosis::diagnose;
pub use diagnosis::diagnosis;
pub use failing::{Failing, failing};
pub use guarantees::describe_guarantees;
pub use history_check::{HistoryCheck, check_file, check_history};
#[doc(hidden)]
pub use impact::Impact;
#[doc(hidden)]
pub use kind_counts::{KindCounts, counts_of_report};
pub use merge::{MergedCheck, PartialCheck};
pub use metrics::{Bucket, Metrics, metrics, window};
pub use require::{Required, required};
pub use stop::SavedFile;
pub use untested::Observations;
#[doc(hidden)]
pub use workload::recorded;
#[doc(hidden)]
pub use workload::{examine_analysis, ranked};

// Names of the first release.
#[doc(hidden)]
pub use self::{
    HistoryCheck as Judged, MergedCheck as Whole, Metrics as Figures, Observations as Shown,
    PartialCheck as Gathered, RequestLog as Asks, RunFacts as Known, RunStats as Course, SavedFile as Kept,
    check_file as judge_file, check_history as judge, describe_guarantees as promise_words,
    metrics::metrics as figures, reload as recall, run_verdict as word,
};
