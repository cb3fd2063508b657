//! Saves the later runs of a night from paying again for what this one has learned.

use std::time::Duration;

use super::Context;
use crate::plan::Variation;
use crate::threads::Lock;

impl Context<'_> {
    /// Takes the failover time from an earlier run with the same settings. A run of all episodes measures it anyway.
    pub(crate) fn recall_failover(&mut self) {
        if !self.failover.needs_measurement() || !self.run.spec.options.varies(Variation::Episodes) {
            return;
        }
        if let Some(&time_ms) = self.cluster.hub.memory().failovers_ms.get(&self.timing_key()) {
            self.failover.note(Duration::from_millis(time_ms));
            self.run.coverage.locked().failover_ms = Some(time_ms);
        }
    }

    pub(crate) fn remember_failover(&self) {
        let Some(time_ms) = self.run.coverage.locked().failover_ms else { return };
        let key = self.timing_key();
        self.cluster.hub.with_own(|own| own.failovers_ms.insert(key, time_ms));
    }

    /// Notes the crash points after which a node was lost for good. Striking them again would end more runs in the same way.
    pub(super) fn remember_fatal_strikes(&mut self) {
        let lost = self.cluster.lost();
        for (node, class) in std::mem::take(&mut self.last_strikes) {
            if lost.contains(&node) {
                self.cluster.hub.with_own(|own| own.class_mut(&class).map(|class| class.fatal += 1));
            }
        }
    }

    /// Returns a hash of the settings on which the failover time may depend.
    fn timing_key(&self) -> String {
        let spec = self.run.spec;
        let settings =
            format!("{:?} {:?} {}", spec.options.assignments(), spec.node_args, spec.options.speed());
        format!("{:08x}", crc32fast::hash(settings.as_bytes()))
    }
}
