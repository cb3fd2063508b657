//! The crate's integration tests, in one executable. `stream.rs` stays apart because it measures its process's memory.

mod checker;
mod formats;
mod linear;
mod rules;
