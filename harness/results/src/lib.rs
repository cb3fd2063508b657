//! The results of a run. `artifacts` reads and writes the run directory, `verdict` computes the outcome from that
//! directory alone, and `diagnosis` relates a failure to faults and log lines.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod artifacts;
pub mod diagnosis;
pub mod verdict;
