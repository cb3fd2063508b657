//! Executes a transaction's comparisons and chosen branch as one log entry.

use std::collections::BTreeMap;

use ordeal_client::wire::txn::{Compare, Operand, TXN_ANSWER_BYTES_MAX, Txn, TxnOp, TxnResult};
use ordeal_client::wire::{RefusalReason, Reply, VALUE_BYTES_MAX, Version};

use super::item::Item;
use super::store::Kv;

impl Kv {
    /// Executes one branch atomically, or nothing if a value or the reply would be too large.
    pub(super) fn transact(&mut self, version: Version, txn: &Txn) -> Reply {
        let succeeded = txn.compares.iter().all(|compare| self.holds(compare));
        let list = txn.branch(succeeded);
        if let Err(refusal) = self.lengths(list) {
            return Reply::Refused(refusal);
        }
        let results = list.iter().map(|op| self.apply_txn_op(version, op)).collect();
        Reply::Txn { succeeded, created: version, results }
    }

    fn holds(&self, compare: &Compare) -> bool {
        let current = self.item(&compare.key);
        match &compare.with {
            Operand::Value(operand) => compare.relation.holds(&current.map(Item::value), &operand.as_deref()),
            Operand::Version(operand) => compare.relation.holds(&current.map(Item::version), operand),
        }
    }

    /// Checks the sizes of the values that the branch writes and of its reply.
    fn lengths(&self, list: &[TxnOp]) -> Result<(), RefusalReason> {
        let mut written: BTreeMap<&[u8], usize> = BTreeMap::new();
        let mut answered = 0;
        for op in list {
            let key = op.key();
            let before = written
                .get(key)
                .copied()
                .or_else(|| self.item(key).map(|item| item.value().len()))
                .unwrap_or(0);
            match op {
                TxnOp::Get { .. } => answered += before,
                TxnOp::Put { value, .. } => _ = written.insert(key, value.len()),
                TxnOp::Append { tail, .. } => _ = written.insert(key, before + tail.len()),
                TxnOp::Delete { .. } => _ = written.insert(key, 0),
            }
        }
        check_length("value", written.values().copied().max().unwrap_or(0), VALUE_BYTES_MAX)?;
        check_length("answer", answered, TXN_ANSWER_BYTES_MAX)
    }

    fn apply_txn_op(&mut self, version: Version, op: &TxnOp) -> TxnResult {
        let replaced = match op {
            TxnOp::Get { key } => return TxnResult::Value(self.read(key)),
            TxnOp::Put { key, value } => self.set(Item::new(key, value, version)),
            TxnOp::Append { key, tail } => {
                let after = self.item(key).map(|item| item.with_tail(tail, version));
                self.set(after.unwrap_or_else(|| Item::new(key, tail, version)))
            }
            TxnOp::Delete { key } => self.unset(version, key),
        };
        TxnResult::Written { replaced }
    }
}

fn check_length(what: &str, bytes: usize, limit: usize) -> Result<(), RefusalReason> {
    if bytes <= limit {
        return Ok(());
    }
    Err(RefusalReason::TooLong { what: what.to_owned(), bytes: bytes as u64, limit: limit as u64 })
}
