//! Long non-linearizable histories have short counterexamples, which brute force confirms and which can be
//! explained step by step.

use std::sync::Arc;

use ordeal_history::linear::all_orders;
use ordeal_history::models::key::KeyModel;
use ordeal_history::{
    Answer, Budget, Call, Certificate, Claim, ClientId, Frontier, History, OpId, Operation, Outcome, Value,
    Verdict, check, frontier,
};

/// Builds sequential operations of one microsecond each. Results are correct unless a test changes `value`.
struct Builder {
    operations: Vec<Operation>,
    value: String,
}

impl Builder {
    fn new() -> Builder {
        Builder { operations: Vec::new(), value: String::new() }
    }

    fn push(&mut self, call: Call, answer: Answer) {
        let at = self.operations.len() as u64;
        self.operations.push(Operation {
            id: OpId(at),
            client: ClientId(u32::try_from(at % 5).expect("a small number")),
            key: Arc::from("k"),
            call,
            invoked_ns: at * 1_000,
            returned: Some((at * 1_000 + 900, Outcome::Ok(answer, Claim::default()))),
            node: None,
        });
    }

    fn append(&mut self, word: &str) {
        self.value += word;
        self.push(Call::Append(word.into()), Answer::Done);
    }

    fn read(&mut self) {
        let value = (!self.value.is_empty()).then(|| Value::from(self.value.as_str()));
        self.push(Call::Read, Answer::Value(value));
    }

    fn cas(&mut self, new: &str) {
        let expected = (!self.value.is_empty()).then(|| Value::from(self.value.as_str()));
        self.value = new.to_owned();
        self.push(Call::Cas { expected, new: new.into() }, Answer::CasDone);
    }

    /// Makes each operation five times as long, so that five clients are always busy.
    fn busy(mut self) -> Builder {
        for operation in &mut self.operations {
            operation.invoked_ns = operation.invoked_ns.saturating_sub(2_000);
            if let Some((ns, _)) = &mut operation.returned {
                *ns += 2_000;
            }
        }
        self
    }

    /// Asserts that the history is invalid, with a core of at most `max_len` operations that brute force
    /// confirms.
    fn core(self, max_len: usize) -> (Certificate, Frontier) {
        let history = History::new(self.operations);
        // In the global pool, the time for the explanation would run out behind the searches of other tests.
        test_support::check_on_this_thread();
        let report = check(&history, &Budget::default(), &|_| {});
        assert_eq!(report.verdict, Verdict::Invalid);
        let certificate = report.keys[0].certificate.clone();
        let core = certificate.core(&history).expect("a core");
        assert!(core.len() <= max_len, "{certificate:?}");
        let entries: Vec<_> = core.iter().map(|(_, entry)| entry.clone()).collect();
        assert!(!all_orders(&KeyModel::default(), &entries), "{certificate:?}");
        let frontier = frontier(&history, &certificate).expect("a small core has an explanation");
        assert_eq!(frontier.order.len() + frontier.blocked.len(), core.len(), "{frontier:?}");
        assert!(!frontier.blocked.is_empty());
        (certificate, frontier)
    }
}

fn long_appends() -> Builder {
    let mut builder = Builder::new();
    for number in 0..300 {
        builder.append(&format!("w{number},"));
        builder.read();
    }
    builder
}

#[test]
fn a_core_of_appends_keeps_only_the_relevant_words() {
    let mut lost = long_appends();
    lost.value = lost.value.replace("w150,", "");
    lost.read();
    let (certificate, frontier) = lost.core(3);
    assert_eq!(certificate.words(), [Value::from("w150,")]);
    assert_eq!(frontier.words, certificate.words());
    // The history is linearizable up to the last read.
    assert_eq!(frontier.prefix, Some((600, OpId(600))));

    let mut reordered = long_appends();
    reordered.value = reordered.value.replace("w7,w8,", "w8,w7,");
    reordered.read();
    let (certificate, _) = reordered.core(4);
    assert_eq!(certificate.words().len(), 2, "{certificate:?}");

    let mut phantom = long_appends();
    phantom.value += "phantom,";
    phantom.read();
    assert_eq!(phantom.core(2).0.words(), [Value::from("phantom,")]);
}

#[test]
fn irrelevant_values_are_removed_from_a_core() {
    let mut builder = Builder::new();
    let write = |builder: &mut Builder, value: &str| {
        builder.value = value.to_owned();
        builder.push(Call::Write(value.into()), Answer::Done);
        builder.read();
    };
    for round in 0..40 {
        ["c", "d", "e"].iter().for_each(|value| write(&mut builder, value));
        match round {
            10 => write(&mut builder, "a"),
            20 => write(&mut builder, "b"),
            30 => {
                builder.value = "a".to_owned();
                builder.read();
            }
            _ => {}
        }
    }
    // The core has the two writes, and reads that show their order.
    let (certificate, frontier) = builder.core(5);
    assert!(certificate.words().is_empty());
    let why = &frontier.blocked.last().expect("the read").why;
    assert!(why.contains("read \"a\""), "{why}");
}

#[test]
fn a_core_omits_the_irrelevant_prefix() {
    let mut builder = Builder::new();
    for round in 0..40 {
        for value in ["a", "b", "c", "d"] {
            builder.value = value.to_owned();
            builder.push(Call::Write(value.into()), Answer::Done);
            builder.read();
            if round == 30 && value == "c" {
                builder.value = "a".to_owned();
                builder.read();
            }
        }
    }
    let (_, frontier) = builder.core(4);
    let why = &frontier.blocked.last().expect("the read").why;
    assert!(why.contains("read \"a\""), "{why}");
}

#[test]
fn unrelated_cas_chains_are_removed_from_a_core() {
    let mut builder = Builder::new();
    for round in 0..30 {
        // Each round uses its own values.
        builder.value = format!("w{round}");
        builder.push(Call::Write(Value::from(builder.value.as_str())), Answer::Done);
        builder.cas(&format!("x{round}"));
        builder.read();
    }
    builder.value = "x3".to_owned();
    builder.read();
    let (certificate, _) = builder.core(5);
    assert!(certificate.words().is_empty());
}

#[test]
fn a_key_too_long_to_search_has_a_core_near_the_violation() {
    let mut sets = Builder::new();
    (0..20_000).for_each(|number| sets.cas(&format!("v{number}")));
    // Two compare-and-sets come between the write of the value and its read.
    sets.value = "v19997".to_owned();
    sets.read();
    sets.value = "v19999".to_owned();
    (20_000..20_100).for_each(|number| sets.cas(&format!("v{number}")));
    let (certificate, frontier) = sets.core(2);
    assert_eq!(certificate.base(), Some(OpId(19_999)), "{certificate:?}");
    assert!(
        frontier.blocked[0].why.contains("read \"v19997\", but the key holds \"v19999\""),
        "{frontier:?}"
    );

    let mut busy = Builder::new();
    (0..20_000).for_each(|number| busy.cas(&format!("v{number}")));
    busy.value = "v19900".to_owned();
    busy.read();
    assert!(busy.busy().core(2).0.base().is_some());

    let mut appends = Builder::new();
    (0..10_500).for_each(|number| appends.append(&format!("w{number},")));
    appends.read();
    appends.value = appends.value.replace("w77,", "");
    appends.read();
    assert_eq!(appends.core(2).0.base(), Some(OpId(10_500)));
}
