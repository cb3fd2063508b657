//! Stories of operations at two nodes, and what the record makes of them.

use ordeal_history::{Answer, Call, Claim};
use ordeal_system::op::Value;

use super::*;

const STEP: Duration = Duration::from_millis(100);
const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

struct Story {
    progress: Progress,
    start: Instant,
    now: Instant,
}

impl Story {
    /// Each node has one operation in each step, and a capital is a success. They are reads (R) and writes (W) of one key,
    /// a read (O) and a write (X) of another, a delete (D), a dequeue (Q), one that finds nothing (E), a compare-and-set
    /// that finds another value (M), or none (-).
    fn of(nodes: &[&str]) -> Story {
        let start = Instant::now();
        let mut progress = Progress::default();
        let steps = nodes.iter().map(|letters| letters.len()).max().unwrap();
        let mut now = start;
        for step in 0..steps {
            for (node, letters) in NODES.into_iter().zip(nodes) {
                progress.note_client(node);
                if let Some((op, completion)) = letters.chars().nth(step).and_then(operation) {
                    let attempt =
                        Attempt { node: Some(node), op: &op, completion: &completion, sent: now, ended: now };
                    progress.note(attempt, op.is_read());
                }
            }
            now += STEP;
        }
        Story { progress, start, now }
    }

    fn step(&self, number: u32) -> Instant {
        self.start + number * STEP
    }
}

fn operation(letter: char) -> Option<(Op, Completion)> {
    let answered = |answer| Completion::Answered(answer, Claim::default());
    let (op, success) = match letter.to_ascii_uppercase() {
        'R' => (Op::of_call("k", Call::Read), answered(Answer::Value(None))),
        'O' => (Op::of_call("other", Call::Read), answered(Answer::Value(None))),
        'W' => (Op::of_call("k", Call::Write("a".into())), answered(Answer::Done)),
        'X' => (Op::of_call("other", Call::Write("a".into())), answered(Answer::Done)),
        'D' => (Op::of_call("k", Call::Delete), answered(Answer::Done)),
        'M' => (
            Op::of_call("k", Call::Cas { expected: None, new: "a".into() }),
            answered(Answer::CasFailed(None)),
        ),
        'Q' => (Op::new("dequeue", ()), Completion::Ok(7.into())),
        'E' => (Op::new("dequeue", ()), Completion::Ok(Value::Null)),
        _ => return None,
    };
    Some((op, if letter.is_uppercase() { success } else { Completion::Failed("no".to_owned()) }))
}

#[test]
fn a_node_is_classified_once_it_has_had_enough_operations() {
    for (outcomes, expected) in [
        ("-", Sample::TooSmall),
        ("rwrw", Sample::TooSmall),
        ("rwrwr", Sample::Unreliable),
        ("RwRwRwRwR", Sample::Reliable),
        ("wwwWWWWW", Sample::TooSmall),
        ("wwwwwwWWWWWWWWw", Sample::Reliable),
        (&"RWrw".repeat(3), Sample::Doubtful),
        (&"RWrw".repeat(12), Sample::Unreliable),
    ] {
        let progress = Story::of(&[outcomes]).progress;
        assert_eq!(NODES.map(|node| progress.sample(node)), [expected, Sample::NoClient], "{outcomes}");
    }
}

#[test]
fn the_writers_are_those_that_wrote_reliably_at_one_time_before_the_first_fault() {
    let cases: [(&str, [&str; 2], usize); 8] = [
        ("both write", ["WWWWWWWW", "WWWWWWWWwwwwwwww"], 2),
        ("one sheds load", ["WWWWWWWW", "WwWWWWwW"], 2),
        ("a standby", ["WWWWWWWW", "wwwwwwww"], 1),
        ("it takes over after the fault", ["WWWWWWWW", "wwwwwwwwWWWWWWWW"], 1),
        ("the leader has changed", ["WWWw----", "---wWWWW"], 1),
        ("the leader has changed back", ["WW--w-WW", "--WWW---"], 1),
        ("two shards", ["WwWwWwWw", "wWwWwWwW"], 0),
        ("a mismatch is no write", ["WWWWWWWW", "MMMMMMMM"], 1),
    ];
    for (case, nodes, expected) in cases {
        let story = Story::of(&nodes);
        let writers = story.progress.performers(&NODES, Class::Writes, Some(story.step(8)));
        assert_eq!(writers.len(), expected, "{case}");
    }
}

#[test]
fn a_late_answer_shows_no_second_writer_and_a_hang_hides_none() {
    // Each write has the steps in which it was sent and in which it ended.
    let late = [('W', 0, 1), ('W', 1, 2), ('W', 2, 3), ('W', 3, 7)];
    let cases = [
        ("the old leader answers late", [late, [('w', 0, 0), ('W', 4, 5), ('W', 5, 6), ('W', 6, 8)]], 1),
        ("the other has only hung", [late, [('w', 0, 4), ('W', 4, 5), ('W', 5, 6), ('W', 6, 8)]], 2),
        ("it has refused one at first", [late, [('w', 0, 0), ('W', 0, 1), ('W', 1, 2), ('W', 2, 3)]], 2),
    ];
    for (case, nodes, expected) in cases {
        let mut story = Story::of(&["-", "-"]);
        for (node, writes) in NODES.into_iter().zip(nodes) {
            for (letter, sent, ended) in writes {
                let (op, completion) = &operation(letter).unwrap();
                let [sent, ended] = [sent, ended].map(|step| story.step(step));
                story.progress.note(Attempt { node: Some(node), op, completion, sent, ended }, false);
            }
        }
        assert_eq!(story.progress.performers(&NODES, Class::Writes, None).len(), expected, "{case}");
    }
}

