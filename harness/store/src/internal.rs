//! Plumbing for `ordeal-harness`. It may change in any release.

pub use crate::adapter::certificates::Certificates;
pub use crate::adapter::spec::StoreAdapter;
