//! Tests of the filter's fields and of invalid filters.

use ordeal_history::display::Row;

use super::*;

const MS: u64 = 1_000_000;

/// The operation `id` begins at `id` seconds and takes `id + 1` milliseconds. The last one never completes.
fn select(filter: &str) -> Result<String, FilterError> {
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
    let band = Band {
        kind: "partition".to_owned(),
        name: "isolate n3".to_owned(),
        from_ns: 900 * MS,
        until_ns: Some(2_000 * MS),
        is_fault: true,
    };
    let context = Context { bands: vec![band], ..Context::default() };
    let entries = Vec::from_iter(rows.iter().map(|row| row as &dyn Entry));
    let ids = filter.parse::<Filter>()?.select(&entries, &context)?.ids;
    Ok((0..4).filter(|id| ids.contains(id)).map(|id| id.to_string()).collect())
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
