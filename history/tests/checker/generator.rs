//! Generates small random histories by simulating a key with random linearization points, and mutates them so
//! that they are often no longer linearizable.

use std::sync::Arc;

use ordeal_history::models::key::KeyModel;
use ordeal_history::{Answer, Call, Claim, ClientId, History, OpId, Operation, Outcome, Value};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use stateright::semantics::SequentialSpec;

/// The mix of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mix {
    /// Reads and writes, each value written once.
    UniqueWrites,
    /// Reads, writes, compare-and-sets and deletes of three values.
    FewValues,
    /// Reads and compare-and-sets of values set once.
    UniqueCas,
    /// Reads and appends of words.
    Words,
    /// Reads and appends of texts that are prefixes of each other, so that a value splits in several ways.
    Texts,
    /// Reads and appends of words, and a few calls that set or delete the value, which may repeat a word.
    WordsAndDeletes,
    /// Everything.
    All,
}

pub const MIXES: [Mix; 7] = [
    Mix::UniqueWrites,
    Mix::FewValues,
    Mix::UniqueCas,
    Mix::Words,
    Mix::Texts,
    Mix::WordsAndDeletes,
    Mix::All,
];

/// The parameters of a generated history.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    pub mix: Mix,
    pub clients: u32,
    pub operations: u64,
    /// The number of operations out of ten that get no reply.
    pub crashed_of_ten: u32,
    /// The longest pause. Small values make many timestamps equal.
    pub pause_max: u64,
    /// The shortest time between a client's reply and its next call. With 0 they may have the same timestamp.
    pub think_time_min: u64,
}

struct Draft {
    operation: Operation,
    /// The linearization point, or `None` if the operation has no effect.
    effect_ns: Option<u64>,
}

/// Returns a linearizable history.
pub fn valid(config: &Config, seed: u64) -> History {
    let mut rng = Pcg64::seed_from_u64(seed);
    let mut now = vec![0_u64; config.clients as usize];
    let mut drafts: Vec<Draft> = Vec::new();
    for number in 0..config.operations {
        let client = rng.random_range(0..config.clients);
        let clock = &mut now[client as usize];
        let mut later = |from: u64| from + rng.random_range(0..=config.pause_max);
        let invoked_ns = later(*clock + config.think_time_min);
        let effect_ns = later(invoked_ns);
        let returned_ns = later(effect_ns);
        *clock = returned_ns;
        let call = call_of(config.mix, number, &mut rng);
        let is_crashed = rng.random_range(0..10) < config.crashed_of_ten;
        let effect_ns = match (is_crashed, rng.random_range(0..3)) {
            (true, 0) => None,
            (true, 1) => Some(effect_ns + rng.random_range(0..30)),
            (true, _) | (false, _) => Some(effect_ns),
        };
        let outcome = match (is_crashed, effect_ns, rng.random_bool(0.5)) {
            (true, None, true) => Some(Outcome::Failed("refused".to_owned())),
            (true, _, true) => Some(Outcome::Unknown("timeout".to_owned())),
            (true, _, false) => None,
            (false, ..) => Some(Outcome::Ok(Answer::Done, Claim::default())),
        };
        let operation = Operation {
            id: OpId(0),
            client: ClientId(client),
            key: Arc::from("k"),
            call,
            invoked_ns,
            returned: outcome.map(|outcome| (returned_ns, outcome)),
            node: None,
        };
        drafts.push(Draft { operation, effect_ns });
    }
    apply(&mut drafts, &mut rng);
    let mut operations: Vec<Operation> = drafts.into_iter().map(|draft| draft.operation).collect();
    operations.sort_by_key(|operation| operation.invoked_ns);
    (0..).zip(&mut operations).for_each(|(id, operation)| operation.id = OpId(id));
    History::new(operations)
}

/// Fills in the results by executing the operations in order.
fn apply(drafts: &mut [Draft], rng: &mut Pcg64) {
    let mut order: Vec<usize> = (0..drafts.len()).collect();
    order.sort_by_cached_key(|&at| (drafts[at].effect_ns, rng.random::<u32>()));
    order
        .chunk_by_mut(|&one, &other| drafts[one].effect_ns == drafts[other].effect_ns)
        .for_each(|tied| sort_by_program_order(tied, drafts));
    let mut model = KeyModel::default();
    for at in order {
        if drafts[at].effect_ns.is_none() {
            continue;
        }
        let operation = &mut drafts[at].operation;
        let mut actual = model.invoke(&operation.call);
        if matches!(actual, Answer::CasFailed(_) | Answer::CasFailedAbsent) && rng.random_range(0..4) == 0 {
            actual = Answer::CasFailed(None);
        }
        if let Some((_, Outcome::Ok(answer, _))) = &mut operation.returned {
            *answer = actual;
        }
    }
}

/// Sorts each client's operations with the same linearization point into program order.
fn sort_by_program_order(tied: &mut [usize], drafts: &[Draft]) {
    for at in 1..tied.len() {
        for before in 0..at {
            let is_own = drafts[tied[before]].operation.client == drafts[tied[at]].operation.client;
            if is_own && tied[before] > tied[at] {
                tied.swap(before, at);
            }
        }
    }
}

