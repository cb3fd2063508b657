//! Elle's list-append workload: short transactions that read lists and append unique integers to them.
//!
//! A key of the pool is a tag with a few lists, because a transaction cannot span shards. A list is stored as
//! text, with a space after each element.

use std::sync::atomic::{AtomicU64, Ordering};

use ordeal_history::models::{Txn, TxnOp};
use ordeal_history::{Call, Value};
use rand::RngExt;

use super::key_workload::{Draw, KeyWorkload, Lifetime};

const LISTS_PER_TAG: u32 = 5;
const OPS_PER_TXN_MAX: u32 = 4;
/// One tag in this many lives long. The others end after about as many transactions as it takes to create their lists.
const LONG_LIVED_ONE_IN: u64 = 32;
const SHORT_LIVED_TXNS: u32 = 12;

/// Shared by all workers, so that an element identifies its transaction.
static NEXT_ELEMENT: AtomicU64 = AtomicU64::new(1);

pub(super) struct ListAppend;

impl KeyWorkload for ListAppend {
    fn next(&self, draw: &mut Draw<'_>) -> Call {
        let count = draw.rng.random_range(1..=OPS_PER_TXN_MAX);
        transaction((0..count).map(|_| {
            let key = list(draw.rng.random_range(0..LISTS_PER_TAG));
            if draw.rng.random_bool(0.5) {
                return TxnOp::Get(key);
            }
            TxnOp::Append(key, format!("{} ", NEXT_ELEMENT.fetch_add(1, Ordering::Relaxed)).into())
        }))
    }

    fn read(&self) -> Call {
        transaction((0..LISTS_PER_TAG).map(|number| TxnOp::Get(list(number))))
    }

    fn key_name(&self, number: u64) -> String {
        format!("{{l{number}}}")
    }

    /// Unknown outcomes cost the graph checker nothing. The limit keeps lists, and so the history, short.
    fn lifetime(&self) -> Lifetime {
        Lifetime { operations: 512, unknown: u32::MAX }
    }

    /// A database detects conflicts over an absent row with other code than over an existing one, so about two fifths
    /// of the transactions go to lists that are being created.
    fn early_end(&self, number: u64) -> Option<u32> {
        (!number.is_multiple_of(LONG_LIVED_ONE_IN)).then_some(SHORT_LIVED_TXNS)
    }
}

fn list(number: u32) -> Value {
    format!("k{number}").into()
}

fn transaction(ops: impl Iterator<Item = TxnOp<Value, Value>>) -> Call {
    Call::Txn(Box::new(Txn { compares: Vec::new(), then: ops.collect(), or_else: Vec::new() }))
}
