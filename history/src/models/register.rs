//! A register: read, write, compare-and-set.

use std::fmt::Debug;
use std::hash::Hash;

use stateright::semantics::SequentialSpec;

use crate::linear::{Model, Trace, step_of_spec};

/// Holds one value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Register<V>(pub V);

/// An operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RegisterOp<V> {
    /// Reads the value. Returns [`RegisterRet::Value`].
    Read,
    /// Sets the value. Returns [`RegisterRet::Done`].
    Write(V),
    /// Replaces the first value by the second. Returns [`RegisterRet::Done`] or [`RegisterRet::Refused`].
    Cas(V, V),
}

/// The result of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RegisterRet<V> {
    /// The current value.
    Value(V),
    /// The operation succeeded.
    Done,
    /// The current value was not the expected one.
    Refused,
}

impl<V: Clone + PartialEq + Debug> SequentialSpec for Register<V> {
    type Op = RegisterOp<V>;
    type Ret = RegisterRet<V>;

    fn invoke(&mut self, op: &RegisterOp<V>) -> RegisterRet<V> {
        match op {
            RegisterOp::Read => RegisterRet::Value(self.0.clone()),
            RegisterOp::Cas(expected, _) if *expected != self.0 => RegisterRet::Refused,
            RegisterOp::Write(new) | RegisterOp::Cas(_, new) => {
                self.0 = new.clone();
                RegisterRet::Done
            }
        }
    }
}

impl<V: Clone + Eq + Hash + Debug + Send + Sync> Model for Register<V> {
    type Op = RegisterOp<V>;
    type Ret = RegisterRet<V>;

    fn step(&self, op: &RegisterOp<V>, ret: Option<&RegisterRet<V>>) -> Option<Self> {
        step_of_spec(self, op, ret)
    }

    fn is_pure(op: &RegisterOp<V>, ret: Option<&RegisterRet<V>>) -> bool {
        match op {
            RegisterOp::Read => true,
            RegisterOp::Write(_) => false,
            RegisterOp::Cas(expected, new) => expected == new || ret == Some(&RegisterRet::Refused),
        }
    }

    fn is_blind(op: &RegisterOp<V>) -> bool {
        matches!(op, RegisterOp::Write(_))
    }

    /// If no result shows the written value, the next operation in a linearization cannot depend on it.
    fn is_out_of_sight(op: &RegisterOp<V>, others: &Trace<Self>) -> bool {
        let (RegisterOp::Write(new) | RegisterOp::Cas(_, new)) = op else { return true };
        !others.iter().any(|other| match (&other.op, &other.returned) {
            (RegisterOp::Read, Some((_, RegisterRet::Value(seen)))) => seen == new,
            (RegisterOp::Cas(..), Some((_, RegisterRet::Refused))) => true,
            (RegisterOp::Cas(expected, _), _) => expected == new,
            (RegisterOp::Read | RegisterOp::Write(_), _) => false,
        })
    }
}