fn common_value(rng: &mut Pcg64) -> Value {
    Value::from(["a", "b", "c"][rng.random_range(0..3)])
}

fn common_value_or_absent(rng: &mut Pcg64) -> Option<Value> {
    (rng.random_range(0..4) > 0).then(|| common_value(rng))
}

fn call_of(mix: Mix, number: u64, rng: &mut Pcg64) -> Call {
    let own = Value::from(format!("v{number}"));
    let word = Value::from(format!("w{number},"));
    let roll = rng.random_range(0..10);
    match (mix, roll) {
        (_, 0..4) => Call::Read,
        (Mix::UniqueWrites, _) => Call::Write(own),
        (Mix::FewValues, 4..7) => Call::Write(common_value(rng)),
        (Mix::FewValues, 7..9) => Call::Cas { expected: common_value_or_absent(rng), new: common_value(rng) },
        (Mix::FewValues, _) => Call::Delete,
        (Mix::UniqueCas, 4..6) => Call::Write(own),
        (Mix::UniqueCas, _) => {
            let guess = (number > 0).then(|| rng.random_range(0..number));
            Call::Cas { expected: guess.map(|at| Value::from(format!("v{at}"))), new: own }
        }
        (Mix::Texts, _) => Call::Append(Value::from(format!("{:b}", number + 1))),
        (Mix::Words, _) | (Mix::WordsAndDeletes, 4..7) => Call::Append(word),
        (Mix::WordsAndDeletes, 7) => Call::Write(Value::from(format!("w{},", rng.random_range(0..=number)))),
        (Mix::WordsAndDeletes, 8) => Call::Cas { expected: None, new: word },
        (Mix::WordsAndDeletes, _) => Call::Delete,
        (Mix::All, 4..6) => Call::Append(common_value(rng)),
        (Mix::All, 6..8) => Call::Write(common_value(rng)),
        (Mix::All, 8) => Call::Cas { expected: common_value_or_absent(rng), new: common_value(rng) },
        (Mix::All, _) => Call::Delete,
    }
}

/// Makes the outcome of `count` writes unknown, although they took effect.
pub fn drop_replies(history: &mut History, count: usize, seed: u64) {
    let mut rng = Pcg64::seed_from_u64(seed);
    let is_write = |operation: &Operation| operation.answer().is_some() && operation.call != Call::Read;
    for _ in 0..count {
        let writes: Vec<usize> =
            (0..history.operations.len()).filter(|&at| is_write(&history.operations[at])).collect();
        let at = writes[rng.random_range(0..writes.len())];
        let returned_ns = history.operations[at].answered_ns().expect("it was answered");
        history.operations[at].returned = Some((returned_ns, Outcome::Unknown("timeout".to_owned())));
    }
}

/// Gives the last read the different result of an early read, which is stale if values are unique. Does
/// nothing without reads.
pub fn make_stale(history: &mut History) {
    let is_read = |operation: &&Operation| operation.call == Call::Read && operation.answer().is_some();
    let Some(late) = history.operations.iter().rposition(|operation| is_read(&operation)) else { return };
    let own = history.operations[late].answer().cloned();
    let reads = history.operations.iter().filter(is_read).filter_map(Operation::answer);
    let early = reads.skip(3).find(|&answer| Some(answer) != own.as_ref()).cloned();
    if let (Some((_, Outcome::Ok(answer, _))), Some(early)) = (&mut history.operations[late].returned, early)
    {
        *answer = early;
    }
}

/// Changes one return time, or replaces one result by one that another operation got or could get.
pub fn mutate(history: &mut History, seed: u64) {
    let mut rng = Pcg64::seed_from_u64(seed);
    let at = rng.random_range(0..history.operations.len());
    let other = rng.random_range(0..history.operations.len());
    let other_value = match &history.operations[other].call {
        Call::Write(value) | Call::Append(value) | Call::Cas { new: value, .. } => Some(value.clone()),
        Call::Read | Call::Delete | Call::Txn(_) => None,
    };
    let borrowed = history.operations[other].answer().cloned();
    let operation = &mut history.operations[at];
    let Some((returned_ns, Outcome::Ok(answer, _))) = &mut operation.returned else { return };
    match (rng.random_range(0..6), &operation.call) {
        (0, _) => *returned_ns = operation.invoked_ns,
        (_, Call::Read) => {
            let is_borrowed = rng.random_bool(0.7);
            *answer = match borrowed.filter(|borrowed| is_borrowed && borrowed.fits(&Call::Read)) {
                Some(borrowed) => borrowed,
                None => Answer::Value(other_value),
            };
        }
        (_, Call::Cas { .. }) => {
            *answer = match rng.random_range(0..4) {
                0 => Answer::CasDone,
                1 => Answer::CasFailedAbsent,
                _ => Answer::CasFailed(other_value),
            };
        }
        (_, Call::Write(_) | Call::Append(_) | Call::Delete | Call::Txn(_)) => {}
    }
}
