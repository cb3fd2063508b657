//! What came of a run: its numbers, its judgement in words, and both put together with what was planned and done. From
//! files alone, so that a stored run is concluded by the same code as one that has just ended.

mod availability;
mod check;
mod conclude;
pub(crate) mod coverage;
mod failing;
mod guarantees;
pub(crate) mod isolation;
pub(crate) mod maelstrom;
mod merge;
mod metrics;
mod require;
mod stop;
mod untested;

pub use availability::Asks;
pub use check::{anomalies, full_stop, word};
pub(crate) use conclude::recorded;
pub use conclude::{Concluded, Course, Judged, Known, conclude, judge, judge_file, packets_around, recall};
pub use failing::{Failing, failing};
pub use guarantees::promise_words;
pub use merge::{Gathered, Whole};
pub use metrics::{Bucket, Figures, figures, window};
pub use require::{Required, required};
pub use stop::Kept;
pub use untested::Shown;
