//! The meaning of Jepsen histories: each case must get its verdict as EDN, as text, as a log and as JSON.

use std::path::Path;

use ordeal_history::Verdict::{self, Invalid, Unknown, Valid};
use ordeal_history::check::Pipeline;
use ordeal_history::formats::{Conversion, Format, Input};

/// Expands `[process] f argument [> result]; …` into consecutive operations. A result of `?` is an `:info`.
fn render(script: &str, line: impl Fn([&str; 4]) -> String) -> String {
    let operation = |op: &str| {
        let (process, op) = op.split_once(' ').filter(|_| op.starts_with([':', '"'])).unwrap_or(("0", op));
        let (f, values) = op.split_once(' ').expect("a function and a value");
        let (argument, result) = values.split_once(" > ").unwrap_or((values, values));
        let completion =
            if result == "?" { [process, "info", f, argument] } else { [process, "ok", f, result] };
        line([process, "invoke", f, argument]) + &line(completion)
    };
    script.split("; ").map(operation).collect()
}

fn edn([process, kind, f, value]: [&str; 4]) -> String {
    format!("{{:process {process}, :type :{kind}, :f :{f}, :value {value}}}\n")
}

fn text([process, kind, f, value]: [&str; 4]) -> String {
    format!("{process}\t:{kind}\t:{f}\t{value}\n")
}

fn log(parts: [&str; 4]) -> String {
    let noise = "2025-01-02 03:04:05,678{GMT}\tWARN\t[jepsen worker 0] jepsen.core: crashed\n\tat jepsen.util$f.invoke(util.clj:1)";
    format!("{noise}\n2025-01-02 03:04:05,678{{GMT}}\tINFO\t[jepsen worker 0] jepsen.print: {}", text(parts))
}

/// `options` is a model, followed by `=initial` or by `+` or `-` for independent keys.
fn pipeline(path: &Path, options: &str) -> Pipeline {
    let (model, option) = options.split_once(' ').unwrap_or((options, ""));
    let mut input = Input::new(path, None);
    input.initial = option.strip_prefix('=').map(str::to_owned);
    input.independent = ["-", "+"].contains(&option).then_some(option == "+");
    Pipeline::new(input, model.parse().ok()).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns the verdict, and its sentence with the warnings.
fn outcome(content: &str, options: &str) -> Result<(Verdict, String), String> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, content).expect("a file");
    let analysis = pipeline(file.path(), options).run(&|_| {}).map_err(|error| error.to_string())?.analysis;
    Ok((analysis.verdict, analysis.sentence + &analysis.warnings.concat()))
}

#[track_caller]
fn expect(content: &str, options: &str, verdict: Verdict, message: &str) {
    let found = outcome(content, options);
    let start: String = content.chars().take(1_000).collect();
    assert!(
        found.as_ref().is_ok_and(|found| found.0 == verdict && found.1.contains(message)),
        "{options}: {found:?}\n{start}"
    );
}

/// Checks a script whose `@` is replaced by a right and by a wrong value.
#[track_caller]
fn check(options: &str, script: &str, valid: &str, invalid: &str) {
    for (script, verdict) in [(script.replace('@', valid), Valid), (script.replace('@', invalid), Invalid)] {
        let dir = tempfile::tempdir().expect("a directory");
        let (source, output) = (dir.path().join("a"), &dir.path().join("b"));
        for line in [text, log, edn] {
            expect(&render(&script, line), options, verdict, "");
        }
        std::fs::write(&source, render(&script, edn)).expect("a file");
        let Pipeline { input, model, .. } = pipeline(&source, options);
        Conversion { model: Some(&model), keys: &[], faults: &[], to: Format::Elle, output }
            .run(&input)
            .expect("JSON");
        let options = if model.is_key_value() { "kv" } else { options };
        expect(&std::fs::read_to_string(output).expect("JSON"), options, verdict, "");
    }
}

#[test]
fn values_are_compared_structurally() {
    check("kv", "write {:a #{1 2}, :b (3)}; read nil > @", "{:b [3], :a #{2 1}}", "{:b [3], :a #{2}}");
    check("kv", "write #:n{:a 1, :_/b 2}; read nil > @", "{:b 2, :n/a 1}", "{:a 1, :b 2}");
    check("kv", "write 0xff; cas [255N 1.50]; read nil > @", "15e-1", "\"1.5\"");
    check("kv", "write [{:a 1, :b 2} 5]; read [{:b 2, :a 1} nil] > [{:a 1, :b 2} @]", "5", "nil");
    check("set", "add {:a 1, :b 2}; read nil > #{@}", "{:b 2, :a 1}", "");
    check(
        "txn",
        "txn [[:w 1 []] [:w 2 #{1 2}]]; txn [[:r 1 nil] [:r 2 nil]] > [[:r 1 @] [:r 2 #{2 1}]]",
        "()",
        "nil",
    );
    check("append", "append \"1\"; append \"2\"; read nil > @", "\"12\"", "\"21\"");
    check("append", "append 1; append 2; read nil > @", "[1 2]", "[12]");
}

