//! Scripted histories, valid and invalid, and the anomalies reported for them.

use ordeal_history::AnomalyKind::{
    DuplicateAppend, FailedWriteVisible, FutureRead, LostUpdate, NonMonotonicRead, NotLinearizable, Phantom,
    ReorderedAppend, StaleRead, WrongCas,
};
use ordeal_history::OpId;

use crate::checker::script::{assert_anomaly, assert_valid, check_script, history};

#[test]
fn linearizable_histories_are_valid() {
    assert_valid("");
    assert_valid("c1 0-10 read -");
    assert_valid("c1 0-10 write a\nc2 20-30 read a\nc1 40-50 delete\nc2 60-70 read -");
    // While a write is pending, an earlier read may miss it and a later one see it.
    assert_valid("c1 0-100 write a\nc2 10-20 read -\nc3 30-40 read a\nc2 50-60 read a");
    // Intervals that touch are concurrent.
    assert_valid("c1 0-10 write a\nc2 10-20 read -");
    assert_valid(
        "c1 0-10 cas - a\nc2 20-30 cas b c found a\nc2 40-50 cas a b\nc1 60-70 read b\nc1 80-90 cas x y failed",
    );
    assert_valid("c1 0-10 append x,\nc2 0-10 append y,\nc1 20-30 read y,x,");
}

/// A clock with millisecond resolution produces such histories.
#[test]
fn program_order_holds_at_equal_timestamps() {
    assert_anomaly(
        "c1 0-10 write a\nc1 10-20 write b\nc2 30-40 read a",
        NotLinearizable,
        "no order of the 3 operations on k17 explains that c2 read \"a\" at 0.030 s",
    );
    assert_anomaly(
        "c1 0-10 append a,\nc1 10-10 append b,\nc1 10-20 append c,\nc2 30-40 read a,c,b,",
        NotLinearizable,
        "no order of the 4 operations on k17 explains that c2 read \"a,c,b,\" at 0.030 s",
    );
    // Operations of different clients stay concurrent, even if both clients continue at the same time.
    for last in ["b", "d"] {
        assert_valid(&format!(
            "c1 0-10 write a\nc2 0-10 write c\nc1 10-20 write b\nc2 10-20 write d\nc3 30-40 read {last}"
        ));
    }
    assert_valid("c1 5-10 cas y a\nc2 5-10 write x\nc1 10-15 cas a b\nc2 10-15 cas x y\nc3 30-40 read b");
    // An operation without a reply does not precede its client's next one.
    assert_valid("c1 0-10 write a unknown\nc1 10-20 write b\nc2 30-40 read a");
}

#[test]
fn an_open_operation_may_take_effect_at_any_time_or_never() {
    assert_valid("c1 0- write a\nc2 10-20 read -\nc2 30-40 read a");
    assert_valid("c1 0-5 write a unknown\nc2 10-20 read -\nc2 30-40 read -");
    assert_valid(
        "c1 0-5 append x, unknown\nc2 10-20 read -\nc2 30-40 append y,\nc2 50-60 read y,\nc2 70-80 read y,x,",
    );
    assert_valid("c1 0-5 delete unknown\nc2 10-20 write a\nc2 30-40 read a\nc2 50-60 read -");
    assert_valid("c1 0-5 cas a b unknown\nc2 10-20 write a\nc2 30-40 read b");
    assert_valid("c1 0-5 read\nc2 10-20 write a failed\nc2 30-40 read -");
    // No read saw the open write, but without it the compare-and-set would not have failed.
    assert_valid("c2 0-5 write a\nc1 10-20 write b unknown\nc2 30-40 cas a c failed");
}

#[test]
fn stale_read() {
    let anomaly = assert_anomaly(
        "c1 0-10 write c1-3\nc2 12000-12338 write c2-9\nc3 12400-12410 read c2-9\nc4 12550-12560 read c1-3 n2",
        StaleRead,
        "stale read of k17: c4 read \"c1-3\" at 12.550 s from n2, 212 ms after \"c2-9\" had been acknowledged to c2",
    );
    assert_eq!(anomaly.operations, [OpId(3), OpId(1), OpId(0)]);
    assert_eq!(anomaly.at_ns, 12_560_000_000);
    assert_anomaly(
        "c1 0-10 write a\nc2 20-30 read -",
        StaleRead,
        "stale read of k17: c2 read nothing at 0.020 s, 10 ms after \"a\" had been acknowledged to c1",
    );
    assert_anomaly(
        "c1 0-10 write a\nc1 20-30 delete\nc2 40-50 read a",
        StaleRead,
        "stale read of k17: c2 read \"a\" at 0.040 s, 10 ms after a delete had been acknowledged to c1",
    );
    assert_anomaly(
        "c1 0-10 append x,\nc1 20-30 append y,\nc2 40-50 read x,\nc2 60-70 read x,y,",
        StaleRead,
        "stale read of k17: c2 read a value without \"y,\" at 0.040 s, 10 ms after the append of \"y,\" had \
         been acknowledged to c1",
    );
}

