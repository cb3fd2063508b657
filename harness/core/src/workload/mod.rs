//! Workloads, and the client threads that run them.
//!
//! A [`Workload`] generates operations, [`keys`] chooses their keys, and [`workers`] sends and records them.
//! To add a workload, implement the trait and add it to [`WorkloadKind`]. The workloads of `maelstrom` are
//! not made of key-value calls, and have clients of their own.

pub mod bank;
pub mod generator;
pub mod keys;
mod list_append;
#[doc(hidden)]
pub mod maelstrom;
mod observers;
mod pacer;
mod relay;
pub mod workers;

// Paths of the first release.
#[doc(hidden)]
pub use generator as calls;
#[doc(hidden)]
pub use workers as lanes;

use ordeal_history::{Answer, Call, ClientId};
use rand_pcg::Pcg64Mcg;

use crate::plan::WorkloadKind;
use keys::{Known, Lifetime};

pub use keys::KeyPool;
pub(crate) use observers::Observers;
pub use workers::{Tally, Workers, WorkersConfig, final_reads};

// Names of the first release.
#[doc(hidden)]
pub use self::{Workers as Lanes, WorkersConfig as LanesConfig};

/// Generates the operations on one key.
pub trait Workload: Sync {
    /// Draws the next operation.
    fn next(&self, draw: &mut Draw<'_>) -> Call;

    /// An operation that reads the key's whole state. Read-only clients and the final reads use it.
    fn read(&self) -> Call {
        Call::Read
    }

    /// Updates what clients know about the key after a completed operation.
    fn observe(&self, _known: &mut Known, _call: &Call, _answer: &Answer) {}

    /// The name of the run's `number`th key.
    fn key_name(&self, number: u64) -> String {
        format!("k{number}")
    }

    /// When a key must be replaced to keep its history checkable.
    fn lifetime(&self) -> Lifetime {
        Lifetime::SHORT
    }
}

/// Running clients, as the nemesis sees them.
pub(crate) trait Clients: Sync {
    fn observers(&self) -> &Observers;

    fn tally(&self) -> &Tally;

    /// Whether they have stopped by themselves, because the history cannot be recorded.
    fn failed(&self) -> bool;
}

/// The inputs of [`Workload::next`].
#[non_exhaustive]
pub struct Draw<'a> {
    /// The worker's random stream.
    pub rng: &'a mut Pcg64Mcg,
    /// Recent observations of the key.
    pub known: &'a Known,
    /// The client that will send the operation.
    pub client: ClientId,
    /// The client's operation count. Together with `client` it makes a written value unique.
    pub number: u64,
}

impl WorkloadKind {
    /// The workload of the keys in one slot of the [`KeyPool`].
    pub(crate) fn in_slot(self, slot: usize) -> &'static dyn Workload {
        use WorkloadKind::{Append, Bank, Cas, ListAppend, Mixed, Register};
        match self {
            Register => &generator::Register,
            Append => &generator::Append,
            Cas => &generator::Cas,
            Bank => &bank::Bank,
            ListAppend => &list_append::ListAppend,
            // The first slot is the hottest, and appends reveal the most: a read shows every write, in order.
            Mixed => [Append, Register, Append, Cas][slot % 4].in_slot(slot),
            other => unreachable!("{other} has no key-value calls"),
        }
    }
}
