//! Histories as Jepsen and Maelstrom record them, those that observe nothing, and the promises in their files.

use ordeal_history::check::{Analysis, Pipeline};
use ordeal_history::formats::Input;

/// Expands `f argument [> result]; …` into consecutive operations, each of process 0 unless it starts with a
/// number. A result of `?` is an `:info` and one of `!` a `:fail`. Text after ` | ` adds fields.
fn render(script: &str) -> String {
    let operation = |op: &str| {
        let (process, op) =
            op.split_once(' ').filter(|_| op.starts_with(char::is_numeric)).unwrap_or(("0", op));
        let (op, fields) = op.split_once(" | ").unwrap_or((op, ""));
        let (f, values) = op.split_once(' ').expect("a function and a value");
        let (argument, result) = values.split_once(" > ").unwrap_or((values, values));
        let line = |kind, value| {
            format!("{{:process {process}, :type :{kind}, :f :{f}, :value {value} {fields}}}\n")
        };
        line("invoke", argument)
            + &match result {
                "?" => line("info", argument),
                "!" => line("fail", argument),
                _ => line("ok", result),
            }
    };
    script.split("; ").map(operation).collect()
}

/// `options` is a model, followed by consistency models, `=initial` or `negative`.
fn check(options: &str, script: &str) -> Result<Analysis, String> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, render(script)).expect("a file");
    let mut words = options.split(' ');
    let model = words.next().map(|name| name.parse().expect("a model"));
    let mut pipeline = Pipeline::new(Input::new(file.path(), None), model).expect("a pipeline");
    for word in words {
        match word.strip_prefix('=') {
            Some(initial) => pipeline.input.initial = Some(initial.to_owned()),
            None if word == "negative" => pipeline.negative_balances = true,
            None => pipeline.consistency_models.push(word.parse().expect("a consistency model")),
        }
    }
    Ok(pipeline.run(&|_| {}).map_err(|error| error.to_string())?.analysis)
}