#[test]
fn non_monotonic_read() {
    // The newer write was never acknowledged, but a read had seen it.
    assert_anomaly(
        "c1 0-10 write a\nc1 20- write b\nc2 30-40 read b\nc3 50-60 read a",
        NonMonotonicRead,
        "non-monotonic read of k17: c2 read \"b\" at 0.030 s, and later c3 read \"a\" at 0.050 s",
    );
    assert_anomaly(
        "c1 0- write a\nc2 0- write b\nc3 10-20 read a\nc4 30-40 read b\nc3 50-60 read a",
        NonMonotonicRead,
        "non-monotonic read of k17: c4 read \"b\" at 0.030 s, and later c3 read \"a\" at 0.050 s",
    );
    assert_anomaly(
        "c1 0- append x,\nc2 30-40 read x,\nc3 50-60 read - n2",
        NonMonotonicRead,
        "non-monotonic read of k17: c2 read a value with \"x,\" at 0.030 s, and later c3 read nothing at \
         0.050 s from n2",
    );
}

#[test]
fn phantom() {
    assert_anomaly(
        "c1 0-10 write a\nc2 20-30 read zz",
        Phantom,
        "phantom on k17: c2 read \"zz\" at 0.020 s, but that was never written",
    );
    assert_anomaly(
        "c1 0-10 append x,\nc2 20-30 read x,zz,",
        Phantom,
        "phantom on k17: c2 read a value with \"zz,\" at 0.020 s, but that element was never appended",
    );
}

#[test]
fn failed_write_visible() {
    assert_anomaly(
        "c1 0-10 write a failed\nc2 20-30 read a",
        FailedWriteVisible,
        "failed write visible on k17: c2 read \"a\" at 0.020 s, but the write of \"a\" by c1 at 0.000 s had failed",
    );
    assert_anomaly(
        "c1 0-10 append x, failed\nc2 20-30 read x,",
        FailedWriteVisible,
        "failed write visible on k17: c2 read a value with \"x,\" at 0.020 s, but the append of \"x,\" by \
         c1 at 0.000 s had failed",
    );
}

#[test]
fn read_from_the_future() {
    assert_anomaly(
        "c2 0-10 read a\nc1 30-40 write a",
        FutureRead,
        "read from the future of k17: c2 read \"a\" at 0.000 s, but the write of \"a\" by c1 was invoked at \
         0.030 s, 20 ms after the read returned",
    );
    assert_anomaly(
        "c2 0-10 read x,\nc1 30-40 append x,",
        FutureRead,
        "read from the future of k17: c2 read a value with \"x,\" at 0.000 s, but the append of \"x,\" by \
         c1 was invoked at 0.030 s, 20 ms after the read returned",
    );
}

#[test]
fn lost_duplicated_and_reordered_appends() {
    assert_anomaly(
        "c1 0-10 append x,\nc1 20-30 append y,\nc2 40-50 read x, n1",
        LostUpdate,
        "lost update of k17: c2 read a value without \"y,\" at 0.040 s from n1, 10 ms after the append of \
         \"y,\" had been acknowledged to c1",
    );
    assert_anomaly(
        "c1 0-10 append x,\nc1 20-30 append y,\nc2 40-50 read x,y,x,",
        DuplicateAppend,
        "duplicate append on k17: c2 read a value with \"x,\" twice at 0.040 s, but that element was \
         appended once, by c1 at 0.000 s",
    );
    assert_anomaly(
        "c1 0-10 append x,\nc1 20-30 append y,\nc2 40-50 read y,x,",
        ReorderedAppend,
        "reordered append on k17: c2 read a value with \"y,\" before \"x,\" at 0.040 s, but the append of \
         \"x,\" by c1 had returned before the append of \"y,\" by c1 was invoked at 0.020 s",
    );
    assert_anomaly(
        "c1 0-100 append x,\nc2 0-100 append y,\nc3 40-50 read x,\nc4 60-70 read y,",
        ReorderedAppend,
        "reordered append on k17: c3 read \"x,\" as element 1 at 0.040 s, but c4 read \"y,\" as element 1 \
         at 0.060 s",
    );
}

