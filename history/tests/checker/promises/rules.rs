//! One script for each rule of a promise, and for each case that resembles a violation and is none.

use ordeal_history::check::{Analysis, Consistency, check_durability};

use super::check_promise;
use crate::checker::script::history;

/// The final reads of the scripts begin at 100 ms.
const FINAL_FROM_NS: Option<u64> = Some(100_000_000);

/// Returns the kind of the first violation, or else the verdict.
fn outcome(analysis: &Analysis) -> String {
    analysis.violations.first().map_or_else(|| analysis.verdict.to_string(), |first| first.kind.to_owned())
}

fn assert_outcomes(promise: Consistency, cases: &[(&str, &str)]) {
    for (expected, script) in cases {
        let analysis = check_promise(&history(&script.replace(';', "\n")), promise, FINAL_FROM_NS);
        assert_eq!(outcome(&analysis), *expected, "{script}\n{}", analysis.sentence);
    }
}

#[test]
fn convergent_replicas_may_lose_writes_and_do_nothing_else() {
    assert_outcomes(
        Consistency::Convergent,
        &[
            ("valid", "c1 0-1 write a; c1 2-3 write b; c2 100-101 read a"),
            ("valid", "c1 0-1 append a,; c1 2-3 append b,; c2 100-101 read b,"),
            ("valid", "c1 0-1 write a; c1 2-5 cas a b; c2 3-6 cas a c; c2 100-101 read c"),
            ("phantom", "c1 0-1 write a; c1 2-3 write b; c2 4-5 read c; c2 100-101 read a"),
            ("duplicate append", "c1 0-1 append a,; c1 2-3 append b,; c2 100-101 read b,b,"),
            ("unknown", "c1 0-1 write a; c2 2-3 read a"),
            ("unknown", "c1 0-1 write a; c1 2-3 write b; c2 100-101 read -"),
            ("unknown", "c1 0-1 write a; c1 2-3 append b,; c2 100-101 read a"),
            ("valid", "c1 0-1 write a; c2 2-3 read a; c2 100-101 read -"),
        ],
    );
}

#[test]
fn regular_reads_are_bound_by_acknowledgements_and_not_by_other_reads() {
    let end = "c1 90-91 write z; c2 100-101 read z";
    for (expected, script) in [
        ("stale read", "c1 0-1 write a; c1 2-3 write b; c2 4-5 read a"),
        ("stale read", "c1 0-1 write a; c1 2-3 delete; c2 4-5 read a"),
        ("stale read", "c1 0-1 write a; c1 2-3 write b; c2 4-5 cas b c found a"),
        ("stale read", "c1 0-1 append a; c2 4-5 read -"),
        ("valid", "c1 0-1 write a; c1 2-9 write b; c2 3-4 read b; c2 5-6 read a"),
        ("valid", "c1 0-1 write a; c3 2-3 write b unknown; c2 4-5 read b; c2 6-7 read a; c2 8-9 read b"),
        ("valid", "c3 0-1 write a unknown; c2 2-3 read a; c1 4-5 write b; c2 6-7 read a"),
        ("conflicting reads", "c1 0-3 write a; c3 0-3 write b; c2 4-5 read a; c2 6-7 read b"),
        ("conflicting reads", "c1 0-3 write a; c3 0-3 write b; c2 4-5 read a; c2 6-7 cas b c"),
        ("valid", "c1 0-3 write a; c3 0-5 write b; c2 4-5 read a; c2 6-7 read b"),
        ("valid", "c1 0-1 append a; c2 4-5 read a"),
        ("unknown", "c1 0-9 append a; c2 2-3 read a; c2 4-5 read -"),
    ] {
        assert_outcomes(Consistency::Regular, &[(expected, &format!("{script}; {end}"))]);
    }
}

#[test]
fn a_violation_of_regular_cites_its_reads_and_writes() {
    for (script, cited) in [
        ("c1 0-1 write a; c1 2-3 write b; c2 4-5 read a; c2 100-101 read b", &[2, 1, 0][..]),
        ("c1 0-3 write a; c3 1-3 write b; c2 4-5 read a; c2 100-101 read b", &[3, 2, 1, 0]),
    ] {
        let analysis =
            check_promise(&history(&script.replace(';', "\n")), Consistency::Regular, FINAL_FROM_NS);
        assert_eq!(analysis.counterexample, cited, "{}", analysis.sentence);
    }
}