/// Each case has options, a script, and the kind of the first violation, the verdict or `error`.
fn expect(cases: &[(&str, &str, &str)]) {
    let mismatches = cases.iter().filter_map(|&(options, script, expected)| {
        let result = check(options, script);
        let found = result.as_ref().map_or("error".to_owned(), |analysis| {
            analysis.violations.first().map_or(analysis.verdict.to_string(), |first| first.kind.to_owned())
        });
        (found != expected).then(|| format!("{options}: {script}: {:?}", result.map(|it| it.sentence)))
    });
    assert_eq!(mismatches.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_history_that_observes_nothing_is_unknown_in_every_model() {
    let transfer = "transfer {:from 0, :to 1, :amount 1}; read nil > ?";
    let cases = [
        ("key-value", "write 1; read nil > ?"),
        ("key-value durable", "write 1; read nil > !"),
        ("key-value sequential", "write 1; read nil > !"),
        ("append", "append 1; read nil > !"),
        ("versioned-register", "write [nil 1] > ?; read [nil nil] > !"),
        ("set", "add 1; read nil > ?"),
        ("set-full", "add 1; read nil > ?"),
        ("g-set", "add 1; read nil > ?"),
        ("counter", "add 1; read nil > !"),
        ("counter-bounds", "add 1; read nil > !"),
        ("pn-counter", "add 1; read nil > !"),
        ("queue", "enqueue 1; dequeue nil > ?"),
        ("total-queue", "enqueue 1; dequeue nil > ?"),
        ("lock", "acquire nil > !"),
        ("mutex", "acquire nil > ?"),
        ("fenced-lock", "acquire nil > ?"),
        ("bank=1,1", transfer),
        ("bank-total", transfer),
        ("list-append", "txn [[:append 1 1]]; txn [[:r 1 nil]] > ?"),
        ("rw-register", "txn [[:w 1 1]]; txn [[:r 1 nil]] > !"),
        ("txn", "txn [[:w 1 1]]; txn [[:w 1 1]]; txn [[:r 1 nil]] > !"),
        ("unique-ids", "generate nil > !"),
        ("echo", "echo 1 > ?"),
        ("kafka", "send [[:send 1 7]] > [[:send 1 [0 7]]]; poll [[:poll]] > !"),
    ];
    expect(&cases.map(|(options, script)| (options, script, "unknown")));
}

#[test]
fn false_is_a_refusal() {
    expect(&[
        ("cas-register", "write 1; cas [1 2] > false; read nil > 2", "invalid"),
        ("cas-register", "write 1; cas [3 2] > false; read nil > 1", "valid"),
        ("cas-register", "write 1; cas [1 2] > true; read nil > 2", "valid"),
        ("cas-register", "write true; cas [true false]; read nil > false", "valid"),
        ("cas-register", "write [:k 1]; cas [:k [1 2]] > [:k false]; read [:k nil] > [:k 2]", "invalid"),
        ("cas-register", "write [:k 1]; cas [:k [3 2]] > false; read [:k nil] > [:k 1]", "valid"),
        ("cas-register durable", "write 1; cas [1 2] > false; read nil > 2", "failed write visible"),
        ("mutex", "acquire nil > true; 1 acquire nil > false", "valid"),
    ]);
}

#[test]
fn a_cas_may_name_its_key_first() {
    expect(&[
        ("key-value", "write [:k 1]; cas [:k 1 2]; read [:k nil] > [:k 2]", "valid"),
        ("key-value", "write [:k 1]; cas [:k 1 2]; read [:k nil] > [:k 1]", "invalid"),
        ("key-value", "cas [7 nil 2]; cas [7 3 4] > !; cas [7 2 5] > ?; read [7 nil] > [7 5]", "valid"),
    ]);
}

#[test]
fn an_echo_may_be_the_whole_reply() {
    expect(&[
        ("echo", r#"echo "a" > {:type "echo_ok", :echo "a", :in_reply_to 1}"#, "valid"),
        ("echo", r#"echo "a" > {:type "echo_ok", :echo "b", :in_reply_to 1}"#, "wrong echo"),
        ("echo", r#"echo "a" > {:type "echo", :echo "a"}"#, "wrong echo"),
    ]);
}

#[test]
fn kafka_has_the_rules_of_jepsen() {
    let send = |offset, message| format!("send [[:send 1 {message}]] > [[:send 1 [{offset} {message}]]]");
    let poll = |process, pairs| format!("{process} poll [[:poll]] > [[:poll {{1 [{pairs}]}}]]");
    let sent = format!("{}; {}; {}", send(0, 7), send(2, 8), send(3, 9));
    let all = poll(2, "[0 7] [2 8] [3 9]");
    let (first, last) = (poll(1, "[0 7]"), poll(1, "[3 9]"));
    let cases = [
        (format!("{sent}; 2 assign [1]; {all}; 2 crash nil > ?"), "valid"),
        (format!("{sent}; {first}"), "unseen message"),
        (format!("{sent}; {first}; 1 assign [5]; 1 assign [1]; {last}"), "lost message"),
        (format!("{sent}; {all}; {first}; {last}"), "poll skip"),
        (format!("{sent}; {all}; {first}; 1 assign [1 5]; {last}"), "poll skip"),
        (format!("{sent}; {all}; {last}; {first}"), "nonmonotonic poll"),
        (format!("{sent}; {all}; {last}; 1 assign [1] | :seek-to-beginning? true; {first}"), "valid"),
        (format!("{sent}; {all}; 1 subscribe [1]; {last}; {first}"), "valid"),
        (format!("send [[:send 1 7]] > !; {first}"), "failed send visible"),
        (format!("txn [[:send 1 7] [:poll]] > !; {first}"), "failed send visible"),
        (format!("send [[:send 1 7]] > ?; {first}"), "valid"),
        (
            "txn [[:send 1 7] [:poll]] > [[:send 1 [0 7]] [:poll {1 [[0 6]]}]]".to_owned(),
            "inconsistent offset",
        ),
        (
            r#"send 7 > {:offset 0} | :key "a"; poll {"b" 0} > {}; poll {"a" 0} > ? | :final? true"#
                .to_owned(),
            "unseen message",
        ),
    ];
    expect(&cases.each_ref().map(|(script, expected)| ("kafka", script.as_str(), *expected)));
}

#[test]
fn kafka_transactions_may_not_poll_each_other() {
    let txn = |process, key, polled| {
        format!(
            "{process} txn [[:send {key} 7] [:poll]] > [[:send {key} [0 7]] [:poll {{{polled} [[0 7]]}}]]"
        )
    };
    let all = "9 poll [[:poll]] > [[:poll {1 [[0 7]], 2 [[0 7]], 3 [[0 7]]}]]";
    let plain = "8 send [[:send 3 7]] > [[:send 3 [0 7]]]";
    let cases = [
        (format!("{plain}; {}; {}; {all}", txn(0, 1, 2), txn(1, 2, 1)), "G1c"),
        (format!("{}; {}; {}; {all}", txn(0, 1, 2), txn(1, 2, 3), txn(2, 3, 1)), "G1c"),
        (format!("{plain}; {}; {}; {all}", txn(0, 1, 3), txn(1, 2, 1)), "valid"),
        // The message of key 2 may come from its first send.
        (format!("{plain}; 7 send [[:send 2 7]] > ?; {}; {}; {all}", txn(0, 1, 2), txn(1, 2, 1)), "valid"),
    ];
    expect(&cases.each_ref().map(|(script, expected)| ("kafka", script.as_str(), *expected)));
}

#[test]
fn an_impossible_balance_is_a_violation() {
    let overdraft = "transfer {:from 1, :to 0, :amount 2}; read nil > {0 7, 1 -2}";
    expect(&[
        ("bank=5,0", "read nil > {0 5, 1 nil}", "missing balance"),
        ("bank=5,0", "read nil > [5 nil]", "missing balance"),
        ("bank=5,0", "read nil > {0 5, 1 0, 2 0}", "unexpected account"),
        ("bank=5,0", overdraft, "invalid"),
        ("bank=5,0 negative", overdraft, "valid"),
        ("bank=5,0 negative", "read nil > {0 7, 1 -3}", "wrong total"),
        ("set negative", "add 1", "error"),
    ]);
}

#[test]
fn no_hint_offers_a_torn_state_as_the_initial_value() {
    let has_hint =
        |script| check("bank=5,5", script).expect("a verdict").warnings.concat().contains("--initial");
    assert!(has_hint("read nil > {0 10, 1 0}"));
    assert!(!has_hint("read nil > {0 3, 1 5}"));
    assert!(!has_hint("transfer {:from 0, :to 1, :amount 2} > ?; 1 read nil > {0 4, 1 6}"));
}

#[test]
fn each_model_checks_or_refuses_a_promise() {
    let stale = "write 1; write 2; 1 read nil > 1; 1 read nil > 2";
    let stale_txn = "txn [[:append 1 1]]; 1 txn [[:r 1 nil]]; 1 txn [[:r 1 nil]] > [[:r 1 [1]]]";
    let stale_set = "add 1; 1 read nil > []; 1 read nil > [1]";
    expect(&[
        ("register linearizable", stale, "invalid"),
        ("register sequential", stale, "valid"),
        ("register durable", stale, "valid"),
        ("register serializable", stale, "error"),
        ("list-append linearizable", stale_txn, "invalid"),
        ("list-append sequential", stale_txn, "valid"),
        ("list-append durable", stale_txn, "error"),
        ("txn linearizable", "txn [[:w 1 1]]; txn [[:w 1 1]]; txn [[:r 1 nil]] > [[:r 1 1]]", "valid"),
        ("set linearizable", stale_set, "invalid"),
        ("set durable", stale_set, "valid"),
        ("mutex durable", "acquire nil", "error"),
    ]);
}

#[test]
fn marks_and_initial_values_apply_to_weaker_promises() {
    let finals = "write 1; write 2; 1 read nil > 1 | :final? true; 2 read nil > 2 | :final? true";
    expect(&[
        ("register durable", finals, "divergent replicas"),
        ("register durable =0", finals, "divergent replicas"),
        ("register durable", "read nil > 0", "phantom"),
        ("register durable =0", "read nil > nil", "phantom"),
        ("register sequential =0", "write 1; 1 read nil > 0; 1 read nil > 1", "valid"),
    ]);
    let lost = check("register durable =0", "write 1; read nil > 0").expect("a verdict");
    assert_eq!((lost.counterexample, lost.counts.operations), (vec![1, 0], 2));
}
