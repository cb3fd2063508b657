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

impl Versioned {
    pub(crate) fn new(initial: Option<Value>, counts_writes: bool) -> Self {
        Versioned {
            is_exact: counts_writes && initial.is_none(),
            register: Register(initial),
            version: 0,
            counts_writes,
        }
    }
}

impl Model for Versioned {
    type Op = RegisterOp<Option<Value>>;
    type Ret = (RegisterRet<Option<Value>>, Option<i64>);

    fn step(&self, op: &Self::Op, ret: Option<&Self::Ret>) -> Option<Self> {
        // Only a write that succeeds is worth a step when the outcome is unknown.
        let (result, version) = ret.unwrap_or(&(RegisterRet::Done, None));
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
        *op == RegisterOp::Read && ret.is_none_or(|(_, version)| version.is_none())
    }
}
