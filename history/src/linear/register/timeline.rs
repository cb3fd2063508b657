//! A register's trace in compact form: numbered states, and calls grouped by level.
//!
//! A *level* is the return of an operation, its *target*. A pending operation that will return occupies a
//! *slot*, which is one bit of a [`Slots`]. Operations that never return are *optional*, and those with equal
//! effects form a [`Pool`].

use rustc_hash::FxHashMap;

use crate::linear::{Entry, Trace};
use crate::models::key::KeyModel;
use crate::operation::{Answer, Call, Value};

/// A value of the register.
pub(super) type State = u32;

/// A set of pending operations.
pub(super) type Slots = u128;

/// The initial state.
pub(super) const ABSENT: State = 0;

/// The deadline of an optional operation.
pub(super) const NEVER: u32 = u32::MAX;

/// What an operation requires of the state and does to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Effect {
    /// Requires this state.
    Observe(State),
    /// Requires any other state.
    Deny(State),
    Write(State),
    /// A compare-and-set between two different states.
    Swap(State, State),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Operation {
    pub effect: Effect,
    /// The first and the last level at which it is pending.
    pub called: u32,
    pub deadline: u32,
    slot: u32,
}

/// The optional operations with one effect, by invocation. They are interchangeable once invoked, so the
/// search uses them in this order.
pub(super) struct Pool {
    /// The state that they require, unless they are writes.
    pub from: Option<State>,
    pub to: State,
    pub members: Vec<u32>,
}

/// An operation that changes the state, and the level at which it does.
#[derive(Debug, Clone, Copy)]
pub(super) struct Change {
    pub operation: u32,
    pub level: u32,
}

pub(super) struct Timeline {
    /// One for each entry of the trace.
    pub operations: Vec<Operation>,
    pub states: u32,
    pub pools: Vec<Pool>,
    /// The pools of writes, and for each state the pools of swaps from it.
    pub write_pools: Vec<u32>,
    pub swap_pools: Vec<Vec<u32>>,
    /// The target of each level, and the end of its range in `calls`.
    levels: Vec<(u32, u32)>,
    calls: Vec<u32>,
    slots: u32,
}

impl Timeline {
    /// Returns `None` unless the trace is that of a register.
    pub fn of(trace: &Trace<KeyModel>) -> Option<Self> {
        u32::try_from(trace.len()).ok().filter(|&count| count < 1 << 30)?;
        let mut names = Names::default();
        let unplaced = |effect| Operation { effect, called: 0, deadline: NEVER, slot: 0 };
        let operations: Vec<Operation> =
            trace.iter().map(|entry| names.effect(entry).map(unplaced)).collect::<Option<_>>()?;
        let states = index(names.0.len()) + FIRST_VALUE;
        let mut timeline = Timeline {
            operations,
            states,
            pools: Vec::new(),
            write_pools: Vec::new(),
            swap_pools: vec![Vec::new(); states as usize],
            levels: Vec::new(),
            calls: Vec::new(),
            slots: 0,
        };
        timeline.place(trace);
        Some(timeline)
    }

    /// Whether the pending operations fit the slots, and a configuration is small enough to copy.
    pub fn is_searchable(&self) -> bool {
        self.slots <= Slots::BITS && self.pools.len() <= POOLS_MAX
    }

    pub fn levels(&self) -> u32 {
        index(self.levels.len())
    }

    pub fn target(&self, level: u32) -> u32 {
        self.levels[level as usize].0
    }

    pub fn operation(&self, operation: u32) -> &Operation {
        &self.operations[operation as usize]
    }

    /// Returns the operations that are invoked between the previous level and this one.
    pub fn calls(&self, level: u32) -> &[u32] {
        let Some(&(_, end)) = self.levels.get(level as usize) else { return &[] };
        let begin = level.checked_sub(1).map_or(0, |before| self.levels[before as usize].1);
        &self.calls[begin as usize..end as usize]
    }

    pub fn bytes(&self) -> usize {
        self.operations.len() * (size_of::<Operation>() + 16) + size_of_val(&*self.swap_pools)
    }

