//! The former names of methods that have moved, until their callers follow.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use super::ExternalSystem;
use crate::sdk::Collector;

impl ExternalSystem {
    pub fn collect_assertions(&self, dir: &Path, origin: Instant) -> anyhow::Result<&Arc<Collector>> {
        self.reporting.collect_assertions(dir, origin)
    }

    pub fn collector(&self) -> anyhow::Result<&Arc<Collector>> {
        self.reporting.collector()
    }
}