#[test]
fn pairs_are_distinguished_from_independent_keys() {
    check("kv", "write [1 2]; write [3 4]; read nil > @", "[3 4]", "[1 2]");
    check("kv", "write [1 2]; cas [[1 2] [3 nil]]; read nil > @", "[3 nil]", "[1 2]");
    check("kv", "write [1 [2 3]]; write [4 5]; read [1 nil] > [1 @]", "[2 3]", "5");
    check("kv +", "write [1 2]; write [3 4]; read nil > @", "[1 2]", "[1 4]");
    check("kv", "write [1 2]; read [3 nil] > [3 nil]; read [@ nil] > nil", "3", "1");
    check("set +", "add [0 1]; read [0 nil] > @", "[1]", "[]");
    expect(&render("add [0 1]; read [0 nil] > [1]", edn), "set", Invalid, "--independent yes");
    check("kv -", "write [1 2]; write [3 4]; read @", "[3 4]", "[1 2]");
    check("set", "add [1 2]; add [3 4]; read nil > @", "[[1 2] [3 4]]", "[[1 2]]");
    check("counter", "add [1 2]; add [3 4]; read [1 nil] > [1 @]", "2", "6");
    check("queue", "enqueue [1 2]; enqueue [3 4]; dequeue [3 nil] > [3 @]", "4", "2");
    check("queue", "enqueue [1 2]; enqueue [3 4]; dequeue nil > @", "[1 2]", "[3 4]");
    check("mutex", "acquire [1 nil]; acquire [@ nil]", "2", "1");
    check("bank=5,0", "transfer [1 {:from 0, :to 1, :amount 2}]; read [@ nil] > [@ {0 5, 1 0}]", "2", "1");
    check("txn", "txn [1 [[:w :x 1]]]; txn [@ [[:r :x nil]]]", "2", "1");
}

#[test]
fn evidence_far_into_the_file_counts() {
    check("kv", &("write [1 2]; ".repeat(3_000) + "write [3 4]; read nil > @"), "[3 4]", "[1 2]");
    check("kv", &("read nil; ".repeat(3_000) + "write 1; cas [1 nil]; read nil > @"), "nil", "1");
}

#[test]
fn the_value_of_a_completion_counts() {
    check("kv", "write 1 > 2; read nil > @", "2", "1");
    check("kv", "write 1 > nil; write 2 > :ok; read nil > @", "2", "nil");
    check("kv", "write [7 nil] > [7 2]; cas [7 [2 nil]] > [7 [2 3]]; read [7 nil] > [7 @]", "3", "nil");
    check("kv", "cas nil > [nil 1]; read nil > @", "1", "nil");
    check("set", "add nil > 4; read nil > @", "[4]", "[]");
    check("queue", "enqueue nil > 4; dequeue nil > @", "4", "nil");
    for model in ["kv", "txn", "rw-register"] {
        check(model, "txn [[:w 1 nil]] > [[:w 1 4]]; txn [[:r 1 nil]] > [[:r 1 @]]", "4", "nil");
    }
}

#[test]
fn named_processes_are_clients() {
    check("kv", "\"a\" write 1 > ?; :b read nil > 1; :nemesis start nil; :nemesis read nil > @", "1", "nil");
    check("set", "add 1; :final read nil > @", "[1]", "[]");
    check("lock", ":a acquire nil; :@ release nil", "a", "b");
    check("mutex", ":a acquire nil; :b @ nil", "release", "acquire");
    check("list-append", "txn [[:append 1 1]]; :b txn [[:r 1 nil]] > [[:r 1 @]]", "[1]", "[]");
}

#[test]
fn a_counter_that_is_read_as_nil_is_zero() {
    for model in ["counter", "counter-bounds"] {
        check(model, "read nil > nil; add 3; read nil > @", "3", "nil");
    }
    check("counter", "add [1 2]; read [@ nil] > [@ nil]", "7", "1");
}

