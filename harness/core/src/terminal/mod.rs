//! The user's side of any long command: its progress on stderr, and its interruption by a signal.

pub mod interrupt;
pub mod progress;
