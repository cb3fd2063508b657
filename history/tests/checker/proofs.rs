//! The proof of an anomaly blames the same operation as its sentence, even among many violations.

use ordeal_history::check::Proof;
use ordeal_history::{AnomalyKind, Answer, Budget, Call, Certificate, OpId, check};

use crate::checker::generator::{Config, MIXES, drop_replies, make_stale, mutate, valid};
use crate::checker::script::{check_script, history};

fn configs() -> impl Iterator<Item = (Config, u64)> {
    let config =
        |mix| Config { mix, clients: 3, operations: 30, crashed_of_ten: 0, pause_max: 50, think_time_min: 1 };
    MIXES.into_iter().flat_map(move |mix| (0..150).map(move |seed| (config(mix), seed)))
}

#[test]
fn a_proof_ends_at_the_culprit_and_a_stale_read_cites_its_write() {
    test_support::check_on_this_thread();
    let (mut anomalies, mut proofs, mut stale) = (0, 0, 0);
    for (config, seed) in configs() {
        let mut history = valid(&config, seed);
        drop_replies(&mut history, 1, seed);
        make_stale(&mut history);
        (0..3).for_each(|offset| mutate(&mut history, seed * 10 + offset));
        let report = check(&history, &Budget::default(), &|_| {});
        let Some(anomaly) = report.anomalies.first() else { continue };
        anomalies += 1;
        let operation = |&id: &OpId| history.operation(id).unwrap();
        let culprit = operation(&anomaly.operations[0]);
        if let (AnomalyKind::StaleRead, Some(Answer::Value(Some(seen)))) = (anomaly.kind, culprit.answer()) {
            let wrote_value = |id| match &operation(id).call {
                Call::Write(value) | Call::Append(value) | Call::Cas { new: value, .. } => {
                    seen.ends_with(&**value)
                }
                _ => false,
            };
            assert!(anomaly.operations.iter().any(wrote_value), "{anomaly:?}");
            stale += 1;
        }
        if let Some(proof) = Proof::of(&history, &anomaly.operations, &report.keys[0].certificate) {
            assert!(proof.core.contains(&culprit.id), "{anomaly:?} {proof:?}");
            if let Some(frontier) = proof.frontier {
                assert_eq!(frontier.blocked[0].operation, culprit.id);
                assert!(frontier.prefix.is_none_or(|(_, first)| first == culprit.id));
            }
            proofs += 1;
        }
    }
    println!("{anomalies} anomalies, {proofs} proofs, {stale} stale reads");
    assert!(stale > 50 && proofs * 100 > anomalies * 95);
}

#[test]
fn a_proof_describes_the_culprit_as_it_was_recorded() {
    let appends = "c1 0-1 append w,; c1 2-3 append x,; c1 4-5 append y,; c2 6-7 read";
    let cases = [
        (appends, "w,y,", r#"read a value without "x,", but the key contains "x,""#),
        (appends, "-", r#"read nothing, but the key contains "w,""#),
        (appends, "w,z,x,y,", r#"read a value with "z,", but the key does not contain "z,""#),
        (appends, "w,x,y,x,", r#"read a value with "x," twice, but the key contains "x," once"#),
        (
            appends,
            "w,y,x,",
            r#"read a value with "y," and then "x,", but the key contains "x," and then "y,""#,
        ),
        ("c1 0-1 read", "a", r#"read "a", but the key is absent"#),
        (
            "c1 0-1 cas - a; c2 2-3 cas -",
            "b",
            r#"succeeded, which requires an absent key, but the key holds "a""#,
        ),
        (
            "c1 0-1 write a; c2 2-3 cas a b found",
            "a",
            r#"failed, although the key holds "a", as it expected"#,
        ),
    ];
    for (start, end, expected) in cases {
        let script = format!("{start} {end}").replace(';', "\n");
        let report = check_script(&script);
        let proof =
            Proof::of(&history(&script), &report.anomalies[0].operations, &report.keys[0].certificate);
        assert_eq!(proof.and_then(|proof| proof.frontier).expect(&script).blocked[0].why, expected);
    }
}

#[test]
fn nothing_can_be_proved_about_a_linearizable_history() {
    for (config, seed) in configs() {
        let mut history = valid(&config, seed);
        drop_replies(&mut history, 2, seed);
        for window in history.operations.windows(5).step_by(3) {
            let named = [window[4].id, window[2].id, window[0].id];
            assert_eq!(Proof::of(&history, &named, &Certificate::None), None, "{config:?} {seed}");
        }
    }
}
