//! Tests of the history formats: semantics, round trips, error positions, and that no input causes a panic.

mod binary;
mod corpus;
mod damage;
mod mutations;
mod recorded;
mod round_trips;
mod samples;
mod semantics;
mod txns;
mod verdicts;
