//! A register whose replies carry a version that increases with every write, as in Jepsen's etcd test.

use super::{Register, RegisterOp, RegisterRet};
use crate::linear::Model;
use crate::operation::Value;

type Plain = Register<Option<Value>>;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Versioned {
    register: Plain,
    /// The current version if `is_exact`, and a lower bound otherwise.
    version: i64,
    is_exact: bool,
    /// Whether the version is the number of writes, so that it has no gaps.
    counts_writes: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum VersionedOp {
    Plain(RegisterOp<Option<Value>>),
    /// Writes only if the version is `expected`, which is 0 for an absent key. The new version is `next`, if that is known.
    PutIf {
        value: Option<Value>,
        expected: i64,
        next: Option<i64>,
    },
}

impl Versioned {
    pub(crate) fn new(initial: Option<Value>, counts_writes: bool) -> Self {
        Versioned {
            is_exact: counts_writes && initial.is_none(),
            register: Register(initial),
            version: 0,
            counts_writes,
        }
    }

    fn put_if(
        &self,
        value: Option<&Value>,
        expected: i64,
        next: Option<i64>,
        is_refused: bool,
    ) -> Option<Self> {
        let is_absent = self.register.0.is_none();
        let is_fresh = is_absent && self.version == 0;
        // A deleted key may have kept its version, or have version 0 again.
        let may_match =
            if self.is_exact || is_fresh { self.version == expected } else { self.version <= expected };
        if is_refused {
            let must_match = may_match && (self.is_exact || is_fresh);
            return if must_match { None } else { Some(self.clone()) };
        } else if !may_match && !(is_absent && expected == 0) {
            return None;
        }
        let version = next.unwrap_or(expected.saturating_add(1));
        Some(Versioned { register: Register(value.cloned()), version, is_exact: next.is_some(), ..*self })
    }
}

impl Model for Versioned {
    type Op = VersionedOp;
    type Ret = (RegisterRet<Option<Value>>, Option<i64>);

    fn step(&self, op: &Self::Op, ret: Option<&Self::Ret>) -> Option<Self> {
        // Only a write that succeeds is worth a step when the outcome is unknown.
        let (result, version) = ret.unwrap_or(&(RegisterRet::Done, None));
        let op = match op {
            VersionedOp::Plain(op) => op,
            VersionedOp::PutIf { value, expected, next } => {
                return self.put_if(value.as_ref(), *expected, *next, *result == RegisterRet::Refused);
            }
        };
        let mut next = Versioned { register: self.register.step(op, Some(result))?, ..*self };
        if *op != RegisterOp::Read {
            // Some stores give the first write version 0.
            next.version =
                next.version.saturating_add((self.counts_writes || self.register.0.is_some()).into());
            next.is_exact &= self.counts_writes;
        }
        match *version {
            None => Some(next),
            Some(version) if version < next.version || (next.is_exact && version > next.version) => None,
            Some(version) => Some(Versioned { version, is_exact: true, ..next }),
        }
    }

    fn is_pure(op: &Self::Op, ret: Option<&Self::Ret>) -> bool {
        match op {
            VersionedOp::Plain(op) => {
                *op == RegisterOp::Read && ret.is_none_or(|(_, version)| version.is_none())
            }
            VersionedOp::PutIf { .. } => ret.is_some_and(|(result, _)| *result == RegisterRet::Refused),
        }
    }
}
