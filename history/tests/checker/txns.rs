//! Scripted transaction histories: each anomaly is classified and has a short counterexample.

use ordeal_history::linear::all_orders;
use ordeal_history::models::tagged::TxnModel;
use ordeal_history::{AnomalyKind, Certificate, Frontier, Report, Verdict, frontier};

use crate::checker::txn_script::{assert_anomaly, assert_valid, check_script, history};

/// Opens a bank of two accounts with a balance of 10 each.
const OPEN: &str = "c1 0-10 if a=- b=- then a:=10 b:=10 else a b → yes @1.1 @1.1\n";

fn bank(rest: &str) -> String {
    format!("{OPEN}{rest}")
}

#[test]
fn a_bank_that_keeps_its_total_is_valid() {
    assert_valid(&bank(
        "c1 20-30 if a=10 b=10 then a:=7 b:=13 else a b → yes @1.2 @1.2
         c2 25-40 if a=10 a@1.1 then a:=9 b:=11 else a b → no 7@1.2 13@1.2
         c3 26-27 then a b → yes 10@1.1 10@1.1
         c4 50-60 if a=7 b=13 then a:=8 b:=12 else a b
         c5 70-80 then a b → yes 8@1.4 12@1.4",
    ));
}

/// The version of an unacknowledged write is unknown, but it is newer than the previous one.
#[test]
fn an_unacknowledged_write_increases_the_version() {
    let script = "c1 0-10 then a:=1 → yes @1.5
                 c2 5- then a:=1
                 c3 20-30 if a@1.5 then a:=9 → no";
    assert_valid(&format!("{script}\nc4 40-50 then a → yes 1@1.6"));
    let stale = format!("{script}\nc4 40-50 then a → yes 1@1.5");
    assert_eq!(check_script(&stale).verdict, Verdict::Invalid);
}

#[test]
fn a_torn_transfer_changes_the_total() {
    let report = assert_anomaly(
        &bank(
            "c1 20-30 if a=10 b=10 then a:=7 b:=13 else a b → yes @1.2 @1.2
             c2 40-50 then a b → yes 7@1.2 10@1.1",
        ),
        AnomalyKind::WrongTotal,
        "wrong total on {b3}: c2 read a = \"7\", b = \"10\" at 0.040 s from n2, so the accounts sum to 17 \
         instead of 20; transaction #1 by c1 is visible on a but not on b",
    );
    assert_eq!(report.anomalies[0].operations.iter().map(|op| op.0).collect::<Vec<_>>(), [2, 1]);
}

#[test]
fn a_torn_transaction_is_found_without_a_total() {
    assert_anomaly(
        "c1 0-10 then a:=x b:=x → yes @1.1 @1.1
         c1 20-30 then a:=y b:=z → yes @1.2 @1.2
         c2 40-50 then a b → yes y@1.2 x@1.1",
        AnomalyKind::TornTransaction,
        "torn transaction on {b3}: c2 read a = \"y\", b = \"x\" at 0.040 s from n2, so transaction #1 by c1 \
         is visible on a but not on b",
    );
}

#[test]
fn an_ignored_guard_is_a_wrong_transaction() {
    assert_anomaly(
        &bank(
            "c1 20-30 if a=10 a@1.1 then a:=7 b → yes @1.2 10@1.1
             c2 40-50 if a=10 a@1.1 then a:=9 b → yes @1.3 10@1.1",
        ),
        AnomalyKind::WrongTransaction,
        "wrong transaction on {b3}: transaction #2 (if a = \"10\", a has version 1.1: put a \"9\", get b) \
         by c2 at 0.040 s from n2 succeeded and read b = \"10\", but transaction #1 by c1 also overwrote \
         version 1.1 of a",
    );
    assert_anomaly(
        &bank("c2 40-50 if a=10 then a:=9 else a → no 10@1.1"),
        AnomalyKind::WrongTransaction,
        "wrong transaction on {b3}: transaction #1 (if a = \"10\": put a \"9\"; else get a) by c2 at 0.040 \
         s from n2 failed its comparison and read a = \"10\", but by its own reads the comparison should \
         have held",
    );
}

