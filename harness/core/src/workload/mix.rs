//! The mix of operations that one run draws, as in swarm testing: a kind that is left out cannot hide a bug, and one
//! that dominates reaches states that an even mix never does.

use rand::seq::IndexedRandom;

use super::Setup;
use crate::plan::{Variation, WorkloadKind};
use crate::rng::{Stream, derive, generator};

/// The shares of the workload `mixed`. The default is the even mix.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mix {
    /// The kind of the keys in the pool.
    pub(super) keys: WorkloadKind,
    /// The percentage of the operations on keys that are written once, which sets the amount of data.
    pub(super) write_once_percent: u64,
    /// The same for the key with large values.
    pub(super) large_percent: u64,
    /// The percentage of compare-and-sets that become deletes.
    pub(super) delete_percent: u64,
    /// Whether one client follows the watched key only now and then.
    pub(super) has_slow_watcher: bool,
}

impl Default for Mix {
    fn default() -> Mix {
        Mix {
            keys: WorkloadKind::Mixed,
            write_once_percent: 4,
            large_percent: 2,
            delete_percent: 10,
            has_slow_watcher: false,
        }
    }
}

impl Mix {
    pub(super) fn of(setup: &Setup) -> Mix {
        use WorkloadKind::{Append, Cas, Mixed, Register};
        if !setup.options.varies(Variation::Workload) {
            return Mix::default();
        }
        let rng = &mut generator(derive(setup.settings.seed, Stream::Swarm), Stream::Settings);
        let keys = [Mixed, Mixed, Mixed, Mixed, Mixed, Append, Register, Cas].choose(rng).copied();
        let mut percent = |choices: [u64; 4]| choices.choose(rng).copied().unwrap_or_default();
        Mix {
            keys: keys.unwrap_or(Mixed),
            write_once_percent: percent([0, 4, 4, 12]),
            large_percent: percent([0, 2, 2, 5]),
            delete_percent: percent([0, 10, 10, 40]),
            has_slow_watcher: percent([0, 0, 1, 1]) == 1,
        }
    }
}
