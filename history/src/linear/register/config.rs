//! A configuration: what a partial linearization leaves for the future. Also sets of them without dominated
//! members.

use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::timeline::{ABSENT, Effect, NEVER, Slots, State, Timeline, index};

/// The start of every trail.
pub(super) const NO_STEP: u32 = u32::MAX;

#[derive(Debug, Clone)]
pub(super) struct Config {
    pub state: State,
    /// The pending operations that must still take effect. Writes are not listed: see `hides_before`.
    pub required_ops: Slots,
    /// The pending writes and swaps that have taken effect.
    pub applied: Slots,
    /// Operations invoked before this level were pending at the last write, so they can still be placed just
    /// before it.
    pub hides_before: u32,
    /// Whether the last step was a write at the current level.
    pub follows_write: bool,
    /// The number of operations used from each pool.
    pub used: Rc<[u32]>,
    /// The total cost of those operations.
    pub cost: u64,
    /// The last step in the trail.
    pub trail: u32,
}

impl Config {
    /// Returns the configuration at the first level.
    pub fn initial(timeline: &Timeline) -> Config {
        let mut config = Config {
            state: ABSENT,
            required_ops: 0,
            applied: 0,
            hides_before: 0,
            follows_write: false,
            used: vec![0; timeline.pools.len()].into(),
            cost: 0,
            trail: NO_STEP,
        };
        config.admit(timeline, 0);
        config
    }

    /// Returns configurations that together dominate all at a level: they owe and have used nothing.
    pub fn any(timeline: &Timeline, level: u32) -> Vec<Config> {
        let free = Config { required_ops: 0, hides_before: level + 1, ..Config::initial(timeline) };
        (0..timeline.states).map(|state| Config { state, ..free.clone() }).collect()
    }

    /// Returns an upper bound on the memory of one configuration.
    pub fn bytes(timeline: &Timeline) -> usize {
        size_of::<Config>() + 16 + 4 * timeline.pools.len()
    }

    /// Takes on the operations that are invoked at a level.
    pub fn admit(&mut self, timeline: &Timeline, level: u32) {
        for operation in timeline.calls(level).iter().map(|&at| timeline.operation(at)) {
            let is_required = match operation.effect {
                Effect::Write(_) => false,
                Effect::Swap(..) => true,
                effect => !effect.accepts(self.state),
            };
            if is_required && operation.deadline != NEVER {
                self.required_ops |= operation.bit();
            }
        }
    }

    /// Whether every continuation of `other`, which has the same state and owes the same swaps, is also
    /// possible here.
    fn dominates(&self, other: &Config) -> bool {
        (self.required_ops & !other.required_ops) | (self.applied & !other.applied) == 0
            && self.hides_before >= other.hides_before
            && self.follows_write <= other.follows_write
            && (Rc::ptr_eq(&self.used, &other.used)
                || self.used.iter().zip(&*other.used).all(|(own, other)| own <= other))
    }
}

/// Configurations, none of which is dominated by an earlier one.
#[derive(Default)]
pub(super) struct Antichain {
    pub configs: Vec<Config>,
    /// The comparable configurations form a linked list, from the newest to the oldest.
    newest: FxHashMap<(State, Slots), u32>,
    older: Vec<Option<u32>>,
}

impl Antichain {
    pub fn clear(&mut self) {
        self.configs.clear();
        self.newest.clear();
        self.older.clear();
    }

    /// Whether a member dominates `config`. Adds the number of comparisons to `work`.
    pub fn covers(&self, config: &Config, swaps: Slots, work: &mut u64) -> bool {
        let newest = self.newest.get(&(config.state, config.required_ops & swaps)).copied();
        std::iter::successors(newest, |&at| self.older[at as usize]).any(|at| {
            *work += 1;
            self.configs[at as usize].dominates(config)
        })
    }

    pub fn push(&mut self, config: Config, swaps: Slots) {
        self.older
            .push(self.newest.insert((config.state, config.required_ops & swaps), index(self.configs.len())));
        self.configs.push(config);
    }
}
