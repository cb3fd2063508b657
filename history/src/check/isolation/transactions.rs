//! Compact storage for the transactions of a history.
//!
//! Reads of one list are normally prefixes of each other, so a read stores only a length into a shared list.

use std::collections::HashMap;
use std::ops::Range;

use rustc_hash::FxHashMap;

use crate::check::report::Counts;
use crate::display::ClientName;
use crate::history::Instants;

/// An interned key, value or process name. Valid only for the [`Transactions`] that returned it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Atom(u32);

/// The outcome of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// It committed (`:ok`).
    Committed,
    /// It had no effect (`:fail`).
    Aborted,
    /// It may commit at any time after its invocation, or never (`:info`).
    Unknown,
}

/// A transaction without its reads and writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The number under which reports show it.
    pub id: u64,
    /// The client that ran it, if known.
    pub process: Option<Atom>,
    /// Its outcome.
    pub status: Status,
    /// The time of its invocation. If `None`, no transaction precedes it in real time.
    pub invoked: Option<u64>,
    /// The time of its completion, on the same clock. Ignored unless it committed.
    pub completed: u64,
}

/// A history from which dependencies cannot be inferred.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InputError {
    /// A value does not identify its writer.
    #[error(
        "{0}, but isolation checking needs values that are unique per key\n\
         hint: `--model txn` checks strict serializability and accepts repeated values"
    )]
    RepeatedValue(String),
    /// A key is both a list and a register.
    #[error("key {0} is used both as a list and as a register")]
    MixedKey(String),
    /// An operation is not made of plain reads, writes and appends.
    #[error("#{0} compares or deletes, but isolation checking supports only reads, writes and appends")]
    Unsupported(u64),
    /// Appended text cannot be found again as an element of a list.
    #[error("#{0} appends text that does not end with a space, which separates the elements of a list")]
    Undelimited(u64),
    /// The history does not fit the checker's 32-bit indices.
    #[error("the history has more than {SIZE_MAX} transactions, reads and writes")]
    TooLarge,
}

/// The input of [`check`](super::check).
///
/// Call [`begin`](Self::begin) for each transaction, then add its reads and writes in order. The transactions
/// of one process must be added in the order in which it ran them.
#[derive(Debug, Default)]
pub struct Transactions {
    pub(super) headers: Vec<Header>,
    /// Sorted by transaction.
    pub(super) ops: Vec<Op>,
    pub(super) keys: Vec<Key>,
    pub(super) initial: Option<Atom>,
    /// The committed transactions that are final reads, each with the node that answered it.
    pub(super) final_reads: FxHashMap<Node, Option<Atom>>,
    /// The names under which reports show processes, where they differ from their atoms. `None` shows no process.
    pub(super) process_names: FxHashMap<Atom, Option<String>>,
    /// Whether transactions of one process with identical times were added in the order in which it ran them.
    pub(crate) instants: Instants,
    key_ids: FxHashMap<Atom, u32>,
    names: Vec<Box<str>>,
    atoms: HashMap<Box<str>, Atom>,
}

impl Transactions {
    /// Returns the atom of an integer.
    #[inline]
    pub fn int(&mut self, number: i64) -> Atom {
        match u32::try_from(number) {
            Ok(small) if small < FIRST_NAME => Atom(small),
            _ => self.atom(&number.to_string()),
        }
    }

    /// Returns the atom of a text. `atom("5")` equals `int(5)`.
    pub fn atom(&mut self, text: &str) -> Atom {
        let is_canonical = text == "0" || !text.starts_with(['0', '+']);
        if let Some(small) = text.parse().ok().filter(|&small| is_canonical && small < FIRST_NAME) {
            return Atom(small);
        }
        if let Some(&atom) = self.atoms.get(text) {
            return atom;
        }
        let atom = Atom(FIRST_NAME + index(self.names.len()));
        self.names.push(text.into());
        self.atoms.insert(text.into(), atom);
        atom
    }

    /// Sets the value that every register holds at first. The default is nil.
    pub fn set_initial(&mut self, value: Atom) {
        self.initial = Some(value);
    }

    /// Makes reports show a process as the client that it stands for.
    pub(crate) fn name_process(&mut self, process: Atom, client: &ClientName) {
        let is_named = client.name.is_some() || client.file.is_some();
        self.process_names
            .entry(process)
            .or_insert_with(|| if is_named { Some(client.label()) } else { None });
    }

    /// Starts a transaction. Adding a read or a write before the first one panics.
    pub fn begin(&mut self, header: Header) {
        let completed = match header.status {
            Status::Committed => header.completed.max(header.invoked.unwrap_or(0)),
            Status::Aborted | Status::Unknown => u64::MAX,
        };
        self.headers.push(Header { completed, ..header });
    }

    /// Marks the current transaction as a final read, which `node` answered after all faults had ended. At every
    /// level, the last such read of each node and key must reflect the committed writes.
    pub fn mark_final(&mut self, node: Option<&str>) {
        if self.last_committed() {
            let node = node.map(|name| self.atom(name));
            self.final_reads.insert(index(self.headers.len() - 1), node);
        }
    }

    /// Adds an append to a list.
    pub fn append(&mut self, key: Atom, element: Atom) {
        self.push(key, |_| Access::Append(element));
    }

    /// Adds a write of a register.
    pub fn write(&mut self, key: Atom, value: Atom) {
        self.push(key, |_| Access::Write(value));
    }

