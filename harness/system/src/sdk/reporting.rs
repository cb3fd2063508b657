//! The connection between a system's processes and the collector of their assertions.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use anyhow::Context;

use super::Collector;

/// Holds the collector, once a run has asked for one. The two versions of an upgrade share it.
#[derive(Debug, Default)]
pub struct Reporting(OnceLock<Arc<Collector>>);

impl Reporting {
    /// Lets the processes that start from now on report their assertions, through files in `dir`.
    pub fn collect_assertions(&self, dir: &Path, origin: Instant) -> anyhow::Result<&Arc<Collector>> {
        let collector = Arc::new(Collector::new(&dir.join("sdk"), origin)?);
        Ok(self.0.get_or_init(|| collector))
    }

    pub fn collector(&self) -> anyhow::Result<&Arc<Collector>> {
        self.0.get().context("no assertions are collected")
    }
}
