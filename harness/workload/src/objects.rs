//! The keys of a workload whose objects only grow. A read returns a whole object, so each is replaced after a
//! number of writes, which keeps the history linear in size.

use ordeal_system::op::Op;

use super::{Context, Setup};

/// Objects that are live at once. More would make each one less contended.
const LIVE_MAX: u32 = 4;

pub(super) struct Objects {
    prefix: char,
    /// The number of each live object, and its writes so far.
    live: Vec<(usize, u32)>,
    count: usize,
    writes_max: u32,
}

impl Objects {
    pub(super) fn new(prefix: char, setup: &Setup, writes_max: u32) -> Objects {
        let count = setup.settings.keys.clamp(1, LIVE_MAX) as usize;
        Objects { prefix, live: (0..count).map(|number| (number, 0)).collect(), count, writes_max }
    }

    /// Returns the key of a live object.
    pub(super) fn any(&self, context: &mut Context<'_>) -> String {
        self.key(self.live[self.slot(context)].0)
    }

    /// Like [`Objects::any`], and counts a write.
    pub(super) fn for_write(&mut self, context: &mut Context<'_>) -> String {
        let slot = self.slot(context);
        let (number, writes) = self.live[slot];
        self.live[slot].1 += 1;
        if writes + 1 >= self.writes_max {
            self.live[slot] = (self.count, 0);
            self.count += 1;
        }
        self.key(number)
    }

    /// Returns `op` on every object that was ever live.
    pub(super) fn on_all(&self, op: &Op) -> Vec<Op> {
        (0..self.count).map(|number| op.clone().on(self.key(number))).collect()
    }

    fn slot(&self, context: &mut Context<'_>) -> usize {
        usize::try_from(context.below(self.live.len() as u64)).expect("it is below a length")
    }

    fn key(&self, number: usize) -> String {
        format!("{}{number}", self.prefix)
    }
}
