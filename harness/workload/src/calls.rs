//! The single-key workloads. Written values are unique, so a wrong read cannot be right by accident.

use std::collections::VecDeque;

use ordeal_history::{Answer, Call, ClientId, Value};
use ordeal_plan::KeyKind;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::key_workload::{Draw, KeyState, KeyWorkload, Lifetime};

/// Draws one operation of a workload. `client` and `number` make a written value unique.
pub fn draw(kind: KeyKind, rng: &mut Pcg64Mcg, key_state: &KeyState, client: ClientId, number: u64) -> Call {
    super::keys::in_slot(kind, 0).next(&mut Draw { rng, known: key_state, client, number })
}

pub(super) struct Register;

impl KeyWorkload for Register {
    fn next(&self, draw: &mut Draw<'_>) -> Call {
        if draw.percent() < 50 { Call::Read } else { Call::Write(draw.value("")) }
    }

    /// Unique writes are checked without a search, so the limit only bounds the size of one key's history.
    fn lifetime(&self) -> Lifetime {
        Lifetime { operations: 100_000, unknown: u32::MAX }
    }
}

pub(super) struct Append;

impl KeyWorkload for Append {
    fn next(&self, draw: &mut Draw<'_>) -> Call {
        // The checker splits a value at commas to name the appends in it.
        if draw.percent() < 40 { Call::Read } else { Call::Append(draw.value(",")) }
    }

    /// Every read records all earlier appends, so the history grows quadratically.
    fn lifetime(&self) -> Lifetime {
        Lifetime { operations: 300, unknown: u32::MAX }
    }
}

pub(super) struct Cas;

impl KeyWorkload for Cas {
    fn next(&self, draw: &mut Draw<'_>) -> Call {
        match draw.percent() {
            ..30 => Call::Read,
            30..45 => Call::Write(draw.value("")),
            _ => Call::Cas { expected: expected(draw.rng, &draw.known.seen), new: draw.value("") },
        }
    }

    fn observe(&self, key_state: &mut KeyState, call: &Call, answer: &Answer) {
        if let (Call::Write(value), Answer::Done)
        | (Call::Cas { new: value, .. }, Answer::CasDone)
        | (_, Answer::Value(Some(value)) | Answer::CasFailed(Some(value))) = (call, answer)
        {
            key_state.remember(value.clone());
        }
    }
}

impl Draw<'_> {
    fn percent(&mut self) -> u32 {
        self.rng.random_range(0..100)
    }

    fn value(&self, suffix: &str) -> Value {
        Value::from(format!("{}-{}{suffix}", self.client, self.number))
    }
}

/// Usually expects the newest value, so that some operations succeed. Sometimes expects an older value or an
/// absent key, which must fail.
fn expected(rng: &mut Pcg64Mcg, seen: &VecDeque<Value>) -> Option<Value> {
    match rng.random_range(0..10u32) {
        0 => None,
        1 if !seen.is_empty() => {
            let at = rng.random_range(0..u32::try_from(seen.len()).expect("bounded by SEEN_MAX"));
            seen.get(at as usize).cloned()
        }
        _ => seen.back().cloned(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ordeal_base::rng::{Stream, generator};
    use ordeal_history::{
        AnomalyKind, Answer, Budget, Claim, History, OpId, Operation, Outcome, Verdict, check,
    };

    use super::*;

    fn calls(kind: KeyKind) -> Vec<Call> {
        let mut rng = generator(1, Stream::Lane(0));
        let seen = ["old", "new"].map(Value::from).into();
        let key_state = KeyState { seen, accounts: None };
        (0..1_000).map(|number| draw(kind, &mut rng, &key_state, ClientId(3), number)).collect()
    }

    #[test]
    fn each_workload_generates_its_operations_with_unique_values() {
        for (kind, is_its_own) in [
            (KeyKind::Register, (|call| matches!(call, Call::Write(_))) as fn(&Call) -> bool),
            (KeyKind::Append, |call| matches!(call, Call::Append(_))),
            (KeyKind::Cas, |call| matches!(call, Call::Cas { .. })),
        ] {
            let calls = calls(kind);
            let reads = calls.iter().filter(|call| **call == Call::Read).count();
            assert!((200..600).contains(&reads), "{kind}: {reads} reads");
            assert!(calls.iter().filter(|call| is_its_own(call)).count() > 350, "{kind}");
            let written: Vec<&Value> = calls
                .iter()
                .filter_map(|call| match call {
                    Call::Write(value) | Call::Append(value) | Call::Cas { new: value, .. } => Some(value),
                    Call::Read | Call::Delete | Call::Txn(_) => None,
                })
                .collect();
            assert_eq!(written.iter().collect::<BTreeSet<_>>().len(), written.len(), "{kind}");
        }
    }

    #[test]
    fn the_checker_recognizes_appended_values() {
        let words: Vec<Call> =
            calls(KeyKind::Append).into_iter().filter(|call| *call != Call::Read).take(2).collect();
        let [Call::Append(first), Call::Append(second)] = &words[..] else { panic!("{words:?}") };
        let both = Value::from(format!("{first}{second}"));
        let calls_made = [
            (words[0].clone(), Answer::Done),
            (words[1].clone(), Answer::Done),
            (Call::Read, Answer::Value(Some(first.clone()))),
            (Call::Read, Answer::Value(Some(both))),
        ];
        let operations = (0u64..).zip(calls_made).map(|(at, (call, answer))| Operation {
            id: OpId(at),
            client: ClientId(3),
            key: "k".into(),
            call,
            invoked_ns: at * 10,
            returned: Some((at * 10 + 5, Outcome::Ok(answer, Claim::default()))),
            node: None,
        });
        let history = History::new(operations.collect());
        let report = check(&history, &Budget::default(), &|_| {});
        assert_eq!(report.verdict, Verdict::Invalid);
        assert_eq!(report.anomalies[0].kind, AnomalyKind::StaleRead, "{:?}", report.anomalies);
    }

    #[test]
    fn a_cas_mostly_expects_what_was_seen_last() {
        let new = Some(Value::from("new"));
        let expects_new = |call: &&Call| matches!(call, Call::Cas { expected, .. } if *expected == new);
        let calls = calls(KeyKind::Cas);
        let all = calls.iter().filter(|call| matches!(call, Call::Cas { .. })).count();
        let with_new_value = calls.iter().filter(expects_new).count();
        assert!(with_new_value * 10 > all * 7, "{with_new_value} of {all}");
        assert!(with_new_value < all, "some must fail");
    }
}
