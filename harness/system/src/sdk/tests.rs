//! The rules of the SDK protocol, and its bounds.

use serde_json::{Value, json};

use super::*;

fn report(kind: &str, message: &str, [hit, must_hit, condition]: [bool; 3], details: &Value) -> String {
    let location = json!({"file": "app.go", "begin_line": 7});
    let report = json!({"id": message, "message": message, "assert_type": kind, "hit": hit, "must_hit": must_hit,
        "condition": condition, "location": location, "details": details});
    format!("{}\n", json!({"antithesis_assert": report}))
}

/// Writes each text over the one before, with a poll in between.
fn collect(texts: &[&str]) -> Assertions {
    let dir = tempfile::tempdir().unwrap();
    let collector = Collector::new(&dir.path().join("sdk"), Instant::now()).unwrap();
    let outlet = collector.open("n1", "n1".to_owned(), true).unwrap().unwrap();
    for text in texts {
        fs::write(outlet.dir().join(FILES[0]), text).unwrap();
        collector.poll();
    }
    collector.close()
}

#[test]
fn each_kind_fails_or_is_covered_by_its_own_rule() {
    for (kind, flags, fails, situation) in [
        ("always", [true, true, true], false, Some(true)),
        ("always", [true, true, false], true, Some(true)),
        ("always", [false, true, false], false, Some(false)),
        ("always", [true, false, false], true, None),
        ("always", [false, false, false], false, None),
        ("sometimes", [true, true, false], false, Some(false)),
        ("sometimes", [true, true, true], false, Some(true)),
        ("sometimes", [false, true, true], false, Some(false)),
        ("reachability", [false, true, true], false, Some(false)),
        ("reachability", [true, true, true], false, Some(true)),
        ("reachability", [false, false, false], false, None),
        ("reachability", [true, false, true], true, None),
    ] {
        let found = collect(&[&report(kind, "m", flags, &Value::Null)]);
        let result = (!found.failures().is_empty(), found.situations().next().map(|it| it.1));
        assert_eq!(result, (fails, situation), "{kind} {flags:?}");
    }
}

#[test]
fn a_failure_counts_whatever_surrounds_it() {
    let failure = |details: &Value| report("always", "a\u{1b}[2J\nb", [true, true, false], details);
    let deep =
        failure(&json!("DEEP")).replace("\"DEEP\"", &format!("{}{}", "[".repeat(500), "]".repeat(500)));
    let many =
        String::from_iter((0..3_000).map(|at| report("sometimes", &at.to_string(), [true; 3], &Value::Null)));
    let (plain, earlier) = (failure(&Value::Null), report("always", "first", [true; 3], &Value::Null));
    let cases: [&[&str]; 7] = [
        &[&failure(&json!({"big": "x".repeat(5 << 20)}))],
        &[&deep],
        &[&format!("{many}{plain}")],
        &[&format!("{}\n[1]\n\u{0}\u{0}{plain}", "x".repeat(20 << 20))],
        &[plain.trim_end()],
        &[&earlier, &format!("{plain}{earlier}")],
        &[&plain, ""],
    ];
    for (at, texts) in cases.into_iter().enumerate() {
        let found = collect(texts);
        let [(assertion, failure)] = found.failures()[..] else { panic!("case {at}") };
        assert!(!assertion.message.contains(char::is_control) && failure.details.len() < 3_000, "case {at}");
        assert_eq!((&*assertion.location, found.unreadable), ("app.go:7", 0), "case {at}");
        assert!(found.all.len() <= ASSERTIONS_MAX + 1, "case {at}");
    }
}

#[test]
fn an_assertion_that_cannot_be_read_is_counted() {
    let huge = report("always", "m", [true, true, false], &json!("x".repeat(line::BYTES_MAX)));
    let unknown = report("eventually", "m", [true; 3], &Value::Null);
    let found =
        collect(&[&format!("{huge}{unknown}{{\"antithesis_assert\": 1}}\n{{\"my_event\": 1}}\nnoise\n")]);
    assert_eq!((found.unreadable, found.all.len()), (3, 0));
    assert!(found.first_unreadable.unwrap().len() < 500);
}

