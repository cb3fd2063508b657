//! A conversion changes no verdict without a warning.

use ordeal_history::formats::{Conversion, Format, Input};

use super::oracle::{FINAL_FROM_NS, PROMISES, arbitrary};
use super::{check_file, write};
use crate::checker::script::history;

#[test]
fn every_verdict_survives_a_chain_of_conversions() {
    test_support::check_on_this_thread();
    for seed in 0..100 {
        let (dir, script) = (tempfile::tempdir().expect("a directory"), arbitrary(seed));
        let (mut path, mut from_ns) = (dir.path().join("run"), Some(FINAL_FROM_NS));
        write(&history(&script), &path);
        let expected = PROMISES.map(|promise| check_file(&path, promise, from_ns).verdict);
        for to in [Format::Jepsen, Format::Ordeal, Format::Elle, Format::Binary, Format::JepsenText] {
            let output = dir.path().join(to.name());
            let conversion = Conversion { model: None, keys: &[], faults: &[], to, output: &output };
            let converted = conversion.run_with_final_reads(&Input::new(&path, None), from_ns.take());
            let warnings = converted.expect("a conversion").warnings.join("\n");
            assert_eq!(warnings.contains("final"), to == Format::JepsenText, "{to}: {warnings}");
            if to != Format::JepsenText {
                assert_eq!(
                    PROMISES.map(|promise| check_file(&output, promise, None).verdict),
                    expected,
                    "{to}\n{script}"
                );
            }
            path = output;
        }
    }
}

#[test]
fn values_that_json_merges_get_a_warning() {
    for (written, read, is_merged) in [(":a", "\"a\"", true), ("1", "1.0", true), (":a", "\"b\"", false)] {
        let dir = tempfile::tempdir().expect("a directory");
        let [path, output] = ["old", "new"].map(|name| dir.path().join(name));
        let entries = [
            ("invoke", "write", written),
            ("ok", "write", written),
            ("invoke", "read", "nil"),
            ("ok", "read", read),
        ];
        let lines =
            entries.map(|(kind, f, value)| format!("{{:process 0 :type :{kind} :f :{f} :value {value}}}\n"));
        std::fs::write(&path, lines.concat()).expect("a file");
        let conversion =
            Conversion { model: None, keys: &[], faults: &[], to: Format::Elle, output: &output };
        let warnings = conversion.run(&Input::new(&path, None)).expect("a conversion").warnings;
        assert_eq!(warnings.concat().contains("another verdict"), is_merged, "{read}: {warnings:?}");
    }
}
