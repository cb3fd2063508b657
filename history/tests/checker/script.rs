//! A compact notation for test histories, with one operation per line.
//!
//! ```text
//! c1 0-10 write a @1.5<1.4     invoked at 0 ms, returned at 10 ms, created version 1.5, replaced 1.4
//! c2 20-30 read a @1.5 n3      saw version 1.5, answered by n3; `read -` read nothing
//! c1 40-50 cas a b             succeeded; `cas a b found c`, `cas a b found -`, `cas a b failed`
//! c1 60-70 delete failed       definitely had no effect
//! c1 72-75 y: read a           on the key `y` instead of `k17`
//! c1 80- append w1,            never returned; `80-90 … unknown` returned an unknown outcome
//! ```

use std::sync::Arc;

use ordeal_history::{
    Anomaly, AnomalyKind, Answer, Budget, Call, Claim, ClientId, History, OpId, Operation, Outcome, Report,
    Value, Verdict, Version, check,
};

/// Parses a script into a history.
pub fn history(script: &str) -> History {
    let lines = script.lines().map(str::trim).filter(|line| !line.is_empty());
    let mut operations: Vec<Operation> = lines.map(operation).collect();
    operations.sort_by_key(|operation| operation.invoked_ns);
    (0..).zip(&mut operations).for_each(|(id, operation)| operation.id = OpId(id));
    History::new(operations)
}

fn operation(line: &str) -> Operation {
    let mut words: Vec<&str> = line.split_whitespace().collect();
    let client = words.remove(0)[1..].parse().expect("a client");
    let (invoked, returned) = words.remove(0).split_once('-').expect("two times");
    let ns = |ms: &str| ms.parse::<u64>().expect("milliseconds") * 1_000_000;
    let node = words.pop_if(|word| word.starts_with('n') && word.len() == 2).map(str::to_owned);
    let versions = words.pop_if(|word| word.starts_with('@'));
    let key = if words[0].ends_with(':') { words.remove(0).trim_end_matches(':') } else { "k17" };
    let (call, answer) = call_and_answer(&words);
    let outcome = match *words.last().expect("a call") {
        "failed" if words[0] != "cas" => Outcome::Failed("busy".to_owned()),
        "unknown" => Outcome::Unknown("timeout".to_owned()),
        _ => Outcome::Ok(answer, claim(versions, words[0] == "read" || words.contains(&"found"))),
    };
    Operation {
        id: OpId(0),
        client: ClientId(client),
        key: Arc::from(key),
        call,
        invoked_ns: ns(invoked),
        returned: (!returned.is_empty()).then(|| (ns(returned), outcome)),
        node: node.map(Into::into),
    }
}

fn call_and_answer(words: &[&str]) -> (Call, Answer) {
    let value = |text: &str| (text != "-").then(|| Value::from(text));
    match words {
        ["read", rest @ ..] => (Call::Read, Answer::Value(rest.first().and_then(|text| value(text)))),
        ["write", text, ..] => (Call::Write(Value::from(*text)), Answer::Done),
        ["append", text, ..] => (Call::Append(Value::from(*text)), Answer::Done),
        ["delete", ..] => (Call::Delete, Answer::Done),
        ["cas", expected, new, rest @ ..] => {
            let answer = match rest {
                ["found", "-"] => Answer::CasFailedAbsent,
                ["found", found] => Answer::CasFailed(value(found)),
                ["failed"] => Answer::CasFailed(None),
                _ => Answer::CasDone,
            };
            (Call::Cas { expected: value(expected), new: Value::from(*new) }, answer)
        }
        other => panic!("invalid call: {other:?}"),
    }
}

fn claim(versions: Option<&str>, is_read: bool) -> Claim {
    let version = |text: &str| text.parse::<Version>().expect("a version");
    let Some(text) = versions.map(|text| &text[1..]) else { return Claim::default() };
    let (first, second) = text.split_once('<').map_or((text, None), |(first, second)| (first, Some(second)));
    if is_read {
        Claim::seen(Some(version(first)))
    } else {
        Claim::created(Some(version(first)), second.map(version))
    }
}

/// Checks a script.
pub fn check_script(script: &str) -> Report {
    check(&history(script), &Budget::default(), &|_| {})
}

/// Asserts that a script is valid.
pub fn assert_valid(script: &str) {
    let report = check_script(script);
    assert_eq!(report.verdict, Verdict::Valid, "{script}\n{report:#?}");
    assert_eq!(report.anomalies, [], "{script}");
}

/// Asserts the kind and description of a script's first anomaly, and returns it.
pub fn assert_anomaly(script: &str, kind: AnomalyKind, sentence: &str) -> Anomaly {
    let report = check_script(script);
    assert_eq!(report.verdict, Verdict::Invalid, "{script}\n{report:#?}");
    let first = report.anomalies.into_iter().next().expect("an invalid history has a reason");
    assert_eq!((first.kind, first.sentence.as_str()), (kind, sentence), "{script}");
    first
}
