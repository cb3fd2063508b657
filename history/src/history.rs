//! A key-value history, and its construction from events.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::display::Notation;
use crate::operation::{Call, ClientId, Event, OpId, Operation};

/// Operations in the order of their ids. Every key starts out absent.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The operations.
    pub operations: Vec<Operation>,
    /// How messages write its times and its clients. Equal histories may differ in that.
    pub notation: Notation,
}

/// What is known of the order of a client's *instants*, which are operations that begin and end at one time, if several
/// have the same time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Instants {
    /// They happened in the order of their ids, as in a log of events.
    #[default]
    Ordered,
    /// They may have happened in any order, as in a table whose rows were sorted.
    Unordered,
}

/// An event that is inconsistent with earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// Call ids must increase.
    #[error("call {op} comes after call {last}: ids of calls must ascend")]
    IdNotAscending {
        /// The call.
        op: OpId,
        /// The call before it.
        last: OpId,
    },
    /// A client may have only one pending operation.
    #[error("{client} calls {op} while its call {open} has not returned")]
    ClientBusy {
        /// The client.
        client: ClientId,
        /// The call.
        op: OpId,
        /// The client's pending operation.
        open: OpId,
    },
    /// A return has no matching call.
    #[error("return of {0}, which was never called")]
    ReturnWithoutCall(OpId),
    /// A call returns twice.
    #[error("second return of {0}")]
    SecondReturn(OpId),
    /// The clock of a client went backwards.
    #[error("time goes backwards within {client}: {time_ns} ns at {op}, after {last_ns} ns")]
    TimeBackwards {
        /// The client.
        client: ClientId,
        /// The call or return.
        op: OpId,
        /// Its time.
        time_ns: u64,
        /// The time before it.
        last_ns: u64,
    },
    /// The key of a transaction must be a tag.
    #[error("{op} is a transaction on {key:?}, which is not a tag in braces")]
    NoTag {
        /// The call.
        op: OpId,
        /// Its key.
        key: Arc<str>,
    },
    /// A tag has both transactions and single-key operations, which would be checked separately.
    #[error("{op} on {key:?}: a tag cannot have both transactions and single-key operations")]
    Mixed {
        /// The call whose kind differs from that of the tag's earlier calls.
        op: OpId,
        /// Its key.
        key: Arc<str>,
    },
    /// A reply does not match its call, such as a value in reply to a write.
    #[error("the result of {0} does not match its call")]
    AnswerDoesNotFit(OpId),
}

impl PartialEq for History {
    fn eq(&self, other: &History) -> bool {
        self.operations == other.operations
    }
}

impl Eq for History {}

impl History {
    /// Returns a history in Ordeal's own notation.
    #[must_use]
    pub fn new(operations: Vec<Operation>) -> History {
        History { operations, notation: Notation::default() }
    }

    /// Groups the operations by key, each group in id order.
    #[must_use]
    pub fn by_key(&self) -> BTreeMap<Arc<str>, Vec<&Operation>> {
        let mut keys: BTreeMap<Arc<str>, Vec<&Operation>> = BTreeMap::new();
        // Consecutive operations on one key need only one lookup.
        for run in self.operations.chunk_by(Operation::has_key_of) {
            keys.entry(Arc::clone(&run[0].key)).or_default().extend(run);
        }
        keys
    }

    /// Returns the operation with this id.
    #[must_use]
    pub fn operation(&self, id: OpId) -> Option<&Operation> {
        match self.operations.binary_search_by_key(&id, |operation| operation.id) {
            Ok(at) => Some(&self.operations[at]),
            // A history that was constructed directly may be unsorted.
            Err(_) => self.operations.iter().find(|operation| operation.id == id),
        }
    }

    /// Builds a history from events, in the order in which they were recorded.
    ///
    /// # Errors
    /// The [`HistoryError`] of the first inconsistent event.
    pub fn from_events(events: impl IntoIterator<Item = Event>) -> Result<Self, HistoryError> {
        let mut builder = HistoryBuilder::default();
        for event in events {
            builder.push(event)?;
        }
        Ok(builder.finish())
    }
}

/// Builds a history event by event.
#[derive(Debug, Default)]
pub struct HistoryBuilder {
    operations: Vec<Operation>,
    clients: FxHashMap<ClientId, Client>,
    tags: Tags,
}

/// The latest state of a client.
#[derive(Debug, Default)]
pub(crate) struct Client {
    last_ns: u64,
    pub(crate) open: Option<OpId>,
}