#[test]
fn a_failure_counts_although_its_values_are_no_json() {
    let failure =
        report("always", "MESSAGE", [true, true, false], &json!({"lag": "VALUE", "text": "nan \\\" inf"}));
    for word in ["Infinity", "-Infinity", "NaN", "-nan", "inf", "+Inf", "-nan(ind)", "0x1p+3"] {
        let found = collect(&[&failure.replace("\"VALUE\"", &format!("[{word}, 1]"))]);
        let [(_, failure)] = found.failures()[..] else { panic!("{word}: {found:?}") };
        let details: Value = serde_json::from_str(&failure.details).unwrap();
        assert_eq!(details, json!({"lag": [word, 1], "text": "nan \\\" inf"}));
    }
    for (written, message) in
        [(r"a\udc80 \ud83d\ude00", "a\u{fffd} \u{1f600}"), (r"\ud83d", "\u{fffd}"), ("é\tb", "é")]
    {
        let found = collect(&[&failure.replace("MESSAGE", written)]);
        let [(assertion, _)] = found.failures()[..] else { panic!("{written}: {found:?}") };
        assert!(assertion.message.starts_with(message), "{assertion:?}");
    }
}

#[test]
fn a_failure_that_is_cut_anywhere_is_unreadable() {
    let failure = report("always", "é", [true, true, false], &json!({"lag": 1.5}));
    for (length, _) in failure.trim_end().char_indices().skip(1) {
        let line = Line::parse(&failure.as_bytes()[..length]);
        assert!(matches!(line, Line::Unreadable(_)), "{}", &failure[..length]);
    }
    assert!(matches!(Line::parse(&failure.as_bytes()[9..]), Line::Unreadable(_)));
}

#[test]
fn a_placeholder_is_no_location() {
    for file in ["file", "*file*"] {
        let line = report("always", "m", [true; 3], &Value::Null).replace("app.go", file);
        assert_eq!(collect(&[&line.replace(":7", ":0")]).all[0].location, "");
    }
}

/// Each start of a node writes its texts over each other, into a plain file.
#[test]
fn the_signs_of_lost_lines_are_counted() {
    let greeting_of = |name: &str, version: &str| {
        format!("{}\n", json!({"antithesis_sdk": {"language": {"name": name}, "sdk_version": version}}))
    };
    let greeting = |name: &str| greeting_of(name, "0.7.0");
    let go = greeting("Go") + &report("always", "m", [true; 3], &Value::Null);
    let java = greeting("Java");
    let cpp = greeting("C++");
    let full_buffer = format!("{cpp:\n<4096}");
    let cases: [(&[&[&str]], u64); 13] = [
        (&[&[]], 0),
        (&[&[""], &[""]], 2),
        (&[&[""], &[&cpp]], 1),
        (&[&[&full_buffer]], 1),
        (&[&[""], &[&go]], 0),
        (&[&[&go, &go]], 1),
        (&[&[&java, &java]], 0),
        (&[&[&greeting("Go")]], 1),
        (&[&[&greeting_of("Go", "0.8.0")]], 0),
        (&[&[&greeting_of("Go", "0.10.1")]], 0),
        (&[&[&greeting_of("Go", "1.0.0")]], 0),
        (&[&["{}\n", "[]\n"]], 1),
        (&[&[&go, "", &go]], 1),
    ];
    for (starts, expected) in cases {
        let dir = tempfile::tempdir().unwrap();
        let collector = Collector::new(&dir.path().join("sdk"), Instant::now()).unwrap();
        for texts in starts {
            let outlet = collector.open("n1", "n1".to_owned(), true).unwrap().unwrap();
            for text in *texts {
                fs::write(outlet.dir().join(FILES[1]), text).unwrap();
                collector.poll();
                assert!(collector.setup().has_sdk, "{starts:?}");
            }
        }
        let found = collector.close();
        assert_eq!(
            (found.incomplete, found.first_incomplete.is_some()),
            (expected, expected > 0),
            "{starts:?}"
        );
    }
}

#[test]
fn only_regular_files_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let collector = Collector::new(&dir.path().join("sdk"), Instant::now()).unwrap();
    let outlet = collector.open("n1", "n1".to_owned(), true).unwrap().unwrap();
    fs::write(dir.path().join("other"), report("always", "m", [true, true, false], &Value::Null)).unwrap();
    std::os::unix::fs::symlink(dir.path().join("other"), outlet.dir().join(FILES[0])).unwrap();
    nix::unistd::mkfifo(&outlet.dir().join(FILES[1]), nix::sys::stat::Mode::S_IRWXU).unwrap();
    assert!(collector.close().is_empty());
}
