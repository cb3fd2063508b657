//! The state that the runs of a night share: the failover time, the ledger of steps, and the lag for a snapshot.

use std::path::PathBuf;
use std::time::Duration;

use ordeal_base::threads::Lock;
use ordeal_plan::Variation;
use ordeal_search::{Lag, LagSearch, Ledger, LedgerFile};

use super::Context;

/// The state that the walks of a run share.
pub(crate) struct SearchMemory {
    pub ledger: Ledger,
    /// Absent outside a night.
    file: Option<LedgerFile>,
    pub lag_search: LagSearch,
    /// Whether the last episode was a script, which does not put the nodes that it has hit to use.
    pub has_unused_nodes: bool,
}

impl SearchMemory {
    pub(super) fn new(ledger: Option<PathBuf>) -> SearchMemory {
        SearchMemory {
            ledger: Ledger::default(),
            file: ledger.map(LedgerFile::new),
            lag_search: LagSearch::default(),
            has_unused_nodes: false,
        }
    }
}

impl Context<'_> {
    /// Takes the failover time from an earlier run with the same settings. A run of all episodes measures it anyway.
    pub(crate) fn recall_failover(&mut self) {
        if !self.failover.needs_measurement() || !self.run.spec.options.varies(Variation::Episodes) {
            return;
        }
        if let Some(&time_ms) = self.cluster.hub().memory().failovers_ms.get(&self.settings_key()) {
            self.failover.note(Duration::from_millis(time_ms));
            self.run.coverage.locked().failover_ms = Some(time_ms);
        }
    }

    pub(crate) fn remember_failover(&self) {
        let Some(time_ms) = self.run.coverage.locked().failover_ms else { return };
        let key = self.settings_key();
        self.cluster.hub().with_own(|own| own.failovers_ms.insert(key, time_ms));
    }

    /// Exchanges the steps that have been taken with the other runs of the night. A run on its own reports them.
    pub(crate) fn share_ledger(&mut self) {
        match &mut self.search.file {
            Some(file) => self.run.session.report_error(file.synchronize(&mut self.search.ledger)),
            None => self.run.coverage.locked().steps = self.search.ledger.hits_by_name(),
        }
    }

    /// Returns what the search for the lag of the role under attack has found.
    pub(crate) fn known_lag(&self) -> Lag {
        self.search.ledger.lags.get(&self.lag_key()).copied().unwrap_or_default()
    }

    pub(crate) fn remember_lag(&mut self, lag: Lag) {
        self.search.ledger.lags.insert(self.lag_key(), lag);
    }

    fn lag_key(&self) -> String {
        format!("{} {}", self.settings_key(), self.role_index)
    }

    /// Returns a hash of the settings on which the failover time and the lag may depend.
    fn settings_key(&self) -> String {
        let spec = self.run.spec;
        let settings =
            format!("{:?} {:?} {}", spec.options.assignments(), spec.node_args, spec.options.speed());
        format!("{:08x}", crc32fast::hash(settings.as_bytes()))
    }
}