#[test]
fn wrong_compare_and_set() {
    assert_anomaly(
        "c1 0-10 write a\nc1 20-30 write b\nc2 40-50 cas a c n3",
        WrongCas,
        "wrong compare-and-set of k17: c2 replaced \"a\" with \"c\" at 0.040 s from n3, 10 ms after \"b\" \
         had been acknowledged to c1",
    );
    assert_anomaly(
        "c1 0-10 write a\nc2 40-50 cas a c found a",
        WrongCas,
        "wrong compare-and-set of k17: the compare-and-set from \"a\" to \"c\" by c2 at 0.040 s failed, \
         although it found the expected value",
    );
    assert_anomaly(
        "c1 0-10 write a\nc1 20-60 cas a b\nc2 30-50 cas a c",
        LostUpdate,
        "lost update of k17: the compare-and-set from \"a\" to \"c\" by c2 and the compare-and-set from \"a\" to \"b\" \
         by c1 both succeeded, at 0.030 s and 0.020 s, but \"a\" was written only once",
    );
    assert_anomaly(
        "c1 0-10 write a\nc1 20-30 write b\nc2 40-50 cas x y found a",
        StaleRead,
        "stale read of k17: a compare-and-set by c2 found \"a\" at 0.040 s, 10 ms after \"b\" had been acknowledged to c1",
    );
}

#[test]
fn a_compare_and_set_is_described_with_the_value_it_found() {
    let cases = [
        (
            "c1 0-10 cas - a\nc2 20-30 cas - b",
            LostUpdate,
            "lost update of k17: the compare-and-set from absent to \"a\" by c1 and the compare-and-set from \
             absent to \"b\" by c2 both succeeded, at 0.000 s and 0.020 s, but the key was never deleted, so \
             only one of them can have found it absent",
        ),
        (
            "c1 0-10 write a\nc2 20-30 cas - b",
            WrongCas,
            "wrong compare-and-set of k17: a compare-and-set by c2 found the key absent and wrote \"b\" at \
             0.020 s, 10 ms after \"a\" had been acknowledged to c1",
        ),
        (
            "c1 0-10 cas - a found -",
            WrongCas,
            "wrong compare-and-set of k17: the compare-and-set from absent to \"a\" by c1 at 0.000 s failed, \
             although it found the key absent",
        ),
        (
            "c1 0-10 cas - a failed",
            NotLinearizable,
            "no order of the 1 operation on k17 explains that a compare-and-set by c1 found the key present at \
             0.000 s",
        ),
        (
            "c1 0-10 cas z a",
            Phantom,
            "phantom on k17: c1 replaced \"z\" with \"a\" at 0.000 s, but \"z\" was never written",
        ),
    ];
    for (script, kind, sentence) in cases {
        assert_anomaly(script, kind, sentence);
    }
}

#[test]
fn long_values_are_shown_where_they_differ() {
    let [a, b, c] = ["a", "b", "c"].map(|middle| format!("{0}{middle},{0}", "same,".repeat(30)));
    let scripts = [
        format!("c1 0-10 write {a}\nc1 20-30 write {b}\nc2 40-50 read {a}"),
        format!("c1 0-10 write {a}\nc1 20- write {b}\nc2 30-40 read {b}\nc3 50-60 read {a}"),
        format!("c1 0-10 write {c}\nc1 20-60 cas {c} {a}\nc2 30-50 cas {c} {b}"),
        format!("c1 0-50 write {a} @1.5\nc2 20-60 write {b} @1.5"),
    ];
    for script in scripts {
        let sentence = check_script(&script).sentence();
        assert!(
            ["…same,same,a,…", "…same,same,b,…"].iter().all(|part| sentence.contains(part)),
            "{sentence}"
        );
    }
    let phantom = check_script(&format!("c1 0-10 write {a}\nc2 20-30 read {b}")).sentence();
    assert!(phantom.contains("…same,same,b,…"), "{phantom}");
}

#[test]
fn other_violations_are_reported_as_not_linearizable() {
    assert_anomaly(
        "c1 0-10 write a\nc2 20-30 cas a b failed",
        NotLinearizable,
        "no order of the 2 operations on k17 explains that a compare-and-set by c2 did not find the \
         expected \"a\" at 0.020 s",
    );
    assert_anomaly(
        "c1 0-10 write a\nc2 20-30 append b\nc3 40-50 read ba",
        NotLinearizable,
        "no order of the 3 operations on k17 explains that c3 read \"ba\" at 0.040 s",
    );
}

#[test]
fn the_operations_around_an_anomaly_are_those_nearest_in_time() {
    let mut script = String::new();
    for at in 0..50 {
        script += &format!("c1 {}-{} write v{at}\n", at * 100, at * 100 + 10);
    }
    script += "c2 2550-2560 read v24\n";
    let report = check_script(&script);
    let anomaly = &report.anomalies[0];
    let around = report.around(&history(&script), anomaly, 6);
    assert_eq!(around.len(), 6);
    assert!(anomaly.operations.iter().all(|id| around.contains(id)), "{around:?} {anomaly:?}");
    assert!(around.iter().all(|id| (20..32).contains(&id.0)), "{around:?}");
    assert!(report.around(&history(&script), anomaly, 1000).len() == 51, "all operations");
}
