//! Items that only Ordeal's other crates use. They may change in any release.

pub use crate::mutant::mutant;
