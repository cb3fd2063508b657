//! Each model finds the last sighting and the first miss in a short history.

use ordeal_history::check::Violation;
use ordeal_history::models::ModelKind;
use ordeal_system::op::{Completion, Op};
use ordeal_workload::Operation;
use serde_json::{Value, json};

use super::ObjectTrace;

const SECOND_NS: u64 = 1_000_000_000;

/// Each step is `NODE FUNCTION ARGUMENT RESULT`, with the last two in JSON, and may end with `final`. Step `i` runs at second `i`.
fn operations(steps: &str) -> Vec<Operation> {
    let operation = |(id, step): (u64, &str)| {
        let words = Vec::from_iter(step.split_whitespace());
        let [argument, result] = [2, 3].map(|at| serde_json::from_str::<Value>(words[at]).unwrap());
        Operation {
            id,
            process: 0,
            op: Op::new(words[1], argument).on(json!("s0")),
            completion: Completion::Ok(result),
            invoked_ns: id * SECOND_NS,
            returned_ns: Some(id * SECOND_NS + 1),
            node: Some(words[0].to_owned()),
            is_final: words.get(4) == Some(&"final"),
            is_error_expected: false,
        }
    };
    (0..).zip(steps.split(';')).map(operation).collect()
}

/// Returns the steps of the last sighting and the first miss.
fn bracket(model: &ModelKind, kind: &'static str, cited: &[u64], steps: &str) -> Option<(u64, u64)> {
    let violation = Violation::new(kind, String::new(), cited.to_vec());
    let interval = ObjectTrace::of(model, &violation, &operations(steps))?.interval;
    Some((interval.from_ns / SECOND_NS, interval.until_ns / SECOND_NS))
}

#[test]
fn an_element_of_a_set_is_followed_to_the_start_of_its_last_series_of_misses() {
    let lagging =
        "n1 add 7 7; n2 read null []; n2 read null [7]; n1 read null [7]; n2 read null []; n2 read null []";
    let removed = "n1 add 7 7; n1 remove 7 7; n1 read null []; n1 read null [7]; n1 read null [7]";
    for (kind, cited, steps, expected) in [
        ("lost element", &[0, 5][..], lagging, Some((3, 4))),
        ("divergent replicas", &[5, 3, 0], lagging, Some((2, 4))),
        ("nonmonotonic read", &[5, 2], lagging, Some((2, 4))),
        ("stale read", &[1, 0], lagging, Some((0, 1))),
        ("resurrected element", &[4, 1], removed, Some((2, 3))),
        ("phantom element", &[4], lagging, Some((2, 4))),
        ("incomparable reads", &[4, 3], lagging, None),
        ("lost element", &[99], lagging, None),
    ] {
        assert_eq!(bracket(&ModelKind::SetFull, kind, cited, steps), expected, "{kind}");
    }
}

#[test]
fn a_sighting_on_another_node_does_not_clear_the_faults_during_a_removal() {
    let start = "n1 add 7 7; n1 remove 7 7; n1 read null []; n2 read null [7]; n1 read null []";
    let kind = "resurrected element";
    let skipped = format!("{start}; n2 read null [7] final");
    assert_eq!(bracket(&ModelKind::SetFull, kind, &[5, 1], &skipped), Some((1, 3)));
    // In a quorum store, the replica that missed it shows through any node.
    let spread = format!("{start}; n1 read null [7] final");
    assert_eq!(bracket(&ModelKind::SetFull, kind, &[5, 1], &spread), Some((1, 5)));
}

#[test]
fn a_loss_of_many_elements_comes_after_the_last_of_them() {
    let lost = |end: &str| {
        let steps = format!("n1 add 1 1; n1 read null [1]; n1 add 2 2; n2 read null []; n2 add 3 3; {end}");
        bracket(&ModelKind::SetFull, "lost element", &[0, 5], &steps)
    };
    assert_eq!(lost("n2 read null [3] final"), Some((2, 3)));
    assert_eq!(lost("n2 read null [] final"), Some((0, 3)), "n2 may have stopped at the first");
    assert_eq!(lost("n2 read null [2,3] final"), Some((0, 3)), "the second was only late");
}

#[test]
fn a_read_of_a_log_that_starts_after_the_message_does_not_miss_it() {
    let steps =
        r#"n1 append 7 {"offset":0}; n1 read 0 [[0,7]]; n1 read 1 []; n1 read 0 [[0,8]]; n1 read 0 [[0,8]]"#;
    assert_eq!(bracket(&ModelKind::Log, "lost message", &[0, 4], steps), Some((1, 3)));
}

#[test]
fn a_counter_is_followed_to_the_first_read_of_its_deficit() {
    let steps = "n1 add 2 2; n1 read null 2; n1 read null null; n1 add 3 3; n1 read null 3; n1 read null 0";
    assert_eq!(bracket(&ModelKind::CounterBounds, "lost add", &[5], steps), Some((1, 2)));
    let with_negative = steps.replace("add 3 3", "add -3 -3");
    assert_eq!(bracket(&ModelKind::PnCounter, "wrong final value", &[5], &with_negative), None);
}

#[test]
fn a_message_is_missed_once_it_is_more_overdue_than_any_that_arrived() {
    let lost = |before: &str| {
        let steps = format!(
            "{before}; n1 enqueue 7 7; n1 enqueue 8 8; n1 dequeue null 8; n1 dequeue null null; n1 drain null []"
        );
        bracket(&ModelKind::TotalQueue, "lost message", &[4, 8], &steps)
    };
    assert_eq!(lost("n1 enqueue 1 1; n1 enqueue 2 2; n1 dequeue null 1; n1 dequeue null 2"), Some((4, 6)));
    assert_eq!(lost("n1 enqueue 1 1; n1 enqueue 2 2; n1 dequeue null 2; n1 dequeue null 1"), Some((4, 7)));

    let unacked = "n1 enqueue 7 7; n1 dequeue null 7; n1 dequeue null null; n1 drain null []";
    assert_eq!(bracket(&ModelKind::TotalQueue, "lost message", &[0, 3, 1], unacked), Some((1, 3)));
    let passed = "n1 enqueue 7 7; n1 dequeue null 7; n1 enqueue 8 8; n1 dequeue null 8; n1 dequeue null 8; n1 drain null [8]";
    assert_eq!(bracket(&ModelKind::TotalQueue, "lost message", &[0, 5, 1], passed), Some((1, 4)));
}
