//! Finds transactions on Kafka-style logs that have polled each other's messages (G1c).
//!
//! Each message becomes a register that its send writes and a poll reads, so the isolation checker sees wr edges alone.
//! Kafka interleaves the sends of concurrent transactions by design, and so the order of offsets gives no edge.

use std::collections::HashMap;
use std::rc::Rc;

use super::{Findings, Witness, brief};
use crate::check::Budget;
use crate::check::isolation::{self, Anomaly, Header, InputError, Status, Transactions};
use crate::formats::Form;

const CYCLE: &str = "G1c";

/// A message, and the key of its log.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Message {
    pub(super) key: String,
    pub(super) value: Form,
}

/// The messages of one operation that has not failed.
#[derive(Default)]
pub(super) struct Accesses {
    pub(super) sent: Vec<Message>,
    pub(super) polled: Vec<Message>,
}

#[derive(Default)]
pub(super) struct Dependencies {
    /// The transactions that have both sent and polled. No other can be part of a cycle.
    transactions: Vec<(Rc<Witness>, Accesses)>,
    /// How often each message was sent. One that was sent again does not identify its sender.
    send_counts: HashMap<Message, usize>,
}

impl Dependencies {
    pub(super) fn add(&mut self, at: &Rc<Witness>, accesses: Accesses) {
        for message in &accesses.sent {
            *self.send_counts.entry(message.clone()).or_default() += 1;
        }
        if !accesses.sent.is_empty() && !accesses.polled.is_empty() {
            self.transactions.push((Rc::clone(at), accesses));
        }
    }

    pub(super) fn check(&self, findings: &mut Findings) -> Result<(), InputError> {
        if self.transactions.is_empty() {
            return Ok(());
        }
        let (registers, messages) = self.as_registers();
        let model = "read-committed".parse().expect("a known level");
        let report = isolation::check(&registers, &[model], &Budget::default())?;
        for anomaly in report.anomalies.iter().filter(|anomaly| anomaly.kind == CYCLE) {
            let witnesses = Vec::from_iter(anomaly.cycle.iter().map(|edge| self.witness(edge.to)));
            findings.violation(CYCLE, &witnesses, || self.describe(anomaly, &messages));
        }
        Ok(())
    }

    /// Returns the transactions, numbered by their position, and the message that each register stands for.
    fn as_registers(&self) -> (Transactions, HashMap<String, &Message>) {
        let mut senders: HashMap<&Message, (u64, String)> = HashMap::new();
        for (id, (_, accesses)) in (0..).zip(&self.transactions) {
            for message in accesses.sent.iter().filter(|message| self.send_counts[*message] == 1) {
                senders.insert(message, (id, senders.len().to_string()));
            }
        }
        let mut registers = Transactions::default();
        let present = registers.int(1);
        for (id, (_, accesses)) in (0..).zip(&self.transactions) {
            registers.begin(Header {
                id,
                process: None,
                status: Status::Committed,
                invoked: None,
                completed: 0,
            });
            for (sender, name) in accesses.polled.iter().filter_map(|message| senders.get(message)) {
                if *sender != id {
                    let register = registers.atom(name);
                    registers.read(register, Some(present));
                }
            }
            for (_, name) in accesses.sent.iter().filter_map(|message| senders.get(message)) {
                let register = registers.atom(name);
                registers.write(register, present);
            }
        }
        (registers, senders.into_iter().map(|(message, (_, name))| (name, message)).collect())
    }

    fn witness(&self, id: u64) -> &Witness {
        &self.transactions[usize::try_from(id).expect("a position")].0
    }

    fn describe(&self, anomaly: &Anomaly, messages: &HashMap<String, &Message>) -> String {
        let mut steps = Vec::new();
        for edge in &anomaly.cycle {
            let message = match edge.key.as_ref().and_then(|name| messages.get(name)) {
                Some(Message { key, value }) => format!("message {} of key {}", brief(value), brief(key)),
                None => "a message".to_owned(),
            };
            steps.push(format!(
                "{} polled {message} from #{}",
                self.witness(edge.to),
                self.witness(edge.from).id
            ));
        }
        format!("{}, so none of them can have committed first", steps.join(", and "))
    }
}
