//! The names of earlier releases. Each is re-exported, hidden, at its old path, and nothing else uses it.

pub use crate::scenario::{ScenarioContext as Commission, Testbed as Stage};
