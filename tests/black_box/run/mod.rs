//! `ordeal run`: its plans, workloads, checks and verdicts.

mod audit;
mod backends;
mod checks;
mod cleanup;
mod commands;
mod deaths;
mod dry_runs;
pub(crate) mod hints;
mod jobs;
mod loss;
mod masking;
mod models;
mod mutants;
mod progress;
mod restrictions;
mod rust_api;
mod scenarios;
mod search;
mod verdicts;
pub(crate) mod warnings;
mod workloads;
