//! A bank: transfers between accounts preserve the total balance.

use stateright::semantics::SequentialSpec;

use crate::linear::{Model, step_of_spec};

/// The balance of each account.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Bank(pub Vec<u64>);

/// An operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum BankOp {
    /// Moves money. Returns [`BankRet::Done`], or [`BankRet::Refused`] if the balance is too low or an
    /// account is missing.
    Transfer {
        /// The source account.
        from: usize,
        /// The destination account.
        to: usize,
        /// The amount to move.
        amount: u64,
    },
    /// Returns [`BankRet::Balances`].
    Read,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum BankRet {
    /// The operation succeeded.
    Done,
    /// The operation was refused.
    Refused,
    /// The balance of each account.
    Balances(Vec<u64>),
}

impl SequentialSpec for Bank {
    type Op = BankOp;
    type Ret = BankRet;

    fn invoke(&mut self, op: &BankOp) -> BankRet {
        match *op {
            BankOp::Read => BankRet::Balances(self.0.clone()),
            BankOp::Transfer { from, to, amount } => {
                let rest = self.0.get(from).and_then(|balance| balance.checked_sub(amount));
                match rest {
                    Some(rest) if to < self.0.len() => {
                        self.0[from] = rest;
                        self.0[to] += amount;
                        BankRet::Done
                    }
                    Some(_) | None => BankRet::Refused,
                }
            }
        }
    }
}

impl Model for Bank {
    type Op = BankOp;
    type Ret = BankRet;

    fn step(&self, op: &BankOp, ret: Option<&BankRet>) -> Option<Self> {
        step_of_spec(self, op, ret)
    }

    fn is_pure(op: &BankOp, ret: Option<&BankRet>) -> bool {
        match op {
            BankOp::Read => true,
            BankOp::Transfer { from, to, amount } => {
                *amount == 0 || from == to || ret == Some(&BankRet::Refused)
            }
        }
    }

    fn heap_bytes(&self) -> usize {
        self.0.len() * size_of::<u64>()
    }
}
