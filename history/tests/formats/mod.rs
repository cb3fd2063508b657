//! Tests of the history formats: semantics, round trips, error positions, and that no input causes a panic.

mod agreement;
mod binary;
mod corpus;
mod damage;
mod doubts;
mod drawn_tables;
mod files;
mod mutations;
mod notation;
mod orders;
mod recorded;
mod round_trips;
mod samples;
mod semantics;
mod tables;
mod txns;
mod verdicts;