#[test]
fn a_repeated_result_is_a_stale_read_or_a_duplicate_version() {
    assert_anomaly(
        &bank(
            "c1 20-30 if a=10 b=10 then a:=7 b:=13 else a b → yes @1.2 @1.2
             c2 40-50 then a b → yes 10@1.1 10@1.1",
        ),
        AnomalyKind::StaleRead,
        "stale read on {b3}: c2 read a = \"10\", b = \"10\" at 0.040 s from n2; it saw version 1.1 of a, 10 \
         ms after transaction #1 by c1 had been acknowledged with version 1.2",
    );
    assert_anomaly(
        &bank(
            "c1 20-30 if a=10 b=10 then a:=7 b:=13 else a b → yes @1.2 @1.2
             c2 40-50 then a:=1 b:=2 → yes @1.2 @1.2",
        ),
        AnomalyKind::BrokenClaim,
        "inconsistent versions on {b3}: transaction #2 (put a \"1\", put b \"2\") by c2 at 0.040 s from n2 \
         succeeded, but both it and transaction #1 by c1 created version 1.2 of a",
    );
}

#[test]
fn an_unwritten_value_is_a_phantom() {
    assert_anomaly(
        "c1 0-10 then a:=x → yes @1.1
         c2 40-50 then a → yes z",
        AnomalyKind::Phantom,
        "phantom on {b3}: c2 read a = \"z\" at 0.040 s from n2, but \"z\" was never written to a",
    );
}

#[test]
fn a_long_transaction_is_shown_with_the_key_that_is_wrong() {
    assert_anomaly(
        "c2 40-50 then a b c d e f g h i j k → yes - - - - - - - - - z -",
        AnomalyKind::Phantom,
        "phantom on {b3}: c2 read a = nothing, b = nothing, c = nothing, d = nothing, e = nothing, f = nothing, \
         g = nothing, …, j = \"z\", … at 0.040 s from n2, but \"z\" was never written to j",
    );
}

#[test]
fn a_guard_on_an_unreported_version_yields_unknown() {
    let report = check_script(&bank("c2 40-50 if a@1.7 then a:=9 else a → no 10@1.1"));
    assert_eq!(report.verdict, Verdict::Unknown);
    assert!(
        report.sentence().contains("transaction #1 compares with a version that no earlier reply reported"),
        "{report:#?}"
    );
}

/// Verifies the core of the only key. Returns its completed and open operations, and its explanation.
fn core(script: &str, report: &Report) -> (Vec<u64>, Vec<u64>, Frontier) {
    let (history, certificate) = (history(script), &report.keys[0].certificate);
    let (answered, open) = certificate.few().unwrap_or_else(|| panic!("no core: {report:#?}"));
    let entries = certificate.core(&history).expect("the operations exist");
    let entries: Vec<_> = entries.into_iter().map(|(_, entry)| entry).collect();
    assert!(!all_orders(&TxnModel::default(), &entries), "{certificate:?}");
    let numbers = |ids: &[ordeal_history::OpId]| ids.iter().map(|id| id.0).collect();
    (
        numbers(answered),
        numbers(open),
        frontier(&history, certificate).expect("a small core has an explanation"),
    )
}

#[test]
fn the_core_starts_at_a_result_that_reveals_all_keys() {
    let mut script = OPEN.to_owned();
    for turn in 1..40u64 {
        let (from, at) = (11 - turn % 2, 100 * turn);
        let (to, version) = (21 - from, turn + 1);
        let now = format!("if a={} b={}", if turn == 1 { 10 } else { to }, if turn == 1 { 10 } else { from });
        script +=
            &format!("c1 {at}-{} {now} then a:={from} b:={to} → yes @1.{version} @1.{version}\n", at + 10);
    }
    // The last transfer left 10 and 11. A crashed transaction that was never observed is not in the core.
    script += "c2 3950-3951 if a=10 b=11 then a:=1 b:=20 else a b\n";
    script += "c3 5000-5010 then a b → yes 11 11\n";
    let report = check_script(&script);
    assert_eq!(report.verdict, Verdict::Invalid);
    let (answered, open, frontier) = core(&script, &report);
    assert!(matches!(report.keys[0].certificate, Certificate::CoreBehind(..)), "{report:#?}");
    assert_eq!((answered, open), (vec![39, 41], vec![]));
    assert_eq!(frontier.base.map(|op| op.0), Some(39));
    assert_eq!(frontier.value, "a = \"10\", b = \"11\"");
    assert_eq!(frontier.blocked[0].why, "read a = \"11\", but a = \"10\"");
}

#[test]
fn the_core_ignores_version_guards() {
    let script = bank(
        "c1 20-30 if a=10 a@1.1 then a:=7 b:=13 else a b → yes @1.2 @1.2
         c2 40-50 if a=10 b=10 then a:=9 b:=11 else a b → yes @1.3 @1.3",
    );
    let report = check_script(&script);
    assert_eq!(report.verdict, Verdict::Invalid);
    let (answered, open, frontier) = core(&script, &report);
    assert_eq!((answered, open), (vec![1, 2], vec![]));
    assert_eq!(frontier.blocked[0].why, "requires that a = \"10\", but a = \"7\"");
}
