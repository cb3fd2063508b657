//! The command line as a whole: its help, bad input, and what the binary needs.

mod bad_input;
mod binary_alone;
pub(crate) mod help;
