//! The results of a run. `artifacts` reads and writes the run directory, and `verdict` computes the outcome from that
//! directory alone.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod artifacts;
pub mod verdict;