#[test]
fn only_a_write_that_was_sent_after_the_healing_shows_a_recovery() {
    let story = Story::of(&["WWWW", "WWwM"]);
    assert_eq!(NODES.map(|node| story.progress.has_written(Some(node), story.step(2))), [true, false]);
    assert!(story.progress.has_written(None, story.step(3)) && !story.progress.has_written(None, story.now));
}

#[test]
fn a_kind_fails_if_it_has_worked_and_now_keeps_missing_everywhere() {
    for (case, nodes, expected) in [
        ("a queue that no longer delivers", ["QQQEEEE", "-"], Some("dequeue")),
        ("another node delivers", ["QQQEEEE", "------Q"], None),
        ("it has delivered since the healing", ["QQQQEEE", "-"], None),
        ("a single miss", ["DDDWWWd", "-"], None),
        ("it never worked", ["dddWddd", "-"], None),
        ("it worked once by luck", ["dDdWddd", "-"], None),
    ] {
        let story = Story::of(&nodes);
        let failing = story.progress.failing_kind(story.step(3), story.now);
        assert_eq!(failing.as_ref().map(|failing| failing.name.as_str()), expected, "{case}");
        let much_later = story.now + Duration::from_mins(1);
        assert_eq!(story.progress.failing_kind(story.step(3), much_later), None, "{case}");
    }
}

#[test]
fn a_node_owes_a_rare_kind_that_it_refuses_and_a_common_one_that_it_has_not_shown() {
    let many_writes = "W".repeat(20);
    for (case, outcomes, expected) in [
        ("rare deletes fail among writes", "DWWWWWdWdW", true),
        ("they failed while it was down", "DWWWWWwdwddWW", false),
        ("they work again", "DWWWWWdWdD", false),
        ("common deletes have not come yet", "DWW", true),
        ("they have had their chance", &format!("D{many_writes}"), false),
    ] {
        let story = Story::of(&[outcomes]);
        let owed = story.progress.owed_kind(NODES[0], Class::Writes, story.step(1), story.now);
        assert_eq!(owed.is_some(), expected, "{case}");
    }
}

#[test]
fn a_kind_is_futile_after_many_attempts_without_a_success() {
    let futile = |outcomes: &str| Story::of(&[outcomes]).progress.futile_kind().map(|failing| failing.name);
    assert_eq!(futile(&"E".repeat(10)).as_deref(), Some("dequeue"));
    assert_eq!(futile(&"E".repeat(9)), None);
    assert_eq!(futile(&format!("Q{}", "E".repeat(20))), None);
}

#[test]
fn a_node_must_read_again_its_oldest_key_and_those_that_it_has_failed() {
    let due = |outcomes: &str| {
        let mut story = Story::of(&[outcomes]);
        assert!(story.progress.due_reads(NODES[0]).is_empty());
        story.progress.watch(&NODES, story.now);
        Vec::from_iter(story.progress.due_reads(NODES[0]).iter().map(|op| op.key_str().to_owned()))
    };
    assert_eq!(due("RO"), ["k"]);
    assert_eq!(due("ROo"), ["k", "other"]);
    assert_eq!(due("ROoO"), ["k"]);
    assert_eq!(due("Ro"), ["k"]);
}

#[test]
fn reads_are_only_slow_once_the_node_has_refused_none_for_a_while() {
    for (outcomes, expected) in [("R-", false), ("R---", true), ("R--r", false), ("Rr---", true)] {
        let story = Story::of(&[outcomes]);
        assert_eq!(
            story.progress.has_only_slow_reads(NODES[0], story.start, story.now),
            expected,
            "{outcomes}"
        );
    }
}

#[test]
fn a_key_starves_if_every_node_fails_it_while_others_are_written() {
    for (case, nodes, expected) in [
        ("its shard has no leader", ["WWxWxW", "WxWxWx"], 1),
        ("a follower refuses it", ["WWWWWW", "xxxxxx"], 0),
        ("it failed only during an election", ["WxxxWW", "WxxxWW"], 0),
        ("it got service", ["WWxWxX", "WxWxWW"], 0),
    ] {
        let story = Story::of(&nodes);
        let starved = story.progress.starved_keys(&NODES, story.start, story.now);
        assert_eq!(starved.len(), expected, "{case}");
        for key in starved {
            assert_eq!(story.progress.starvation(&key, story.now).unwrap().name, "other");
            assert_eq!(story.progress.starvation(&key, story.now + Duration::from_mins(1)), None);
        }
    }
}

#[test]
fn a_request_that_has_hung_since_before_a_success_starves_no_key() {
    let mut story = Story::of(&["WWXWWW"]);
    let (op, completion) = operation('x').unwrap();
    for _ in 0..2 {
        let attempt =
            Attempt { node: None, op: &op, completion: &completion, sent: story.step(1), ended: story.now };
        story.progress.note(attempt, false);
    }
    assert!(story.progress.starved_keys(&NODES, story.start, story.now).is_empty());
}
