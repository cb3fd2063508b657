//! A compact notation for test histories of transactions on the tag `{b3}`, with one per line.
//!
//! ```text
//! c1 0-10 if a=- b=- then a:=5 b:=5 else a b → yes @1.3 @1.3    `-` is absent; one result per operation
//! c1 20-30 if a=5 a@1.3 then a:=4 b+=1 → no                     a version guard; an append
//! c2 20-30 then a b → yes 5@1.3 -                               reads, with optional versions
//! c1 40- then !a                                                a delete; never returned
//! ```

use std::sync::Arc;

use ordeal_history::models::{Compare, OpResult, Test, Txn, TxnOp};
use ordeal_history::{
    AnomalyKind, Answer, Budget, Call, Claim, ClientId, History, KeyTxn, KeyTxnRet, OpId, Operation, Outcome,
    Report, Value, Verdict, Version, check,
};

/// Parses a script into a history.
pub fn history(script: &str) -> History {
    let lines = script.lines().map(str::trim).filter(|line| !line.is_empty());
    let operations = (0..).zip(lines).map(|(id, line)| operation(OpId(id), line)).collect();
    History::new(operations)
}

fn operation(id: OpId, line: &str) -> Operation {
    let (request, reply) =
        line.split_once('→').map_or((line, None), |(request, reply)| (request, Some(reply)));
    let mut words = request.split_whitespace();
    let client = words.next().expect("a client")[1..].parse().expect("a number");
    let (invoked, returned) = words.next().expect("times").split_once('-').expect("two times");
    let ns = |ms: &str| ms.parse::<u64>().expect("milliseconds") * 1_000_000;
    let call = Call::Txn(Box::new(txn(words)));
    let returned = reply.map(|reply| {
        let answer = Answer::Txn(Box::new(ret(reply)));
        assert!(answer.fits(&call), "{line}");
        (ns(returned), Outcome::Ok(answer, Claim::default()))
    });
    let (key, node) = (Arc::from("{b3}"), Some(Arc::from("n2")));
    Operation { id, client: ClientId(client), key, call, invoked_ns: ns(invoked), returned, node }
}

fn txn<'a>(words: impl Iterator<Item = &'a str>) -> KeyTxn {
    let (mut txn, mut part) = (Txn { compares: vec![], then: vec![], or_else: vec![] }, "then");
    for word in words {
        match (word, part) {
            ("if" | "then" | "else", _) => part = word,
            (_, "if") => txn.compares.push(compare(word)),
            (_, "then") => txn.then.push(op(word)),
            (_, _) => txn.or_else.push(op(word)),
        }
    }
    txn
}

fn value(text: &str) -> Option<Value> {
    (text != "-").then(|| Value::from(text))
}

fn compare(word: &str) -> Compare<Value, Value> {
    let (key, test) = if let Some((key, version)) = word.split_once('@') {
        (key, Test::HasVersion(version.parse().expect("a version")))
    } else if let Some((key, unwanted)) = word.split_once("!=") {
        (key, Test::IsNot(value(unwanted)))
    } else {
        let (key, wanted) = word.split_once('=').expect("a compare");
        (key, Test::Is(value(wanted)))
    };
    Compare { key: key.into(), test }
}

fn op(word: &str) -> TxnOp<Value, Value> {
    if let Some((key, value)) = word.split_once(":=") {
        TxnOp::Put(key.into(), value.into())
    } else if let Some((key, tail)) = word.split_once("+=") {
        TxnOp::Append(key.into(), tail.into())
    } else if let Some(key) = word.strip_prefix('!') {
        TxnOp::Delete(key.into())
    } else {
        TxnOp::Get(word.into())
    }
}

fn ret(reply: &str) -> KeyTxnRet {
    let mut words = reply.split_whitespace();
    let succeeded = words.next().expect("yes or no") == "yes";
    let version = |text: &str| (text != "-").then(|| text.parse::<Version>().expect("a version"));
    let results = words.map(|word| match word.split_once('@') {
        Some(("", created)) => OpResult::Created(version(created)),
        Some((seen, version_of)) => OpResult::Value(Some((seen.into(), version(version_of)))),
        None => OpResult::Value(value(word).map(|value| (value, None))),
    });
    KeyTxnRet { succeeded, results: results.collect() }
}

/// Checks a script.
pub fn check_script(script: &str) -> Report {
    check(&history(script), &Budget::default(), &|_| {})
}

/// Asserts that a script is valid.
pub fn assert_valid(script: &str) {
    let report = check_script(script);
    assert_eq!((report.verdict, report.anomalies.len()), (Verdict::Valid, 0), "{script}\n{report:#?}");
}

/// Asserts the kind and description of a script's first anomaly, and returns the report.
pub fn assert_anomaly(script: &str, kind: AnomalyKind, sentence: &str) -> Report {
    let report = check_script(script);
    assert_eq!(report.verdict, Verdict::Invalid, "{script}\n{report:#?}");
    let first = report.anomalies.first().expect("an invalid history has a reason");
    assert_eq!((first.kind, first.sentence.as_str()), (kind, sentence), "{script}");
    report
}
