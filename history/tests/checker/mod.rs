//! Tests the checker on scripted histories, against stateright and brute force, and against its budget. Also
//! tests the recording and reading of history files.

mod agreement;
mod budgets;
mod counterexamples;
mod dense;
mod files;
mod generator;
mod guarantees;
mod isolation;
mod objects;
mod online;
mod oracles;
mod promises;
mod proofs;
mod script;
mod scripted;
mod ties;
mod txn_script;
mod txns;
mod txns_agreement;
mod versions;
