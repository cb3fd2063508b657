//! The connection between a system's processes and the collector of their assertions.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use anyhow::Context;

use super::line::{self, Line};
use super::tail::Tail;
use super::{Assertion, Collector, FILES, Outlet};

/// Says where the processes report. The two versions of an upgrade share it.
#[derive(Debug, Default)]
pub struct Reporting {
    /// Present once a run has asked for it.
    collector: OnceLock<Arc<Collector>>,
    /// The directory of a crash test's only outlet. Each of its workers sees a copy of its own at this path.
    fixed_dir: OnceLock<PathBuf>,
}

impl Reporting {
    /// Lets the processes that start from now on report their assertions, through files in `dir`.
    pub fn collect_assertions(&self, dir: &Path, origin: Instant) -> anyhow::Result<&Arc<Collector>> {
        let collector = Arc::new(Collector::new(&dir.join("sdk"), origin)?);
        Ok(self.collector.get_or_init(|| collector))
    }

    pub fn collector(&self) -> anyhow::Result<&Arc<Collector>> {
        self.collector.get().context("no assertions are collected")
    }

    /// Lets all processes report to the same files in `dir`, and empties those.
    pub fn reset_fixed_outlet(&self, dir: &Path) -> anyhow::Result<()> {
        let dir = std::path::absolute(dir.join("sdk"))?;
        let outlet = Outlet::fixed(self.fixed_dir.get_or_init(|| dir)).dir();
        // It does not exist at first.
        let _ = fs::remove_dir_all(&outlet);
        fs::create_dir_all(&outlet).with_context(|| format!("create {}", outlet.display()))
    }

    /// Returns the first assertion that has failed since [`Self::reset_fixed_outlet`].
    pub fn first_failure(&self) -> Option<Assertion> {
        let dir = Outlet::fixed(self.fixed_dir.get()?).dir();
        // A container could point the directory at files of the host.
        if dir.is_symlink() {
            return None;
        }
        let mut first = None;
        for name in FILES {
            Tail::new(dir.join(name), line::BYTES_MAX).read(true, &mut |bytes| {
                if let Line::Assertion { assertion, details: Some(_), .. } = Line::parse(bytes) {
                    first.get_or_insert(assertion);
                }
            });
        }
        first
    }

    /// Returns the outlet for a process of a node that is about to start, if assertions are collected.
    pub(crate) fn outlet(&self, group: &str, name: String) -> anyhow::Result<Option<Outlet>> {
        match self.collector.get() {
            Some(collector) => collector.open(group, name, true),
            None => Ok(self.fixed_dir.get().map(|dir| Outlet::fixed(dir))),
        }
    }
}
