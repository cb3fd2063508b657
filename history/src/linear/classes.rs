//! Numbers the *classes* of operations: those with equal calls and equal results.

use rustc_hash::FxHashMap;

use super::{Model, Trace};

/// Operations with the same call and the same result.
pub(super) struct Class<M: Model> {
    pub(super) op: M::Op,
    /// `None` if the operation never completed.
    pub(super) ret: Option<M::Ret>,
    pub(super) is_pure: bool,
    pub(super) is_blind: bool,
    /// Whether the result is independent of the state. Every blind operation is quiet.
    pub(super) is_quiet: bool,
}

/// An operation that takes part in a search.
#[derive(Debug, Clone, Copy)]
pub(super) struct Member {
    pub(super) class: usize,
    pub(super) called: u64,
    pub(super) returned: Option<u64>,
}

/// The classes of a trace.
pub(super) struct Classes<'a, M: Model> {
    pub(super) all: Vec<Class<M>>,
    numbers: FxHashMap<(&'a M::Op, Option<&'a M::Ret>), usize>,
    initial: &'a M,
}

impl<'a, M: Model> Classes<'a, M> {
    /// Returns the classes of a trace, and each operation as a member of its class.
    pub(super) fn of(initial: &'a M, trace: &'a Trace<M>) -> (Self, Vec<Member>) {
        let mut classes = Classes { all: Vec::new(), numbers: FxHashMap::default(), initial };
        let member = |entry: &'a super::Entry<M::Op, M::Ret>| Member {
            class: classes.number(&entry.op, entry.returned.as_ref().map(|(_, ret)| ret)),
            called: entry.called,
            returned: entry.returned.as_ref().map(|(time, _)| *time),
        };
        let members = trace.iter().map(member).collect();
        (classes, members)
    }

    /// Returns the class of an operation with this result, creating it if necessary.
    pub(super) fn number(&mut self, op: &'a M::Op, ret: Option<&'a M::Ret>) -> usize {
        if let Some(&number) = self.numbers.get(&(op, ret)) {
            return number;
        }
        // If the result of a quiet operation is wrong in one state, it is wrong in all.
        // Other operations are not tried here, since the initial state may be one in which no order puts them.
        let is_quiet = (M::is_blind(op) || M::is_quiet(op)) && self.initial.step(op, ret).is_some();
        let is_blind = is_quiet && M::is_blind(op);
        let is_pure = M::is_pure(op, ret);
        self.all.push(Class { op: op.clone(), ret: ret.cloned(), is_pure, is_blind, is_quiet });
        self.numbers.insert((op, ret), self.all.len() - 1);
        self.all.len() - 1
    }
}