    /// Adds a read of a register, or with `None` of an empty list. Ignored unless the transaction committed.
    pub fn read(&mut self, key: Atom, value: Option<Atom>) {
        if self.last_committed() {
            self.push(key, |_| value.map_or(Access::ReadNil, Access::Read));
        }
    }

    /// Adds a read of a list. Ignored unless the transaction committed.
    pub fn read_list(&mut self, key: Atom, elements: &[Atom]) {
        if self.last_committed() {
            self.push(key, |key| key.store(elements));
        }
    }

    /// Counts the transactions by outcome.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let count = |status| self.headers.iter().filter(|header| header.status == status).count();
        Counts {
            operations: self.headers.len(),
            ok: count(Status::Committed),
            failed: count(Status::Aborted),
            unknown: count(Status::Unknown),
            claims: 0,
        }
    }

    pub(super) fn op(&self, op: OpIndex) -> &Op {
        &self.ops[op as usize]
    }

    pub(super) fn header(&self, txn: Node) -> &Header {
        &self.headers[txn as usize]
    }

    /// Whether two committed transactions of one process may have run in either order.
    pub(super) fn are_unordered(&self, one: Node, other: Node) -> bool {
        let time = self.header(one).completed;
        let is_instant = |header: &Header| header.invoked == Some(time) && header.completed == time;
        self.instants == Instants::Unordered && is_instant(self.header(one)) && is_instant(self.header(other))
    }

    /// Whether one transaction committed before another began, by their times or else by the order of their process.
    pub(super) fn precedes(&self, one: Node, other: Node) -> bool {
        let first = self.header(one);
        let second = self.header(other);
        let is_own = first.process.is_some() && first.process == second.process && one < other;
        second.invoked.is_some_and(|invoked| {
            first.completed < invoked
                || (first.completed == invoked && is_own && !self.are_unordered(one, other))
        })
    }

    pub(super) fn ops_of(&self, txn: Node) -> Range<OpIndex> {
        let first = |txn| index(self.ops.partition_point(|op| op.txn < txn));
        first(txn)..first(txn + 1)
    }

    /// Returns the elements that a read of a list saw.
    pub(super) fn elements(&self, read: OpIndex) -> &[Atom] {
        let op = self.op(read);
        match op.access {
            Access::ReadList { list, len } => {
                &self.keys[op.key as usize].lists[list as usize][..len as usize]
            }
            _ => &[],
        }
    }

    /// Returns the text of an atom, with control characters escaped.
    pub(super) fn name(&self, atom: Atom) -> String {
        let Some(name) = atom.0.checked_sub(FIRST_NAME) else { return atom.0.to_string() };
        let escaped = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
        self.names[name as usize].chars().map(escaped).collect()
    }

    fn last_committed(&self) -> bool {
        self.headers.last().expect("a transaction has begun").status == Status::Committed
    }

    fn push(&mut self, name: Atom, access: impl FnOnce(&mut Key) -> Access) {
        let txn = index(self.headers.len().checked_sub(1).expect("a transaction has begun"));
        let key = *self.key_ids.entry(name).or_insert_with(|| {
            self.keys.push(Key { name, lists: Vec::new(), is_list: false, is_register: false });
            index(self.keys.len() - 1)
        });
        let entry = &mut self.keys[key as usize];
        let access = access(entry);
        entry.is_list |= matches!(access, Access::Append(_) | Access::ReadList { .. });
        entry.is_register |= matches!(access, Access::Write(_) | Access::Read(_));
        self.ops.push(Op { txn, key, access });
    }
}

/// A vertex of the dependency graph. The first vertices are the transactions, in the order of `headers`.
pub(super) type Node = u32;

/// A position in `Transactions::ops`.
pub(super) type OpIndex = u32;

/// The limit on transactions plus operations. It leaves room in a `u32` for the edges derived from them.
pub(super) const SIZE_MAX: usize = 250_000_000;

/// Atoms below this value are the integers themselves.
const FIRST_NAME: u32 = 1 << 31;

/// A read that diverges from this many of its key's latest lists is stored as a new list.
const LISTS_COMPARED: usize = 8;

/// One read or write.
#[derive(Debug, Clone, Copy)]
pub(super) struct Op {
    pub txn: Node,
    pub key: u32,
    pub access: Access,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Append(Atom),
    Write(Atom),
    ReadNil,
    Read(Atom),
    ReadList { list: u32, len: u32 },
}

impl Op {
    pub fn written(&self) -> Option<Atom> {
        match self.access {
            Access::Append(value) | Access::Write(value) => Some(value),
            Access::ReadNil | Access::Read(_) | Access::ReadList { .. } => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Key {
    pub name: Atom,
    /// Every read is a prefix of one of these, and each was read in full. Neighbours diverge.
    pub lists: Vec<Vec<Atom>>,
    pub is_list: bool,
    pub is_register: bool,
}

impl Key {
    fn store(&mut self, elements: &[Atom]) -> Access {
        if elements.is_empty() {
            return Access::ReadNil;
        }
        let len = index(elements.len());
        for (at, list) in self.lists.iter_mut().enumerate().rev().take(LISTS_COMPARED) {
            // Without an early exit the comparison is vectorized.
            if list.iter().zip(elements).fold(true, |same, (a, b)| same & (a == b)) {
                list.extend_from_slice(elements.get(list.len()..).unwrap_or_default());
                return Access::ReadList { list: index(at), len };
            }
        }
        self.lists.push(elements.to_vec());
        Access::ReadList { list: index(self.lists.len() - 1), len }
    }
}

pub(super) fn index(position: usize) -> u32 {
    u32::try_from(position).expect("indices fit in 32 bits")
}
