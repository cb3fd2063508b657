//! A mutex with increasing fencing tokens.

use stateright::semantics::SequentialSpec;

use crate::linear::{Model, step_of_spec};

/// The state of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Lock {
    /// The client that holds the lock.
    pub holder: Option<u32>,
    /// The lower bound of the next token.
    pub token: u64,
}

/// An operation of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LockOp {
    /// Takes the lock. Returns [`LockRet::Granted`], [`LockRet::Done`] without tokens, or
    /// [`LockRet::Refused`] if any client holds it.
    Acquire(u32),
    /// Frees the lock. Returns [`LockRet::Done`], or [`LockRet::Refused`] if the client does not hold it.
    Release(u32),
}

/// The result of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LockRet {
    /// The lock was acquired, with a token larger than all earlier ones.
    Granted(u64),
    /// The operation succeeded.
    Done,
    /// The operation was refused.
    Refused,
}

impl SequentialSpec for Lock {
    type Op = LockOp;
    type Ret = LockRet;

    fn invoke(&mut self, op: &LockOp) -> LockRet {
        match op {
            LockOp::Acquire(client) if self.holder.is_none() => {
                self.holder = Some(*client);
                let token = self.token;
                self.token = token.saturating_add(1);
                LockRet::Granted(token)
            }
            LockOp::Release(client) if self.holder == Some(*client) => {
                self.holder = None;
                LockRet::Done
            }
            LockOp::Acquire(_) | LockOp::Release(_) => LockRet::Refused,
        }
    }

    fn is_valid_step(&mut self, op: &LockOp, ret: &LockRet) -> bool {
        match (op, self.invoke(op), ret) {
            // Tokens may have gaps. If a result has no token, assuming the smallest permits every
            // continuation.
            (LockOp::Acquire(_), LockRet::Granted(smallest), LockRet::Granted(token)) => {
                self.token = token.saturating_add(1);
                *token >= smallest
            }
            (LockOp::Acquire(_), LockRet::Granted(_), LockRet::Done) => true,
            (_, actual, ret) => actual == *ret,
        }
    }
}

impl Model for Lock {
    type Op = LockOp;
    type Ret = LockRet;

    fn step(&self, op: &LockOp, ret: Option<&LockRet>) -> Option<Self> {
        step_of_spec(self, op, ret)
    }

    fn is_pure(_op: &LockOp, ret: Option<&LockRet>) -> bool {
        ret == Some(&LockRet::Refused)
    }
}