#[test]
fn no_acknowledged_update_may_be_missing_at_the_end() {
    assert_outcomes(
        Consistency::Durable,
        &[
            ("lost write", "c1 0-1 write a; c1 2-3 write b; c2 100-101 read a"),
            ("lost write", "c1 0-1 write a; c2 100-101 read -"),
            ("lost write", "c1 0-1 write a; c1 2-3 delete; c2 100-101 read a"),
            ("lost write", "c1 0-1 delete; c1 2-3 write a; c2 100-101 read -"),
            ("lost write", "c1 0-9 write a; c2 2-3 cas a b; c2 100-101 read a"),
            ("lost write", "c1 0-1 write a; c1 2-5 write b; c2 3-6 cas a c; c2 100-101 read c"),
            (
                "lost write",
                "c1 0-1 write a; c1 2-3 write b; c2 4-5 cas a c; c2 6-7 write d; c2 100-101 read d",
            ),
            (
                "lost write",
                "c1 0-1 write a; c1 2-5 cas a b; c2 3-6 cas a c; c2 7-8 write d; c2 100-101 read d",
            ),
            ("lost write", "c1 0-1 append a,; c1 2-3 append b,; c2 100-101 read b,"),
            ("lost write", "c1 0- append a,; c2 2-3 read a,; c2 100-101 read -"),
            ("lost write", "c1 0-1 append a,; c1 2-3 append a,; c2 100-101 read a,"),
            ("lost write", "c1 0-5 write x; c2 1-4 append a,; c2 6-7 read xa,; c2 100-101 read x"),
            ("lost write", "c1 0-1 write 1; c1 2-3 write 1; c1 4-5 write 2; c2 100-101 read 1"),
            ("lost write", "c1 0- write a; c2 2-3 read a; c2 4-5 write b; c2 100-101 read a"),
            ("valid", "c1 0-3 write a; c2 1-2 write b; c2 100-101 read a"),
            ("valid", "c1 0- write a; c2 2-3 write b; c2 100-101 read a"),
            ("valid", "c1 0- write a; c2 100-101 read -"),
            ("valid", "c1 0- delete; c2 2-3 write a; c2 100-101 read -"),
            ("valid", "c1 0-1 write 1; c1 2-3 write 2; c1 4-5 write 1; c2 100-101 read 1"),
            ("valid", "c1 0-1 write 1; c1 2-3 cas 1 2; c1 4-5 write 1; c1 6-7 cas 1 3; c2 100-101 read 3"),
            ("valid", "c1 0-1 append a,; c1 2-3 delete; c1 4-5 append b,; c2 100-101 read b,"),
            ("valid", "c1 0-1 append 1; c1 2-3 append 12; c1 4-5 append 2; c2 100-101 read 1122"),
        ],
    );
}

#[test]
fn refused_phantom_duplicate_and_future_writes_are_violations() {
    assert_outcomes(
        Consistency::Durable,
        &[
            ("failed write visible", "c1 0-1 write a failed; c2 2-3 read a"),
            ("failed write visible", "c1 0-1 cas x a failed; c2 2-3 read a"),
            ("failed write visible", "c1 0-1 append a,; c1 2-3 append b, failed; c2 4-5 read a,b,"),
            ("phantom", "c1 0-1 write a; c2 2-3 cas a b found z"),
            ("phantom", "c1 0- cas z a; c2 2-3 read a"),
            ("phantom", "c1 0-1 append a,; c2 2-3 read a,z,"),
            ("duplicate append", "c1 0- append a,; c2 2-3 read a,a,"),
            ("read from the future", "c2 0-1 read a; c1 2-3 write a"),
            ("read from the future", "c1 0-1 append a,; c2 2-3 read a,a,; c1 4-5 append a,"),
            ("valid", "c1 0-1 write a failed; c1 2-3 write a; c2 100-101 read a"),
        ],
    );
}

#[test]
fn replicas_must_converge() {
    let (one, other) = ("c1 0-5 write a; c2 1-6 write b", "c1 0-1 write a; c2 2- write b");
    assert_outcomes(
        Consistency::Durable,
        &[
            ("divergent replicas", &format!("{one}; c3 100-101 read a n1; c3 102-103 read b n2")),
            ("divergent replicas", "c1 0-1 append a,; c3 100-101 read a, n1; c3 102-103 read - n2"),
            ("divergent replicas", &format!("{other}; c3 100-101 read b n1; c3 102-103 read a n2")),
            (
                "divergent replicas",
                "c1 0-1 write a; c2 2- delete; c3 100-101 read a n1; c3 102-103 read - n2; \
             c3 104-105 read a n1; c3 106-107 read - n2",
            ),
            ("lost write", "c1 0-1 append a,; c3 100-101 read - n1; c3 102-103 read - n2"),
            ("valid", &format!("{other}; c3 100-101 read a n1; c3 102-103 read b n2")),
            ("valid", "c1 0- append a,; c3 100-101 read - n1; c3 102-103 read a, n2"),
            ("valid", "c1 0-1 write a; c3 100-101 read - n1; c3 102-103 read a n2; c3 104-105 read a n1"),
        ],
    );
}

