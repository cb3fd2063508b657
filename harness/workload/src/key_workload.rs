//! The interface of the workloads that generate key-value calls, one key at a time.

use std::collections::{BTreeMap, VecDeque};

use ordeal_history::{Answer, Call, ClientId, Value, Version};
use rand_pcg::Pcg64Mcg;

/// Operations on a short-lived key, including its final read. A search decides such a history in
/// milliseconds.
pub(crate) const OPS_PER_KEY_MAX: u32 = 128;
/// Unknown outcomes on a short-lived key. Each may double the states that a search visits.
pub(crate) const UNKNOWN_PER_KEY_MAX: u32 = 8;
/// Values remembered per key for compare-and-set.
const SEEN_MAX: usize = 4;

/// Generates the operations on one key.
pub(crate) trait KeyWorkload: Sync {
    /// Draws the next operation.
    fn next(&self, draw: &mut Draw<'_>) -> Call;

    /// An operation that reads the key's whole state. Read-only clients and the final reads use it.
    fn read(&self) -> Call {
        Call::Read
    }

    /// Updates what clients know about the key after a completed operation.
    fn observe(&self, _key_state: &mut KeyState, _call: &Call, _answer: &Answer) {}

    /// The name of the run's `number`th key.
    fn key_name(&self, number: u64) -> String {
        format!("k{number}")
    }

    /// When a key must be replaced to keep its history checkable.
    fn lifetime(&self) -> Lifetime {
        Lifetime::SHORT
    }

    /// A lower limit on the operations of the run's `number`th key.
    fn early_end(&self, _number: u64) -> Option<u32> {
        None
    }
}

/// The inputs of `KeyWorkload::next`.
pub struct Draw<'a> {
    /// The worker's random stream.
    pub rng: &'a mut Pcg64Mcg,
    /// Recent observations of the key.
    pub known: &'a KeyState,
    /// The client that will send the operation.
    pub client: ClientId,
    /// The client's operation count. Together with `client` it makes a written value unique.
    pub number: u64,
}

/// A key is replaced when it reaches either limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lifetime {
    /// Operations, including the final read.
    pub operations: u32,
    /// Operations with an unknown outcome.
    pub unknown: u32,
}

impl Lifetime {
    /// For keys that may need a search to be checked.
    pub(crate) const SHORT: Lifetime = Lifetime { operations: OPS_PER_KEY_MAX, unknown: UNKNOWN_PER_KEY_MAX };
}

/// Recent observations of a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyState {
    /// Recently seen values, newest last.
    pub seen: VecDeque<Value>,
    /// The balances, if the key is a bank.
    pub accounts: Option<Accounts>,
}

impl KeyState {
    pub(super) fn remember(&mut self, value: Value) {
        self.seen.push_back(value);
        if self.seen.len() > SEEN_MAX {
            self.seen.pop_front();
        }
    }
}

/// The balance and version of each account, as a reply reported them.
pub(crate) type Accounts = BTreeMap<Value, (Value, Option<Version>)>;
