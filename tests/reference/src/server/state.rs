//! The replicated state machine, and the defects that apply the log wrongly.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use reference::record::{Answer, Event, RequestId};
use reference::{Defect, Quirk};
use serde_json::{Value, json};

use crate::operation::{Action, Command, Operation, Step, Transfer};
use crate::witness::Witness;

const GARBLED_ONE_IN: u64 = 5;
/// Larger than any element or sum of a run.
const GARBAGE: i64 = 1 << 40;

pub struct State {
    witness: Arc<Witness>,
    /// The requests that have been applied. A request is in the log twice if it was sent to the leader again.
    seen: BTreeSet<RequestId>,
    texts: BTreeMap<String, String>,
    sets: BTreeMap<String, Vec<i64>>,
    counters: BTreeMap<String, i64>,
    banks: BTreeMap<String, Bank>,
    queues: BTreeMap<String, VecDeque<i64>>,
    lists: BTreeMap<String, Vec<Value>>,
}

/// The result of an operation.
pub struct Outcome {
    pub answer: Answer,
    pub value: Value,
}

struct Bank {
    balances: BTreeMap<String, i64>,
    total: i64,
}

impl State {
    pub fn new(witness: Arc<Witness>) -> State {
        State {
            witness,
            seen: BTreeSet::new(),
            texts: BTreeMap::new(),
            sets: BTreeMap::new(),
            counters: BTreeMap::new(),
            banks: BTreeMap::new(),
            queues: BTreeMap::new(),
            lists: BTreeMap::new(),
        }
    }

    /// Applies a committed command, unless it has been applied before. It is a *replay* if an earlier process stored it.
    /// The id is added to `changes` each time that the command changes the state.
    pub fn apply(
        &mut self,
        command: &Command,
        is_replay: bool,
        changes: &mut Vec<RequestId>,
    ) -> Option<Outcome> {
        let Command { id, operation } = command;
        let is_write = !operation.is_read();
        let is_new = self.seen.insert(*id);
        let applies = is_new || (is_write && self.witness.strikes(Defect::AppliesRetries));
        if !applies || (is_replay && self.is_lost_in_replay(operation)) {
            return None;
        }
        if is_replay && is_write && self.witness.strikes(Defect::ReplaysTwice) {
            self.execute(operation, is_replay);
            changes.push(*id);
        }
        let mut outcome = self.execute(operation, is_replay);
        if outcome.answer == Answer::Changed {
            changes.push(*id);
        }
        if !is_write && id.1 == self.witness.node && !is_replay && id.2.is_multiple_of(GARBLED_ONE_IN) {
            self.garble(&mut outcome);
        }
        Some(outcome)
    }

    /// Answers a read without the log, which only defects do.
    pub fn read_locally(&mut self, operation: &Operation) -> Outcome {
        assert!(operation.is_read());
        Outcome { answer: Answer::Local, ..self.execute(operation, false) }
    }

    /// Forgets everything, because committed entries have been replaced.
    pub fn reset(&mut self) {
        self.witness.record(Event::Reset);
        *self = State::new(Arc::clone(&self.witness));
    }

    fn is_lost_in_replay(&self, operation: &Operation) -> bool {
        if self.witness.earlier_starts == 1 && self.witness.has(Defect::GapBetweenRestarts) {
            if self.seen.len() == 1 {
                self.witness.took_effect(Defect::GapBetweenRestarts);
            }
            return true;
        }
        match operation {
            Operation::Single(_, Action::Transfer(_)) => self.witness.strikes(Defect::LosesTransfers),
            Operation::Single(_, Action::Enqueue(_)) => self.witness.strikes(Defect::LosesMessages),
            Operation::Transaction(_) if !operation.is_read() => {
                self.witness.strikes(Defect::LosesTransactions)
            }
            _ => false,
        }
    }

    fn garble(&self, outcome: &mut Outcome) {
        if outcome.value.is_null()
            || !self.witness.is_restart()
            || !self.witness.strikes(Defect::GarblesReads)
        {
            return;
        }
        match &mut outcome.value {
            Value::String(text) => text.insert(0, '?'),
            Value::Array(elements) => elements.push(GARBAGE.into()),
            Value::Object(balances) => {
                balances.insert("a0".to_owned(), GARBAGE.into());
            }
            sum => *sum = GARBAGE.into(),
        }
        outcome.answer = Answer::Impossible;
    }