#[test]
fn every_model_takes_an_initial_value() {
    check("kv =0", "write [1 5]; read [2 nil] > [2 @]", "0", "nil");
    check("kv =0", "cas [0 nil]; read nil > @", "nil", "0");
    check("append =a", "append \"b\"; read nil > @", "\"ab\"", "\"b\"");
    check("counter =-3", "add 1; read nil > @", "-2", "1");
    check("set =[1]", "add 2; read nil > @", "[1 2]", "[2]");
    check("queue =[1]", "enqueue 2; dequeue nil > @", "1", "2");
    check("mutex =true", "@ nil", "release", "acquire");
    check("bank =[1,2]", "read nil > {0 1, 1 @}", "2", "3");
    check("txn ={:x 1, :y 2}", "txn [[:r :x 1] [:r :y @]]", "2", "1");
    check("rw-register =0", "txn [[:r :x @] [:w :x 1]]", "0", "nil");
    for (model, script) in [("kv", "cas [7 1]"), ("counter", "read nil > 7"), ("txn", "txn [[:r 1 7]]")] {
        expect(&render(script, edn), model, Invalid, "--initial 7");
    }
    assert!(
        !outcome(&render("read nil > 7; read nil > 8", edn), "kv")
            .expect("a verdict")
            .1
            .contains("--initial")
    );
}

#[test]
fn versions_and_drains_are_checked() {
    check(
        "kv",
        "write [0 [nil 6]] > [0 [1 6]]; write [0 [nil 6]] > ?; read [0 [nil nil]] > [0 [@ 6]]",
        "2",
        "3",
    );
    check("kv", "write [nil 6] > [5 6]; write [nil 7] > [@ 7]; read [nil nil] > [@ 7]", "9", "4");
    check("queue", "enqueue 1; enqueue 2; drain nil > @", "[1 2]", "[2 1]");
    check("queue", "enqueue 1; enqueue 2; drain nil > @", "[1 2]", "[1]");
    check("queue", "enqueue 1; enqueue 2; enqueue 3; :a drain nil > ?; drain nil > @", "[3]", "[3 1]");
    let drains = [
        ["1", "invoke", "drain", "nil"],
        ["2", "invoke", "drain", "nil"],
        ["1", "ok", "drain", "[1 3]"],
        ["2", "ok", "drain", "[2]"],
    ];
    expect(&(render("enqueue 1; enqueue 2; enqueue 3", edn) + &drains.map(edn).concat()), "queue", Valid, "");
}

#[test]
fn omitted_operations_make_the_verdict_unknown() {
    expect(&render("write 1; :auditor scan nil > 2", edn), "kv", Unknown, ":scan by :auditor");
    expect(&render("add 1; :auditor scan nil > 2", edn), "set", Unknown, ":scan by :auditor");
    expect(&render("read [1 nil] > [2 nil]", edn), "kv", Unknown, "another key");
    expect(&(render("write 1", log) + "my.logger: 1\t:ok\t:read\t2\n"), "kv", Unknown, "unknown prefix");
    for (model, f) in [("kv", "write"), ("kv", "read"), ("set", "add"), ("queue", "dequeue"), ("txn", "txn")]
    {
        let content = render(&format!("{f} 1"), edn).replace(":value", ":val");
        assert!(outcome(&content, model).expect_err(f).contains(":value"));
    }
}

#[test]
fn all_that_clojure_prints_is_read() {
    let errors = [
        r#"#error {:cause "x" :via [{:type a.B$C :at [a.b$c invoke "b.clj" -1]}]}"#,
        r#"[#"a\"\d" #'a/b #<Atom@1f: #<X a->b>> #object["[B" 0x1f "[B@1f"] #uuid "1" ^:m x #=(a) ##NaN 2r11]"#,
        r#"{:a b c, :host 10.0.0.1, :s "\ud800", "Input" :key}"#,
    ];
    for error in errors {
        let content = render("write 1; read nil > 1", edn).replace('}', &format!(", :error {error}}}"));
        expect(&content, "kv", Valid, "2 operations");
    }
}

#[test]
fn a_counterexample_quotes_the_times_of_the_file() {
    for (model, script) in [("kv", "write 1; read nil"), ("counter", "add 1; read nil > 0")] {
        let content = render(script, edn);
        let timed = content.lines().zip([8, 9, 4, 5]).enumerate().map(|(index, (line, time))| {
            line.replace('}', &format!(" :index {index} :time {time}000000000}}"))
        });
        expect(&timed.collect::<String>(), model, Invalid, "5.000 s");
    }
}
