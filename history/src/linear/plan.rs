//! Prepares a trace for the search.
//!
//! A *level* is the return of an operation, by which it must be linearized. A pending operation occupies the
//! lowest free *slot*, so a set of pending operations takes a few words however long the history is.

use std::collections::HashMap;

use super::Model;
use super::classes::{Class, Member};

/// No operation.
pub(super) const NONE: u32 = u32::MAX;

/// The return of an operation.
pub(super) struct Level {
    /// The operation.
    pub(super) target: u32,
    /// The end of the range of [`Plan::calls`] that was invoked before this return.
    pub(super) calls_end: usize,
}

/// The operations of one class that never returned, by invocation time, each with the first level at which it
/// is available. They stay pending forever and so are interchangeable: an order that uses a later one but not
/// an earlier one can swap the two. The search therefore uses the earliest first.
pub(super) struct Optional {
    pub(super) members: Vec<(usize, u32)>,
}

pub(super) struct Plan<'a, M: Model> {
    pub(super) classes: &'a [Class<M>],
    /// The class of each operation.
    pub(super) class_of: Vec<usize>,
    /// The slot of each operation that returned.
    pub(super) slot_of: Vec<usize>,
    /// The rank of each operation by invocation time.
    pub(super) rank_of: Vec<u32>,
    pub(super) levels: Vec<Level>,
    /// Operations that returned, in the order of their calls.
    pub(super) calls: Vec<u32>,
    /// By ascending first level.
    pub(super) optional: Vec<Optional>,
    /// The number of words in a slot bitset.
    pub(super) words: usize,
}

impl<'a, M: Model> Plan<'a, M> {
    pub(super) fn new(classes: &'a [Class<M>], members: &[Member]) -> Self {
        let mut plan = Plan {
            classes,
            class_of: members.iter().map(|member| member.class).collect(),
            slot_of: vec![usize::MAX; members.len()],
            rank_of: vec![0; members.len()],
            levels: Vec::new(),
            calls: Vec::new(),
            optional: Vec::new(),
            words: 0,
        };
        plan.walk(members);
        plan.optional.sort_by_key(|optional| optional.members[0].0);
        plan
    }

    /// Processes calls and returns in time order. At equal times calls come first, so those operations
    /// overlap.
    fn walk(&mut self, members: &[Member]) {
        let mut events: Vec<(u64, bool, usize)> = Vec::with_capacity(members.len() * 2);
        for (at, member) in members.iter().enumerate() {
            events.push((member.called, false, at));
            events.extend(member.returned.map(|time| (member.called.max(time), true, at)));
        }
        events.sort_unstable();
        let mut free: Vec<usize> = Vec::new();
        let mut slots = 0;
        let mut optional_of: HashMap<usize, usize> = HashMap::new();
        let mut calls = 0;
        for (_, is_return, at) in events {
            let number = u32::try_from(at).expect("the memory limit keeps operations below 2^32");
            let class = self.class_of[at];
            if !is_return {
                self.rank_of[at] = calls;
                calls += 1;
            }
            if is_return {
                free.push(self.slot_of[at]);
                self.levels.push(Level { target: number, calls_end: self.calls.len() });
            } else if members[at].returned.is_some() {
                self.slot_of[at] = free.pop().unwrap_or_else(|| {
                    slots += 1;
                    slots - 1
                });
                self.calls.push(number);
            } else if !self.classes[class].is_pure {
                let member = (self.levels.len(), number);
                let index = *optional_of.entry(class).or_insert(self.optional.len());
                match self.optional.get_mut(index) {
                    Some(optional) => optional.members.push(member),
                    None => self.optional.push(Optional { members: vec![member] }),
                }
            }
        }
        self.words = slots.div_ceil(64).max(1);
    }

    /// Returns the start of a level's range in [`Plan::calls`].
    pub(super) fn calls_begin(&self, level: usize) -> usize {
        level.checked_sub(1).map_or(0, |before| self.levels[before].calls_end)
    }

    /// Returns the number of optional classes that have a member available at a level.
    pub(super) fn optional_at(&self, level: usize) -> usize {
        self.optional.partition_point(|optional| optional.members[0].0 <= level)
    }
}

/// The pending operations of a level: those that were called before its return and did not return before it.
pub(super) struct Window {
    level: usize,
    /// The operation in each slot.
    pub(super) operation: Vec<u32>,
    /// Slots of pure operations.
    pub(super) pure_slots: Vec<u64>,
    /// Slots of quiet operations.
    pub(super) quiet_slots: Vec<u64>,
    /// Slots of operations that are not pure.
    pub(super) other_slots: Vec<u64>,
}

impl Window {
    /// Returns the window of the first level.
    pub(super) fn new<M: Model>(plan: &Plan<'_, M>) -> Self {
        let empty = vec![0; plan.words];
        let mut window = Window {
            level: 0,
            operation: vec![NONE; plan.words * 64],
            pure_slots: empty.clone(),
            quiet_slots: empty.clone(),
            other_slots: empty,
        };
        if !plan.levels.is_empty() {
            window.calls(plan, 0, true);
        }
        window
    }

    /// Moves the window forward or backward to a level.
    pub(super) fn move_to<M: Model>(&mut self, plan: &Plan<'_, M>, level: usize) {
        while self.level < level {
            self.set(plan, plan.levels[self.level].target, false);
            self.level += 1;
            self.calls(plan, self.level, true);
        }
        while self.level > level {
            self.calls(plan, self.level, false);
            self.level -= 1;
            self.set(plan, plan.levels[self.level].target, true);
        }
    }

    fn calls<M: Model>(&mut self, plan: &Plan<'_, M>, level: usize, is_pending: bool) {
        for &operation in &plan.calls[plan.calls_begin(level)..plan.levels[level].calls_end] {
            self.set(plan, operation, is_pending);
        }
    }

    fn set<M: Model>(&mut self, plan: &Plan<'_, M>, operation: u32, is_pending: bool) {
        let slot = plan.slot_of[operation as usize];
        let class = &plan.classes[plan.class_of[operation as usize]];
        self.operation[slot] = if is_pending { operation } else { NONE };
        let (word, bit) = (slot / 64, 1 << (slot % 64));
        let kinds = [
            (&mut self.pure_slots, class.is_pure),
            (&mut self.quiet_slots, class.is_quiet && !class.is_pure),
            (&mut self.other_slots, !class.is_pure),
        ];
        for (slots, is_of_kind) in kinds {
            if is_pending && is_of_kind {
                slots[word] |= bit;
            } else {
                slots[word] &= !bit;
            }
        }
    }
}

/// Returns the members of a slot bitset in ascending order.
pub(super) fn slots_of(words: impl IntoIterator<Item = u64>) -> impl Iterator<Item = usize> {
    words.into_iter().enumerate().flat_map(|(at, word)| {
        let mut remaining = word;
        std::iter::from_fn(move || {
            let bit = (remaining != 0).then(|| remaining.trailing_zeros() as usize)?;
            remaining &= remaining - 1;
            Some(at * 64 + bit)
        })
    })
}