/// The tags that have transactions, and those that have single-key operations. No tag may have both.
#[derive(Debug, Default)]
pub(crate) struct Tags {
    has_txns: FxHashMap<Arc<str>, bool>,
}

impl Tags {
    /// Validates and records a call.
    pub(crate) fn admit(&mut self, op: OpId, key: &Arc<str>, call: &Call) -> Result<(), HistoryError> {
        let is_txn = matches!(call, Call::Txn(_));
        let Some(tag) = tag_of(key) else {
            return if is_txn { Err(HistoryError::NoTag { op, key: Arc::clone(key) }) } else { Ok(()) };
        };
        if is_txn && tag.len() < key.len() {
            return Err(HistoryError::NoTag { op, key: Arc::clone(key) });
        }
        match self.has_txns.get(tag) {
            Some(&has_txns) if has_txns != is_txn => Err(HistoryError::Mixed { op, key: Arc::clone(key) }),
            Some(_) => Ok(()),
            None => {
                self.has_txns.insert(Arc::from(tag), is_txn);
                Ok(())
            }
        }
    }
}

/// Returns the key's leading tag, with its braces. Transactions may span the keys of one tag.
pub(crate) fn tag_of(key: &str) -> Option<&str> {
    let end = key.strip_prefix('{')?.find('}')?;
    Some(&key[..end + 2])
}

impl HistoryBuilder {
    /// Reserves capacity if memory allows, because growing moves all operations.
    pub(crate) fn reserve(&mut self, operations: usize) {
        let _ = self.operations.try_reserve_exact(operations);
    }

    /// Adds the next event.
    ///
    /// # Errors
    /// [`HistoryError`] if the event is inconsistent with earlier ones. It is then not added.
    pub fn push(&mut self, event: Event) -> Result<(), HistoryError> {
        match event {
            Event::Invoke { op, client, key, call, time_ns } => {
                let last = self.operations.last().map(|operation| operation.id);
                if let Some(last) = last.filter(|&last| last >= op) {
                    return Err(HistoryError::IdNotAscending { op, last });
                }
                self.tags.admit(op, &key, &call)?;
                let state = self.clients.entry(client).or_default();
                if let Some(open) = state.open {
                    return Err(HistoryError::ClientBusy { client, op, open });
                }
                state.advance(client, op, time_ns)?;
                state.open = Some(op);
                let operation =
                    Operation { id: op, client, key, call, invoked_ns: time_ns, returned: None, node: None };
                self.operations.push(operation);
            }
            Event::Return { op, time_ns, outcome, node } => {
                let at = self.index_of(op).ok_or(HistoryError::ReturnWithoutCall(op))?;
                let operation = &mut self.operations[at];
                if operation.returned.is_some() {
                    return Err(HistoryError::SecondReturn(op));
                }
                if let crate::operation::Outcome::Ok(answer, _) = &outcome
                    && !answer.fits(&operation.call)
                {
                    return Err(HistoryError::AnswerDoesNotFit(op));
                }
                let state = self.clients.entry(operation.client).or_default();
                state.advance(operation.client, op, time_ns)?;
                state.open = None;
                operation.returned = Some((time_ns, outcome));
                operation.node = node;
            }
        }
        Ok(())
    }

    /// Replaces the key and the call of a pending operation.
    pub(crate) fn amend(&mut self, op: OpId, key: Arc<str>, call: Call) {
        if let Some(at) = self.index_of(op) {
            (self.operations[at].key, self.operations[at].call) = (key, call);
        }
    }

    /// Returns the index of an operation. Ids are usually consecutive, so that no search is needed.
    fn index_of(&self, op: OpId) -> Option<usize> {
        let first = self.operations.first()?.id;
        let guess = usize::try_from(op.0.checked_sub(first.0)?).ok()?;
        match self.operations.get(guess) {
            Some(operation) if operation.id == op => Some(guess),
            Some(_) | None => self.operations.binary_search_by_key(&op, |operation| operation.id).ok(),
        }
    }

    /// Returns the history.
    #[must_use]
    pub fn finish(self) -> History {
        History::new(self.operations)
    }
}

impl Client {
    pub(crate) fn advance(&mut self, client: ClientId, op: OpId, time_ns: u64) -> Result<(), HistoryError> {
        if time_ns < self.last_ns {
            return Err(HistoryError::TimeBackwards { client, op, time_ns, last_ns: self.last_ns });
        }
        self.last_ns = time_ns;
        Ok(())
    }
}
