//! Contradictions among the versions that a server reports.

use ordeal_history::AnomalyKind::{BrokenClaim, LostUpdate, StaleRead};
use ordeal_history::{AnomalyKind, OpId};

use crate::checker::script::{assert_anomaly, assert_valid, check_script};

fn broken(script: &str, sentence: &str) {
    assert_anomaly(script, BrokenClaim, &format!("inconsistent versions on k17: {sentence}"));
}

fn lost(script: &str, sentence: &str) {
    assert_anomaly(script, LostUpdate, &format!("lost update of k17: {sentence}"));
}

#[test]
fn a_chain_that_grows_with_time_is_valid() {
    assert_valid(
        "c1 0-10 write a @1.5\nc2 20-30 write b @1.6<1.5\nc2 40-50 read b @1.6\nc1 60-70 cas b c @2.1<1.6",
    );
    // Concurrent writes come in any order.
    assert_valid("c1 0-50 write a @1.7<1.6\nc2 20-30 write b @1.6\nc3 60-70 read a @1.7");
    // A write with unknown outcome may be the one that was replaced.
    assert_valid(
        "c1 0-10 write a @1.5\nc3 5-15 write x unknown\nc2 20-30 write b @1.7<1.6\nc2 40-50 read b @1.7",
    );
    // A delete, acknowledged or of unknown outcome, explains an absent key.
    assert_valid("c1 0-10 write a @1.5\nc1 12-14 delete @1.6<1.5\nc2 20-30 write b @1.7");
    assert_valid("c1 0-10 write a @1.5\nc1 12-14 delete unknown\nc2 20-30 write b @1.7");
    assert_valid("c1 0-10 append x, @1.5\nc2 20-30 append y, @1.6<1.5\nc2 40-50 read x,y, @1.6");
}

#[test]
fn a_write_missing_from_the_chain_is_lost() {
    lost(
        "c1 0-10 write w @1.38\nc3 20-30 write x @1.40<1.38\nc2 40-50 write y @1.42<1.38",
        "the write of \"x\" by c3 was acknowledged as version 1.40, but the write of \"y\" by c2, which \
         created version 1.42, replaced the older version 1.38",
    );
    lost(
        "c1 0-10 write w @1.38\nc2 20-30 write x @1.40<1.38\nc3 40-50 write y @1.41<1.40\nc4 60-70 write z @1.42<1.38",
        "the write of \"y\" by c3 was acknowledged as version 1.41, but the write of \"z\" by c4, which \
         created version 1.42, replaced the older version 1.38, as did the write of \"x\" by c2",
    );
}

#[test]
fn a_write_whose_successor_found_no_key_is_lost() {
    lost(
        "c3 20-30 write x @1.40\nc2 40-50 write y @1.42",
        "the write of \"x\" by c3 was acknowledged as version 1.40, but the write of \"y\" by c2, which \
         created version 1.42, found the key absent",
    );
}

#[test]
fn all_reads_of_a_version_see_one_value() {
    broken(
        "c1 0- write a\nc2 0- write b\nc3 10-20 read a @1.6\nc3 30-40 read b @1.6",
        "c3 read \"a\" at 0.010 s and c3 read \"b\" at 0.030 s, both as version 1.6",
    );
}

#[test]
fn versions_are_unique_and_increasing() {
    broken(
        "c1 0-50 write a @1.5\nc2 20-60 write b @1.5",
        "the write of \"a\" by c1 and the write of \"b\" by c2 both created version 1.5",
    );
    broken(
        "c1 0-10 write a @1.5<1.6",
        "the write of \"a\" by c1 created version 1.5, which is not newer than the version 1.6 that it \
         replaced",
    );
    broken(
        "c1 0-10 write a @1.5<1.4\nc2 20-30 write b @1.4 n3",
        "the write of \"b\" by c2 at 0.020 s from n3 created version 1.4, although version 1.5 (\"a\") had been returned to c1 \
         at 0.010 s",
    );
}

#[test]
fn a_version_comes_from_some_write() {
    broken(
        "c1 0-10 write a @1.5<1.3",
        "the write of \"a\" by c1 replaced version 1.3, which no write can have created",
    );
    broken(
        "c1 0-10 write a @1.5\nc1 20-30 read a @1.6",
        "c1 read \"a\" at 0.020 s as version 1.6, which no write can have created",
    );
}

#[test]
fn a_read_sees_the_newest_acknowledged_version_and_its_value() {
    assert_anomaly(
        "c1 0-10 write a @1.5\nc1 20-30 write a @1.6<1.5\nc2 40-50 read a @1.5 n2",
        StaleRead,
        "stale read of k17: c2 read \"a\" at 0.040 s from n2 as version 1.5, 10 ms after version 1.6 \
         (\"a\") had been acknowledged to c1",
    );
    broken(
        "c1 0-100 write a @1.5\nc2 0-100 write b @1.6<1.5\nc3 10-20 read b @1.5",
        "c3 read \"b\" at 0.010 s as version 1.5, but the write of \"a\" by c1 created that version",
    );
}

#[test]
fn a_wrong_result_is_reported_once() {
    let report = check_script("c1 0-10 write a @1.5\nc1 20-30 write b @1.6<1.5\nc2 40-50 read a @1.5");
    let kinds: Vec<(AnomalyKind, OpId)> =
        report.anomalies.iter().map(|anomaly| (anomaly.kind, anomaly.operations[0])).collect();
    assert_eq!(kinds, [(StaleRead, OpId(2))]);
}

#[test]
fn a_failed_cas_is_described_by_the_value_that_it_found() {
    assert_anomaly(
        "c1 0-10 write a @1.5\nc3 12- write b\nc2 20-30 cas a x found b @1.7\nc2 40-50 read b @1.6 n3",
        AnomalyKind::NonMonotonicRead,
        "non-monotonic read of k17: c2 read \"b\" at 0.040 s from n3 as version 1.6, although version 1.7 (\"b\") had been returned \
         to c2 at 0.030 s",
    );
}
