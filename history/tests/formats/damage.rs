//! Damaged files produce errors with their position.

use ordeal_history::formats::{Format, FormatError, Place};

use crate::formats::samples::{self, SAMPLES, read, read_as};

fn check(text: &str, place: (usize, usize), message: &str) {
    let error = read(text).expect_err(text);
    let FormatError::Damaged { place: Place::Text { line, column }, detail, .. } = &error else {
        panic!("{text}: {error}")
    };
    assert_eq!((*line, *column), place, "{text}: {error}");
    assert!(detail.contains(message), "{text}: {detail}");
    let text = error.to_string();
    assert!(text.contains("hint: "), "{text}");
}

#[test]
fn syntax_errors_have_exact_positions() {
    let good = "{:process 0, :type :invoke, :f :read, :value nil}\n";
    check(&format!("{good}{{:process 1, :type ]"), (2, 20), "unmatched");
    check(&format!("{good}{{:process 1, :type"), (2, 19), "ends inside a form");
    check(&format!("{good}{{:process 1, :type }}"), (2, 20), "no value");
    check(&format!("{good}{{:process 01}}"), (2, 11), "invalid token `01`");
    check(&format!("{good}{{:process 1x}}"), (2, 11), "invalid token `1x`");
    check(&format!("{good}{{:process \"a\\q\"}}"), (2, 13), "invalid escape");
    check(&format!("{good}{{:process \"a"), (2, 11), "unterminated string");
    check(&format!("{good}{{:process \"\\ud800\"}}"), (2, 12), "invalid escape");
    check(&format!("{good}{{:process \\bogus}}"), (2, 11), "invalid character");
    check(&format!("{good}{{:process #\"x}}"), (2, 11), "unterminated");
    check(&format!("{good}{{:process ##Bad}}"), (2, 11), "invalid token `##Bad`");
    check(&format!("[{good}"), (2, 1), "the file ends before `]`");
    check(&format!("[{good}) "), (2, 1), "unmatched");
    check(&format!("[{good}] {{}}"), (2, 3), "more data after the end");
    check(&format!("{good}]"), (2, 1), "unmatched");
    check("[{\"type\" 1}]", (1, 10), "expected `:`");
    check("[{\"type\":1,\n \"f\":tru}]", (2, 6), "invalid token `tru`");
    let mut bytes = good.as_bytes().to_vec();
    bytes.extend_from_slice(b"{:process \xff}");
    let error = read_as(&bytes, None).expect_err("not UTF-8").to_string();
    assert!(error.contains("line 2, column 11: the text is not UTF-8"), "{error}");
}

#[test]
fn size_and_depth_limits_are_enforced() {
    check(&format!("{{:process {}", "[".repeat(100)), (1, 75), "more than 64 deep");
    check(&format!("{{:process {}", "#_".repeat(1000)), (1, 139), "more than 64 deep");
    let long = format!("{{:process \"{}\"}}", "x".repeat(65 << 20));
    check(&long, (1, 1), "longer than 67108864 bytes");
    let many = format!("{{:process [{}]}}", "1 ".repeat(9 << 20));
    assert!(read(&many).expect_err("many parts").to_string().contains("more than 8388608 parts"));
    let line = format!("0 :invoke :write \"{}\"", "x".repeat(65 << 20));
    assert!(read(&line).expect_err("a long line").to_string().contains("longer than 67108864"));
}

