//! The systems under test: the built-in store, system files and Maelstrom nodes.

pub use ordeal_harness_core::system::*;
pub use ordeal_harness_store::adapter::{self as ordeal, OrdealOptions, OrdealSystem};
