//! Tests of the filter's fields and of invalid filters.

use ordeal_history::Verdict;
use ordeal_history::check::{Analysis, Violation};
use ordeal_history::display::Row;
use ordeal_results::verdict::Culprits;

use super::*;
use crate::bands::Band;
use crate::counts::Dimension;

const MS: u64 = 1_000_000;

/// The operation `id` begins at `id` seconds and takes `id + 1` milliseconds. The last one never completes.
fn apply(filter: &str) -> Result<(Selection, Context), FilterError> {
    let rows = [
        (2, "write", &["k1"][..], "\"Hello world\"", "", Status::Ok, Some("n1")),
        (66, "read", &["k2"], "", "\"c2-n2\"", Status::Ok, Some("n2")),
        (6, "cas", &["k2"], "[1 2]", "n2: timed out", Status::Failed, None),
        (2, "txn", &["7", "k1"], "[[:r 7 nil]]", "", Status::Unknown, None),
    ];
    let rows = (0..).zip(rows).map(|(id, (client, function, keys, argument, result, status, node))| Row {
        id,
        client,
        keys: keys.iter().map(|key| (*key).to_owned()).collect(),
        function: function.to_owned(),
        argument: argument.to_owned(),
        result: result.to_owned(),
        status,
        invoked_ns: id * 1_000 * MS,
        returned_ns: (id < 3).then_some(id * 1_001 * MS + MS),
        node: node.map(str::to_owned),
    });
    let rows = Vec::from_iter(rows);
    let partition = |number, name: &str, from_ms, until_ms: u64| Band {
        kind: "partition".to_owned(),
        number,
        name: name.to_owned(),
        from_ns: from_ms * MS,
        until_ns: Some(until_ms * MS),
        is_fault: true,
    };
    let bands = vec![partition(1, "isolate n3", 900, 2_000), partition(2, "isolate n1", 1_500, 2_500)];
    let mut analysis = Analysis::new(Verdict::Invalid, "");
    analysis.violations.push(Violation::new("stale read", String::new(), vec![1, 0]));
    analysis.permitted_culprits.insert("lost write", vec![3]);
    let context = Context { bands, culprits: Culprits::of_analysis(&analysis), ..Context::default() };
    let entries = Vec::from_iter(rows.iter().map(|row| row as &dyn Entry));
    Ok((filter.parse::<Filter>()?.select(&entries, &context)?, context))
}

fn select(filter: &str) -> Result<String, FilterError> {
    Ok(apply(filter)?.0.ids().map(|id| id.to_string()).collect())
}

#[test]
fn counts_have_a_row_for_each_combination_that_occurs() {
    use Dimension::{Error, Fault, Node, Outcome};
    for (filter, by, expected) in [
        ("", &[Node][..], "n1 1/0/0 1, n2 1/1/0 2, - 0/0/1 -"),
        ("node:n2", &[Outcome, Error], "ok - 1/0/0 2, fail timed out 0/1/0 3"),
        // An operation counts under each of its faults.
        ("", &[Fault], "partition#1 1/1/0 2, partition#2 0/1/0 3, - 1/0/1 1"),
        ("fault:kill", &[Node], ""),
    ] {
        let (selection, context) = apply(filter).unwrap();
        let mut rows = Vec::new();
        for count in selection.counts(by, &context) {
            let values = Vec::from_iter(count.values.iter().map(|value| value.as_deref().unwrap_or("-")));
            let median = count.latency.map_or("-".to_owned(), |latency| (latency.p50_ns / MS).to_string());
            rows.push(format!(
                "{} {}/{}/{} {median}",
                values.join(" "),
                count.ok,
                count.failed,
                count.unknown
            ));
        }
        assert_eq!(rows.join(", "), expected, "{filter}");
    }
}

#[test]
fn each_field_selects_its_operations() {
    for (filter, expected) in [
        ("", "0123"),
        ("f:cas outcome:fail node:n2", "2"),
        ("f:read,write", "01"),
        ("-outcome:ok", "23"),
        ("outcome:info", "3"),
        ("key:k1", "03"),
        ("key:7 key:k1", "3"),
        ("client:c6", "2"),
        ("client:..6", "023"),
        ("id:>1", "23"),
        ("time:1.001s..2s", "12"),
        ("time:1h", "3"),
        ("latency:>2ms", "2"),
        ("latency:<=2000us", "01"),
        ("error:TIMED", "2"),
        ("reason:\"timed out\"", "2"),
        ("reason:timed", ""),
        ("fault:partition", "12"),
        ("fault:\"isolate n3\"", "12"),
        ("-fault:any", "03"),
        ("fault:kill", ""),
        ("fault:partition#2", "2"),
        ("fault:Partition#1 -fault:partition#2", "1"),
        ("fault:partition#3", ""),
        ("anomaly:any", "13"),
        ("anomaly:stale", "1"),
        ("anomaly:\"lost write\"", "3"),
        ("value:hello", "0"),
        // A word is the thing that it names, and otherwise text.
        ("cas", "2"),
        ("failed", "2"),
        ("k2 read", "1"),
        ("n1", "0"),
        ("c2", "03"),
        ("\"c2\"", "1"),
        ("#3", "3"),
        ("world", "0"),
    ] {
        assert_eq!(select(filter).as_deref(), Ok(expected), "{filter}");
    }
}

#[test]
fn mistakes_are_explained() {
    for (filter, expected) in [
        ("func:read", "is no field"),
        ("f:", "`f:` needs a value"),
        ("key:\"a", "not closed"),
        ("outcome:bad", "ok, fail or unknown"),
        ("time:10..12", "needs its unit"),
        ("time:2s..1s", "a time or a range"),
        ("time:1.2.3s", "a time or a range"),
        ("time:3.s", "a time or a range"),
        ("time:1m30s", "a time or a range"),
        ("time:1.5ns", "a time or a range"),
        ("time:2sec", "a time or a range"),
        ("latency:5ms", "a range"),
        ("client:x", "such as c7"),
        ("id:999999999999999999999", "a number"),
    ] {
        let error = select(filter).unwrap_err().to_string();
        assert!(error.contains(expected), "{filter}: {error}");
    }
}
