//! The judge against hand-written stories, against stateright's tester and brute force, and against its own budget; files
//! against every kind of damage.

mod agreement;
mod budgets;
mod counterexamples;
mod files;
mod generator;
mod guarantees;
mod isolation;
mod online;
mod oracles;
mod proofs;
mod script;
mod scripted;
mod txn_script;
mod txns;
mod txns_agreement;
mod versions;
