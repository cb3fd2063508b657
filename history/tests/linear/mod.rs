//! Tests the search against brute force and stateright for every model, and replays its linearizations.
//!
//! For a longer run: `ORDEAL_HISTORIES=10000000 cargo test -p ordeal-history --release --test history linear::`. The
//! variable sets the number of small random histories.

mod agreement;
mod generator;
mod units;
