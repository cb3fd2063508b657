//! Converts the history's transactions to client requests, and their replies to the checker's answers.

use ordeal_client::TxnAnswer;
use ordeal_client::wire::txn::{Compare, Operand, Relation, Txn, TxnOp, TxnResult};
use ordeal_history::models::{Compare as Compared, OpResult, Test, TxnOp as HistoryOp, TxnRet};
use ordeal_history::{Answer, KeyTxn, Value, Version};

use super::{text, version};

/// Builds a transaction on the keys that share a tag.
pub(crate) fn to_request(tag: &[u8], txn: &KeyTxn) -> Txn {
    let ops = |ops: &[HistoryOp<Value, Value>]| ops.iter().map(|op| operation(tag, op)).collect();
    Txn {
        compares: txn.compares.iter().map(|compare| compared(tag, compare)).collect(),
        then: ops(&txn.then),
        otherwise: ops(&txn.or_else),
    }
}

fn compared(tag: &[u8], compare: &Compared<Value, Value>) -> Compare {
    let bytes = |value: &Option<Value>| value.as_ref().map(|value| value.as_bytes().to_vec());
    let (relation, with) = match &compare.test {
        Test::Is(wanted) => (Relation::Equal, Operand::Value(bytes(wanted))),
        Test::IsNot(unwanted) => (Relation::NotEqual, Operand::Value(bytes(unwanted))),
        Test::HasVersion(Version { epoch, index }) => {
            let wanted = ordeal_client::wire::Version { epoch: *epoch, index: *index };
            (Relation::Equal, Operand::Version(Some(wanted)))
        }
    };
    Compare { key: key(tag, &compare.key), relation, with }
}

fn operation(tag: &[u8], op: &HistoryOp<Value, Value>) -> TxnOp {
    let key = key(tag, op.key());
    match op {
        HistoryOp::Get(_) => TxnOp::Get { key },
        HistoryOp::Put(_, value) => TxnOp::Put { key, value: value.as_bytes().to_vec() },
        HistoryOp::Append(_, tail) => TxnOp::Append { key, tail: tail.as_bytes().to_vec() },
        HistoryOp::Delete(_) => TxnOp::Delete { key },
    }
}

fn key(tag: &[u8], name: &str) -> Vec<u8> {
    [tag, name.as_bytes()].concat()
}

/// Converts a reply. A read whose result is missing or of the wrong type is recorded as an absent key, which
/// the checker will detect.
pub(crate) fn to_answer(txn: &KeyTxn, answer: &TxnAnswer) -> Answer {
    let created = Some(version(answer.created));
    let results = answer.results.iter().map(Some).chain(std::iter::repeat(None));
    let op_results =
        txn.branch(answer.succeeded).iter().zip(results).map(|(op, result)| match (op, result) {
            (HistoryOp::Get(_), Some(TxnResult::Value(Some((value, seen))))) => {
                OpResult::Value(Some((text(value), Some(version(*seen)))))
            }
            (HistoryOp::Get(_), Some(TxnResult::Value(None) | TxnResult::Written { .. }) | None) => {
                OpResult::Value(None)
            }
            (HistoryOp::Put(..) | HistoryOp::Append(..), _) => OpResult::Created(created),
            (HistoryOp::Delete(_), _) => OpResult::Created(None),
        });
    Answer::Txn(Box::new(TxnRet { succeeded: answer.succeeded, results: op_results.collect() }))
}

#[cfg(test)]
mod tests {
    use ordeal_client::wire::{NodeId, Version as WireVersion};
    use ordeal_history::Call;

    use super::*;

    #[test]
    fn a_transfer_uses_the_accounts_of_its_bank_and_its_reply_converts() {
        let (account, other) = (Value::from("a0"), Value::from("a1"));
        let open = KeyTxn {
            compares: vec![Compared { key: account.clone(), test: Test::Is(None) }],
            then: vec![HistoryOp::Put(account.clone(), Value::from("20")), HistoryOp::Get(other.clone())],
            or_else: vec![HistoryOp::Get(account), HistoryOp::Get(other)],
        };
        let sent = to_request(b"{b3}", &open);
        assert!(sent.keys().all(|key| key.starts_with(b"{b3}a")), "{sent:?}");
        assert!(sent.shard(64).is_ok() && sent.to_bytes().is_ok());
        let created = WireVersion { epoch: 1, index: 7 };
        let results = vec![TxnResult::Value(Some((b"20".to_vec(), created)))];
        for (succeeded, results) in [(true, vec![]), (false, results)] {
            let answer = TxnAnswer { succeeded, created, results, node: NodeId(1) };
            assert!(to_answer(&open, &answer).fits(&Call::Txn(Box::new(open.clone()))), "{answer:?}");
        }
    }
}