    /// Completes the changes of a linearization with the operations that only observe, each as early as
    /// possible.
    pub fn linearization(&self, changes: &[Change]) -> Vec<usize> {
        let mut order = Vec::with_capacity(self.operations.len());
        let (mut state, mut waiting) = (ABSENT, Vec::new());
        let mut changes = changes.iter().peekable();
        for level in 0..self.levels() {
            let observes = |&&at: &&u32| {
                let operation = self.operation(at);
                operation.deadline != NEVER && operation.effect.result().is_none()
            };
            waiting.extend(self.calls(level).iter().filter(observes));
            loop {
                let fits = |at: &mut u32| self.operation(*at).effect.accepts(state);
                order.extend(waiting.extract_if(.., fits).map(|at| at as usize));
                let Some(change) = changes.next_if(|change| change.level == level) else { break };
                order.push(change.operation as usize);
                state = self.operation(change.operation).effect.result().expect("a change has a result");
            }
        }
        order
    }

    /// Assigns levels, slots and pools. At equal times calls come first, so those operations overlap.
    fn place(&mut self, trace: &Trace<KeyModel>) {
        let mut events: Vec<(u64, bool, u32)> = Vec::with_capacity(trace.len() * 2);
        for (at, entry) in (0..).zip(trace) {
            events.push((entry.called, false, at));
            events.extend(entry.returned.as_ref().map(|(time, _)| (entry.called.max(*time), true, at)));
        }
        events.sort_unstable();
        let (mut free, mut pool_of) = (Vec::new(), FxHashMap::default());
        for (_, is_return, at) in events {
            let level = self.levels();
            let operation = &mut self.operations[at as usize];
            if is_return {
                operation.deadline = level;
                free.push(operation.slot);
                self.levels.push((at, index(self.calls.len())));
                continue;
            }
            operation.called = level;
            self.calls.push(at);
            if trace[at as usize].returned.is_some() {
                operation.slot = free.pop().unwrap_or(self.slots);
                self.slots = self.slots.max(operation.slot + 1);
            } else if let Some(to) = operation.effect.result() {
                let from = operation.effect.required();
                let pool = *pool_of.entry(operation.effect).or_insert_with(|| {
                    let pools =
                        from.map_or(&mut self.write_pools, |from| &mut self.swap_pools[from as usize]);
                    pools.push(index(self.pools.len()));
                    self.pools.push(Pool { from, to, members: Vec::new() });
                    self.pools.len() - 1
                });
                self.pools[pool].members.push(at);
            }
        }
    }
}

impl Effect {
    /// Returns the only state in which the operation can take effect, if there is just one.
    pub fn required(self) -> Option<State> {
        match self {
            Effect::Observe(state) | Effect::Swap(state, _) => Some(state),
            Effect::Deny(_) | Effect::Write(_) => None,
        }
    }

    /// Returns the state that the operation sets, if it sets one.
    pub fn result(self) -> Option<State> {
        match self {
            Effect::Write(state) | Effect::Swap(_, state) => Some(state),
            Effect::Observe(_) | Effect::Deny(_) => None,
        }
    }

    /// Whether the operation can take effect in `state`.
    pub fn accepts(self, state: State) -> bool {
        self != Effect::Deny(state) && self.required().is_none_or(|required| required == state)
    }
}

impl Operation {
    pub fn bit(&self) -> Slots {
        1 << self.slot
    }
}

/// The operations that are pending at a level and will return.
pub(super) struct Pending<'a> {
    pub timeline: &'a Timeline,
    pub level: u32,
    /// The writes and swaps, by deadline.
    pub changes: Vec<(u32, Operation)>,
    /// The other operations.
    observers: Vec<(u32, Operation)>,
    pub swaps: Slots,
    /// For each state, the operations that observe it and those that deny it.
    by_state: Vec<[Slots; 2]>,
    denials: Slots,
}

impl<'a> Pending<'a> {
    pub fn first(timeline: &'a Timeline) -> Self {
        Pending::at(timeline, 0, timeline.calls(0))
    }

    /// Restores a level from its [`Pending::operations`].
    pub fn at(timeline: &'a Timeline, level: u32, operations: &[u32]) -> Self {
        let (changes, observers) = (Vec::new(), Vec::new());
        let by_state = vec![[0; 2]; timeline.states as usize];
        let mut pending = Pending { timeline, level, changes, observers, swaps: 0, by_state, denials: 0 };
        operations.iter().for_each(|&operation| pending.add(operation));
        pending
    }