#[test]
fn stale_results_are_counted() {
    let script = "c1 0-1 write a\nc1 2-3 write b\nc2 4-5 read a\nc2 6-7 cas b c found a\nc2 8-9 read b";
    let analysis = check_durability(&history(script), None);
    assert_eq!(Vec::from_iter(analysis.permitted), [("stale comparison", 1), ("stale read", 1)]);
    assert_eq!(
        analysis.sentence,
        "valid: 5 operations on 1 key are durable (permitted: 1 stale comparison, 1 stale read)"
    );
}

#[test]
fn a_key_without_a_final_read_is_not_reported_valid() {
    let unread = "c1 0-5 x: write a\nc2 1-2 x: read -";
    assert_eq!(outcome(&check_durability(&history(unread), None)), "unknown");
    let analysis = check_durability(&history(&format!("{unread}\nc2 6-7 y: read -")), None);
    assert_eq!(outcome(&analysis), "unknown", "another key has one");
}

#[test]
fn the_most_severe_violation_comes_first_with_its_culprit() {
    let script = "c1 0-1 append a,\nc2 2-3 read z,\nc2 4-5 read - n2";
    let analysis = check_durability(&history(script), None);
    let kinds: Vec<&str> = analysis.violations.iter().map(|violation| violation.kind).collect();
    assert_eq!((kinds, analysis.counterexample), (vec!["lost write", "phantom"], vec![2, 0]));
    assert_eq!(
        analysis.sentence,
        "invalid: lost write: on k17, the append of \"a,\" by c1 was acknowledged at 0.001 s, \
         but is missing from the final read from n2 at 0.004 s"
    );
}

#[test]
fn a_sentence_shows_what_is_wrong_with_a_value() {
    let appends = String::from_iter((10..50).map(|at| format!("c1 {at}-{at} append w{at},;")));
    let all = String::from_iter((10..50).map(|at| format!("w{at},")));
    let read = |middle: &str| format!("{appends} c2 60-61 read {}", all.replace("w30,", middle));
    let cases = [
        (
            "c1 0-1 write a; c2 2-3 delete; c3 4-5 cas a b; c4 6-7 read b".to_owned(),
            "afterwards c3 replaced \"a\"",
        ),
        (
            "c1 0-1 append a; c2 2-3 delete; c3 4-5 append b; c4 6-7 read ab".to_owned(),
            "returned \"ab\", as if",
        ),
        ("c1 0- write a; c2 2-3 read a; c2 4-5 read -".to_owned(), "was never acknowledged, yet it was read"),
        (read("w30,zz,"), "…w29,w30,zz,…"),
        (read("w30,w20,"), "…w20,…w20,…"),
        ("c1 0-1 write a; c2 2-3 read -".to_owned(), "but the final read at 0.002 s found the key absent"),
    ];
    for (script, part) in cases {
        let sentence = check_durability(&history(&script.replace(';', "\n")), None).sentence;
        assert!(sentence.contains(part), "{sentence}");
    }
}

#[test]
fn one_order_must_explain_all_keys() {
    let cases = [
        // Store buffering, message passing, and independent reads of independent writes.
        ("not sequential", "c1 0-1 x: write a; c2 0-1 y: write b; c1 2-3 y: read -; c2 2-3 x: read -"),
        ("not sequential", "c1 0-1 x: write a; c1 2-3 y: write b; c2 4-5 y: read b; c2 6-7 x: read -"),
        (
            "not sequential",
            "c1 0-1 x: write a; c2 0-1 y: write b; c3 2-3 x: read a; c3 4-5 y: read -; \
             c4 2-3 y: read b; c4 4-5 x: read -",
        ),
        ("not sequential", "c1 0-1 write a; c1 2-3 write b; c1 4-5 read a"),
        ("not sequential", "c1 0-1 write a; c2 0-1 write b; c3 2-3 read a; c3 4-5 read b; c3 6-7 read a"),
        ("not sequential", "c1 0-1 append a,; c2 0-1 append b,; c3 2-3 read a,b,; c4 2-3 read b,a,"),
        ("not sequential", "c1 0-1 delete; c1 2-3 write a; c1 4-5 read -"),
        ("not sequential", "c1 0-1 write a; c1 2-3 cas a b failed"),
        ("valid", "c1 0-1 x: write a; c1 2-3 y: write b; c2 4-5 x: read -; c2 6-7 y: read b"),
        ("valid", "c1 0-1 write a unknown; c1 2-3 read -; c1 4-5 read a; c2 6-7 read -"),
    ];
    let two_keys = "x: read a; c9 102-103 y: read b";
    let final_reads = [
        two_keys,
        two_keys,
        two_keys,
        "read b",
        "read a",
        "read a,b,",
        "read a",
        "read a",
        two_keys,
        "read a",
    ];
    assert_eq!(cases.len(), final_reads.len());
    for ((expected, script), final_read) in cases.into_iter().zip(final_reads) {
        let script = format!("{script}; c9 100-101 {final_read}");
        assert_outcomes(Consistency::Sequential, &[(expected, &script)]);
        assert_outcomes(Consistency::Durable, &[("valid", &script)]);
    }
}
