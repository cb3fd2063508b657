//! The models by name, as `--model` selects them.

use std::fmt;
use std::mem::discriminant;
use std::str::FromStr;

use crate::operation::Call;

/// The kind of system that a history is checked against. docs/checking.md lists the
/// operations of each.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ModelKind {
    /// Independent keys with all operations.
    KeyValue,
    /// Keys with reads and writes.
    Register,
    /// Keys with reads, writes and compare-and-sets.
    CasRegister,
    /// Keys with reads and appends.
    Append,
    /// Registers of `[version value]`, as in Jepsen's etcd test.
    VersionedRegister,
    /// A set.
    Set,
    /// A counter.
    Counter,
    /// A FIFO queue.
    Queue,
    /// A lock that only its holder may release, with optional fencing tokens.
    Lock,
    /// Knossos's mutex, which any process may release.
    Mutex,
    /// A bank with these initial balances.
    Bank(Vec<u64>),
    /// Strictly serializable transactions, with or without guards.
    Txn,
    /// Elle's transactions over lists.
    ListAppend,
    /// Elle's transactions over registers.
    RwRegister,
    /// etcd's key-value and lease API.
    Etcd,
    /// Requests that return their payload.
    Echo,
    /// A generator of unique ids.
    UniqueIds,
    /// An eventually consistent grow-only set, which also models broadcast.
    GSet,
    /// An eventually consistent counter.
    PnCounter,
    /// Kafka-style logs.
    Kafka,
    /// Sets of unique elements, checked element by element.
    SetFull,
    /// Append-only logs that are read from an offset.
    Log,
    /// Queues that deliver every message at least once, in any order.
    TotalQueue,
    /// Counters whose reads lie between the acknowledged and the attempted sum.
    CounterBounds,
    /// Locks whose fencing tokens protect a resource.
    FencedLock,
    /// Keys whose changes are watched from a revision.
    Watch,
    /// Banks whose total never changes. An `open` operation in the history overrides both fields.
    BankTotal {
        /// The sum of all balances. Without it, the first read gives the sum.
        total: Option<i64>,
        /// The names of the accounts. If empty, any account may occur.
        accounts: Vec<String>,
    },
}

static NAMES: [(&str, ModelKind); 27] = [
    ("key-value", ModelKind::KeyValue),
    ("register", ModelKind::Register),
    ("cas-register", ModelKind::CasRegister),
    ("append", ModelKind::Append),
    ("versioned-register", ModelKind::VersionedRegister),
    ("set", ModelKind::Set),
    ("counter", ModelKind::Counter),
    ("queue", ModelKind::Queue),
    ("lock", ModelKind::Lock),
    ("mutex", ModelKind::Mutex),
    ("bank", ModelKind::Bank(Vec::new())),
    ("txn", ModelKind::Txn),
    ("list-append", ModelKind::ListAppend),
    ("rw-register", ModelKind::RwRegister),
    ("etcd", ModelKind::Etcd),
    ("echo", ModelKind::Echo),
    ("unique-ids", ModelKind::UniqueIds),
    ("g-set", ModelKind::GSet),
    ("pn-counter", ModelKind::PnCounter),
    ("kafka", ModelKind::Kafka),
    ("set-full", ModelKind::SetFull),
    ("log", ModelKind::Log),
    ("total-queue", ModelKind::TotalQueue),
    ("counter-bounds", ModelKind::CounterBounds),
    ("fenced-lock", ModelKind::FencedLock),
    ("watch", ModelKind::Watch),
    ("bank-total", ModelKind::BankTotal { total: None, accounts: Vec::new() }),
];

impl ModelKind {
    /// Whether its histories are a [`crate::History`], checked key by key.
    #[must_use]
    pub fn is_key_value(&self) -> bool {
        matches!(self, Self::KeyValue | Self::Register | Self::CasRegister | Self::Append)
    }

    /// Whether its operations are transactions of micro-operations.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        matches!(self, Self::Txn | Self::ListAppend | Self::RwRegister)
    }

    /// Returns the model that checks the same operations against a promise weaker than linearizability.
    #[must_use]
    pub fn weakened(&self) -> Option<ModelKind> {
        match self {
            Self::Set => Some(Self::SetFull),
            Self::Counter => Some(Self::CounterBounds),
            Self::Queue => Some(Self::TotalQueue),
            _ => None,
        }
    }

    /// Returns the [`ModelKind::BankTotal`] of a bank with these initial balances, whose accounts are numbered
    /// from 0. Without balances, or if their sum overflows, the first read gives the total.
    #[must_use]
    pub fn bank_total(balances: &[u64]) -> ModelKind {
        let total = balances.iter().try_fold(0_i64, |sum, balance| sum.checked_add_unsigned(*balance));
        let accounts = (0..balances.len()).map(|account| account.to_string()).collect();
        Self::BankTotal { total: total.filter(|_| !balances.is_empty()), accounts }
    }

    /// Whether it is checked by rules, without a search.
    pub(crate) fn has_rules(&self) -> bool {
        self.is_maelstrom()
            || matches!(
                self,
                Self::SetFull
                    | Self::Log
                    | Self::TotalQueue
                    | Self::CounterBounds
                    | Self::FencedLock
                    | Self::Watch
                    | Self::BankTotal { .. }
            )
    }

    /// Whether its rules are those of a Maelstrom workload.
    pub(crate) fn is_maelstrom(&self) -> bool {
        matches!(self, Self::Echo | Self::UniqueIds | Self::GSet | Self::PnCounter | Self::Kafka)
    }

    /// Whether a key-value model has this call. To a register, a delete is a write of nil.
    #[must_use]
    pub fn allows(&self, call: &Call) -> bool {
        matches!(
            (self, call),
            (Self::KeyValue, _)
                | (_, Call::Read)
                | (Self::Register | Self::CasRegister, Call::Write(_) | Call::Delete)
                | (Self::CasRegister, Call::Cas { .. })
                | (Self::Append, Call::Append(_))
        )
    }
}

impl FromStr for ModelKind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let model = match (name, name.split_once('=')) {
            (_, Some(("bank-total", total))) => {
                total.parse().ok().map(|total| Self::BankTotal { total: Some(total), accounts: Vec::new() })
            }
            (_, Some(("bank", balances))) => {
                balances.split(',').map(|text| text.parse().ok()).collect::<Option<_>>().map(Self::Bank)
            }
            ("kv", _) => Some(Self::KeyValue),
            ("broadcast", _) => Some(Self::GSet),
            ("g-counter", _) => Some(Self::PnCounter),
            ("multi-register", _) => Some(Self::Txn),
            _ => NAMES.iter().find(|(known, _)| *known == name).map(|(_, model)| model.clone()),
        };
        let names = NAMES.each_ref().map(|(name, _)| *name).join(", ");
        model.ok_or_else(|| {
            format!("expected one of {names}; a bank takes its initial balances, as in bank=10,10,10")
        })
    }
}

impl fmt::Display for ModelKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = NAMES.iter().find(|(_, model)| discriminant(model) == discriminant(self));
        f.pad(named.expect("every model has a name").0)
    }
}