#[test]
fn invalid_operations_are_reported_at_their_start() {
    let call = "{:process 0, :type :invoke, :f :read, :value nil}";
    check(&format!("{call}\n [1]"), (2, 2), "an operation is a map");
    check(&format!("{call}\n{{:type :ok, :f :read}}"), (2, 1), "the map has no :process");
    check(&format!("{call}\n{{:process 0, :f :read}}"), (2, 1), "the map has no :type");
    check(&format!("{call}\n{{:process 0, :type :yes, :f :read}}"), (2, 1), ":type is :yes");
    check(&format!("{call}\n{{:process 0, :f :a, :type :ok, :f :read}}"), (2, 1), ":f twice");
    check(&format!("{call}\n{call}"), (2, 1), "process 0 invokes :read while its :read is pending");
    check(&format!("{call}\n{{:process 1, :type :ok, :f :read}}"), (2, 1), "without an invocation");
    check(&format!("{call}\n{{:process 0, :type :ok, :f :write, :value 1}}"), (2, 1), "but invoked :read");
    check(&format!("{call}\n{{:process 1, :type :invoke, :f :enqueue}}"), (2, 1), "--model queue");
    check(&format!("{call}\n{{:process 1, :type :invoke, :f :cas, :value 7}}"), (2, 1), "expected [old new]");
    check(&format!("{call}\n{{:process 1, :time \"x\", :type :invoke, :f :read}}"), (2, 1), ":time is \"x\"");
    check(&samples::LOG.replacen("[1 2]", "[1 2", 1), (3, 45), "ends inside a form");
    check(&samples::LOG.replacen("\tnil", "", 1), (6, 36), "the line ends before its value");
    check(&samples::LOG.replacen(":fail", ":fell", 1), (4, 21), ":type is :fell");
    check(
        &samples::TEXT.replacen(":write\t[0 3]\n:n", ":write [0 ]3\n:n", 1),
        (1, 22),
        "after the value of an invocation",
    );
    check(&samples::TEXT.replacen("[0 3]", "[0 )", 1), (1, 21), "unmatched");
    check(&samples::ETCD.replacen("\"Return\": 1045", "\"Return\": 1", 1), (1, 1), "before its call");
    check(&samples::ETCD.replacen("\"range\"", "\"leaseRevoke\"", 1), (12, 1), "a lease is revoked");
    check(&samples::ETCD.replacen("\"range\"", "\"dance\"", 1), (12, 1), "type `dance`");
    check(&samples::ETCD.replacen("\"ClientId\": 3", "\"ClientId\": \"x\"", 1), (1, 1), "ClientId is \"x\"");
}

#[test]
fn jsonl_errors_survive_format_detection() {
    let error = read(&samples::ORDEAL.replacen("\"op\":1", "\"op\"1", 1)).expect_err("damaged").to_string();
    assert!(error.contains("line 4, column 16"), "{error}");
    let error =
        read(&samples::ORDEAL.replacen("history\":1", "history\":9", 1)).expect_err("new").to_string();
    assert!(error.contains("history format 9"), "{error}");
    let error = read(&samples::ORDEAL.replacen("\"op\":1", "\"op\":0", 1)).expect_err("twice").to_string();
    assert!(error.contains("line 4, column 1: call #0 comes after call #0"), "{error}");
    let torn = &samples::ORDEAL[..samples::ORDEAL.len() - 10];
    let imported = read(torn).expect("a torn tail is only a warning");
    assert_eq!(imported.loaded.warnings.len(), 1, "{:?}", imported.loaded.warnings);
    assert!(imported.loaded.warnings[0].contains("line 5: the last record is torn"));
}

/// A file truncated at any byte is an error or a shorter history, and never causes a panic.
#[test]
fn any_prefix_is_an_error_or_a_shorter_history() {
    for (format, text) in SAMPLES {
        let whole = read(text).expect("a good file").loaded.history.operations.len();
        for end in 0..text.len() {
            if let Ok(imported) = read_as(&text.as_bytes()[..end], Some(format)) {
                assert!(imported.loaded.history.operations.len() <= whole, "{format} cut at {end}");
            }
        }
    }
    let cut = read_as(&samples::KNOSSOS.as_bytes()[..samples::KNOSSOS.len() - 3], Some(Format::Jepsen));
    assert!(cut.is_err(), "an unterminated vector is an error");
}

/// Records are added in batches of 4,096, while later lines are already being read.
#[test]
fn an_impossible_record_is_reported_at_its_line_and_before_later_damage() {
    let pair = "{:process 0, :type :invoke, :f :read}\n{:process 0, :type :ok, :f :read, :value 1}\n";
    let invoke =
        |process: u32| format!("{{:process {process}, :type :invoke, :f :read, :ordeal/client 7}}\n");
    for (before, after) in [(1, 1), (1, 5000), (2047, 0), (2048, 1), (3000, 1500)] {
        let text = [pair.repeat(before), invoke(1), invoke(2), pair.repeat(after), "]".to_owned()].concat();
        let error = read(&text).expect_err("the client is busy");
        let FormatError::Impossible { place, .. } = error else { panic!("{error}") };
        assert_eq!(place, Place::Text { line: 2 * before + 2, column: 1 });
    }
    check(&format!("{}]", pair.repeat(5000)), (10_001, 1), "unmatched");
}
