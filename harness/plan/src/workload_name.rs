//! The name of a workload. The registry of workloads gives it its meaning.

use std::borrow::Cow;
use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Stored settings spell `list-append` like this.
const STORED_LIST_APPEND: &str = "list_append";

/// The name of a built-in workload, or of one that a system file or a Rust test adds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadName(Cow<'static, str>);

/// The calls that a key-value workload makes on a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum KeyKind {
    /// Puts and gets.
    Register,
    /// Appends and gets.
    Append,
    /// Puts, gets, and compare-and-sets that usually expect a recently seen value.
    Cas,
    /// Transactions that transfer money between accounts and read all balances; the total must not change.
    Bank,
    /// Append, register and compare-and-set keys side by side, which exposes lost and duplicated writes.
    Mixed,
    /// Transactions that read and append to lists, checked against --consistency-models.
    ListAppend,
}

impl WorkloadName {
    pub const APPEND: WorkloadName = WorkloadName::of("append");
    pub const BANK: WorkloadName = WorkloadName::of("bank");
    pub const BROADCAST: WorkloadName = WorkloadName::of("broadcast");
    pub const CAS: WorkloadName = WorkloadName::of("cas");
    pub const LIN_KV: WorkloadName = WorkloadName::of("lin-kv");
    pub(crate) const LIST_APPEND: WorkloadName = WorkloadName::of("list-append");
    pub const MIXED: WorkloadName = WorkloadName::of("mixed");
    pub const REGISTER: WorkloadName = WorkloadName::of("register");

    /// The names of Maelstrom's workloads.
    pub const OF_MAELSTROM: [&str; 10] = [
        "echo",
        "unique-ids",
        "broadcast",
        "g-set",
        "g-counter",
        "pn-counter",
        "lin-kv",
        "kafka",
        "txn-list-append",
        "txn-rw-register",
    ];

    const fn of(name: &'static str) -> WorkloadName {
        WorkloadName(Cow::Borrowed(name))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the calls on its keys, if it is a key-value workload.
    pub fn key_kind(&self) -> Option<KeyKind> {
        KeyKind::from_str(&self.0, false).ok()
    }

    pub fn is_of_maelstrom(&self) -> bool {
        WorkloadName::OF_MAELSTROM.contains(&self.as_str())
    }

    /// Returns whether no system file or test may give the name to a workload of its own.
    pub fn is_reserved(&self) -> bool {
        self.key_kind().is_some() || self.is_of_maelstrom()
    }

    /// Returns whether it is reserved for transactions that are checked against an isolation level.
    pub fn has_isolation_levels(&self) -> bool {
        matches!(self.as_str(), "list-append" | "txn-list-append" | "txn-rw-register")
    }

    /// Returns whether a run that has no record of its check was checked for linearizability.
    pub fn is_linearizable(&self) -> bool {
        *self == WorkloadName::LIN_KV || !(self.is_of_maelstrom() || self.has_isolation_levels())
    }
}

impl From<&str> for WorkloadName {
    fn from(name: &str) -> WorkloadName {
        WorkloadName(Cow::Owned(name.to_owned()))
    }
}

impl fmt::Display for WorkloadName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Serialize for WorkloadName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(if *self == WorkloadName::LIST_APPEND {
            STORED_LIST_APPEND
        } else {
            &self.0
        })
    }
}

impl<'de> Deserialize<'de> for WorkloadName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<WorkloadName, D::Error> {
        let name = String::deserialize(deserializer)?;
        Ok(if name == STORED_LIST_APPEND { WorkloadName::LIST_APPEND } else { WorkloadName(name.into()) })
    }
}

impl fmt::Display for KeyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}
