//! Checks a bank. Each read shows its whole state, which decides most histories without the general search: a read
//! with a wrong total is a violation by itself, and [`beam`] finds the linearization of a valid history.

mod beam;
mod sums;

use crate::check::search::{Found, replayed, search};
use crate::linear::{Limits, Trace};
use crate::models::{Bank, BankRet};

/// The balance that stands for a negative one, which no bank can have.
const NEGATIVE: u64 = u64::MAX;

/// Decides a bank.
pub(in crate::check) fn check(
    bank: &Bank,
    trace: &Trace<Bank>,
    limits: &Limits<'_>,
    may_minimize: bool,
) -> Found {
    for (at, entry) in trace.iter().enumerate() {
        if let Some((_, BankRet::Balances(balances))) = &entry.returned
            && let Some(reason) = defect(bank, balances)
        {
            return Found::Invalid { reason: Some(reason), culprits: vec![at], open: Vec::new() };
        }
    }
    match beam::linearize(bank, trace, limits) {
        Some(order) => replayed(bank, trace, &order),
        None => search(bank, trace, limits, may_minimize),
    }
}

/// Says why no transfers can lead to these balances, if that is so.
fn defect(bank: &Bank, balances: &[u64]) -> Option<String> {
    let total = |balances: &[u64]| balances.iter().copied().map(u128::from).sum::<u128>();
    let found = total(balances);
    let expected = total(&bank.0);
    if let Some(account) = balances.iter().position(|balance| *balance == NEGATIVE) {
        Some(format!("negative balance: a read found the account {account} below zero"))
    } else if balances.len() != bank.0.len() {
        Some(format!("missing balance: a read found {} of the {} accounts", balances.len(), bank.0.len()))
    } else if found != expected {
        Some(format!("wrong total: a read found {found} in all, but the bank has {expected}"))
    } else {
        None
    }
}