    fn execute(&mut self, operation: &Operation, is_replay: bool) -> Outcome {
        match operation {
            Operation::Single(key, action) => self.act(key.clone(), action, is_replay),
            Operation::Transaction(steps) => {
                let value = steps.iter().map(|step| self.step(step)).collect();
                if operation.is_read() { unchanged(value) } else { changed(value) }
            }
        }
    }

    fn step(&mut self, step: &Step) -> Value {
        match step {
            Step::Read(key) => json!(["r", key, self.lists.get(key)]),
            Step::Append(key, element) => {
                self.lists.entry(key.clone()).or_default().push(element.clone());
                json!(["append", key, element])
            }
        }
    }

    fn act(&mut self, key: String, action: &Action, is_replay: bool) -> Outcome {
        match action {
            Action::Read => return unchanged(json!(self.texts.get(&key))),
            Action::Write(text) => {
                self.texts.insert(key, text.clone());
            }
            Action::Append(text) => self.texts.entry(key).or_default().push_str(text),
            Action::CompareAndSet { expected, new } => {
                if self.texts.get(&key) != expected.as_ref() {
                    return unchanged(false.into());
                }
                self.texts.insert(key, new.clone());
                return changed(true.into());
            }
            Action::ReadSet => return unchanged(self.elements(&key).into()),
            Action::AddToSet(element) => self.sets.entry(key).or_default().push(*element),
            Action::ReadCounter => return unchanged(json!(self.counters.get(&key))),
            Action::Increment(amount) => *self.counters.entry(key).or_default() += amount,
            Action::ReadBalances => return self.balances(&key),
            Action::Open(balances) => {
                let total = balances.values().sum();
                self.banks.entry(key).or_insert_with(|| Bank { balances: balances.clone(), total });
            }
            Action::Transfer(transfer) => return self.transfer(&key, transfer, is_replay),
            Action::Enqueue(message) => self.queues.entry(key).or_default().push_back(*message),
            Action::Dequeue => {
                // A message waits at the back of the queue until it is acknowledged.
                let queue = self.queues.entry(key).or_default();
                let message = queue.pop_front();
                queue.extend(message);
                return changed(message.into());
            }
            Action::Acknowledge(message) => {
                self.queues.entry(key).or_default().retain(|other| other != message);
            }
            Action::Drain => return unchanged(json!(self.queues.entry(key).or_default())),
        }
        changed(Value::Null)
    }

    fn elements(&self, key: &str) -> Vec<i64> {
        let mut elements = self.sets.get(key).cloned().unwrap_or_default();
        if self.witness.has_quirk(Quirk::UnorderedSets) && !elements.is_empty() {
            let shift = self.witness.node.0 % elements.len();
            elements.rotate_left(shift);
        }
        elements
    }

    fn balances(&self, key: &str) -> Outcome {
        let Some(bank) = self.banks.get(key) else { return unchanged(Value::Null) };
        let is_balanced = bank.balances.values().sum::<i64>() == bank.total;
        let answer = if is_balanced { Answer::Unchanged } else { Answer::Impossible };
        Outcome { answer, value: json!(bank.balances) }
    }

    fn transfer(&mut self, key: &str, Transfer { from, to, amount }: &Transfer, is_replay: bool) -> Outcome {
        let refused = Outcome { answer: Answer::Refused, value: Value::Null };
        let Some(Bank { balances, .. }) = self.banks.get_mut(key) else { return refused };
        match balances.get_mut(from) {
            Some(balance) if *balance >= *amount => *balance -= amount,
            _ => return refused,
        }
        if !(is_replay && self.witness.strikes(Defect::ReplaysHalfTransfers)) {
            *balances.entry(to.clone()).or_default() += amount;
        }
        changed(Value::Null)
    }
}

fn changed(value: Value) -> Outcome {
    Outcome { answer: Answer::Changed, value }
}

fn unchanged(value: Value) -> Outcome {
    Outcome { answer: Answer::Unchanged, value }
}
