//! What a system promises about single objects, such as keys, sets and logs.

use std::fmt;

/// A promise about operations on single objects. Each variant includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Consistency {
    /// Reads may be stale. No acknowledged write is missing at the end, replicas converge, and no refused,
    /// phantom or duplicated write appears.
    Durable,
    /// All clients see one order of the operations, which keeps the order of each client.
    Sequential,
    /// That order also keeps real time.
    Linearizable,
}

impl Consistency {
    /// All promises, from the weakest to the strongest.
    pub(crate) const ALL: [Consistency; 3] = [Self::Durable, Self::Sequential, Self::Linearizable];
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Consistency::Durable => "durable",
            Consistency::Sequential => "sequential",
            Consistency::Linearizable => "linearizable",
        })
    }
}