    pub fn operations(&self) -> Vec<u32> {
        self.changes.iter().chain(&self.observers).map(|&(at, _)| at).collect()
    }

    /// Moves to the next level.
    pub fn advance(&mut self) {
        let target = self.timeline.target(self.level);
        let operation = self.timeline.operation(target);
        self.toggle(operation);
        match operation.effect.result() {
            Some(_) => drop(self.changes.remove(0)),
            None => self.observers.retain(|&(at, _)| at != target),
        }
        self.level += 1;
        self.timeline.calls(self.level).iter().for_each(|&operation| self.add(operation));
    }

    /// Returns the operations that change nothing and can take effect in `state`.
    pub fn satisfied_by(&self, state: State) -> Slots {
        let [observing, denying] = self.by_state[state as usize];
        observing | (self.denials & !denying)
    }

    /// Returns the operations that change nothing and were invoked before the level `end`.
    pub fn observers_before(&self, end: u32) -> Slots {
        let early = self.observers.iter().filter(|(_, operation)| operation.called < end);
        early.fold(0, |slots, (_, operation)| slots | operation.bit())
    }

    fn add(&mut self, at: u32) {
        let operation = self.timeline.operation(at);
        if operation.deadline == NEVER {
            return;
        }
        self.toggle(operation);
        if operation.effect.result().is_some() {
            let index = self.changes.partition_point(|(_, other)| other.deadline < operation.deadline);
            self.changes.insert(index, (at, *operation));
        } else {
            self.observers.push((at, *operation));
        }
    }

    fn toggle(&mut self, operation: &Operation) {
        match operation.effect {
            Effect::Observe(state) => self.by_state[state as usize][0] ^= operation.bit(),
            Effect::Deny(state) => {
                self.by_state[state as usize][1] ^= operation.bit();
                self.denials ^= operation.bit();
            }
            Effect::Swap(..) => self.swaps ^= operation.bit(),
            Effect::Write(_) => {}
        }
    }
}

pub(super) fn index(position: usize) -> u32 {
    u32::try_from(position).expect("the limits keep indices below 2^32")
}

/// The state that a self-contradictory result observes. Nothing writes it.
const IMPOSSIBLE: State = 1;

const FIRST_VALUE: State = 2;

/// Enough for every write and swap among 32 values.
const POOLS_MAX: usize = 1_100;

/// Numbers the values.
#[derive(Default)]
struct Names<'a>(FxHashMap<&'a str, State>);

impl<'a> Names<'a> {
    fn state(&mut self, value: Option<&'a Value>) -> State {
        let next = index(self.0.len()) + FIRST_VALUE;
        value.map_or(ABSENT, |value| *self.0.entry(value).or_insert(next))
    }

    fn effect(&mut self, entry: &'a Entry<Call, Answer>) -> Option<Effect> {
        Some(match (&entry.op, entry.returned.as_ref().map(|(_, answer)| answer)) {
            (Call::Read, None) => Effect::Deny(IMPOSSIBLE),
            (Call::Read, Some(Answer::Value(value))) => Effect::Observe(self.state(value.as_ref())),
            (Call::Write(value), None | Some(Answer::Done)) => Effect::Write(self.state(Some(value))),
            (Call::Delete, None | Some(Answer::Done)) => Effect::Write(ABSENT),
            (Call::Cas { expected, new }, answer) => {
                let from = self.state(expected.as_ref());
                let found = |state| Effect::Observe(if state == from { IMPOSSIBLE } else { state });
                match answer {
                    None | Some(Answer::CasDone) if expected.as_ref() == Some(new) => Effect::Observe(from),
                    None | Some(Answer::CasDone) => Effect::Swap(from, self.state(Some(new))),
                    Some(Answer::CasFailed(None)) => Effect::Deny(from),
                    Some(Answer::CasFailed(value)) => found(self.state(value.as_ref())),
                    Some(Answer::CasFailedAbsent) => found(ABSENT),
                    Some(Answer::Value(_) | Answer::Done | Answer::Txn(_)) => return None,
                }
            }
            (Call::Read | Call::Write(_) | Call::Delete | Call::Append(_) | Call::Txn(_), _) => return None,
        })
    }
}
