//! Saves the later runs of a night from measuring the failover time again.

use std::time::Duration;

use ordeal_base::threads::Lock;
use ordeal_plan::Variation;

use super::Context;

impl Context<'_> {
    /// Takes the failover time from an earlier run with the same settings. A run of all episodes measures it anyway.
    pub(crate) fn recall_failover(&mut self) {
        if !self.failover.needs_measurement() || !self.run.spec.options.varies(Variation::Episodes) {
            return;
        }
        if let Some(&time_ms) = self.cluster.hub().memory().failovers_ms.get(&self.timing_key()) {
            self.failover.note(Duration::from_millis(time_ms));
            self.run.coverage.locked().failover_ms = Some(time_ms);
        }
    }

    pub(crate) fn remember_failover(&self) {
        let Some(time_ms) = self.run.coverage.locked().failover_ms else { return };
        let key = self.timing_key();
        self.cluster.hub().with_own(|own| own.failovers_ms.insert(key, time_ms));
    }

    /// Returns a hash of the settings on which the failover time may depend.
    fn timing_key(&self) -> String {
        let spec = self.run.spec;
        let settings =
            format!("{:?} {:?} {}", spec.options.assignments(), spec.node_args, spec.options.speed());
        format!("{:08x}", crc32fast::hash(settings.as_bytes()))
    }
}
