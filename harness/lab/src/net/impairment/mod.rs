//! Link impairments, decided packet by packet from a seed. Sockets and clocks belong to the backends.

pub(crate) mod datagram;
pub(crate) mod journal;
pub(crate) mod model;
pub(crate) mod rotating;
pub(crate) mod stats;
mod text;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::journal::{PacketOutcome, PacketRecord, Window};
pub use self::text::ParseImpairmentError;

/// The name of the packet log in a run directory.
pub const JOURNAL: &str = "packets.log";

/// The impairment of a link. The default leaves the link unimpaired.
///
/// Delay and jitter preserve order; only `reorder` lets packets overtake each other. Probabilities are per
/// mille and independent for each packet, except for burst losses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Impairment {
    /// The delay added to every packet.
    pub delay_us: u32,
    /// The upper bound of a further, uniformly distributed delay.
    pub jitter_us: u32,
    /// The probability of loss.
    pub loss_per_mille: u16,
    /// The mean length of a loss burst in packets (Gilbert model). With 0 or 1, losses are independent.
    pub burst: u16,
    /// The probability of duplication.
    pub duplicate_per_mille: u16,
    /// The probability that a packet is delayed until later ones have passed.
    pub reorder_per_mille: u16,
    /// The probability that one payload bit is flipped. The checksum stays valid.
    pub corrupt_per_mille: u16,
    /// The rate limit in kbit/s, or 0 for none.
    pub rate_kbit: u32,
    /// Whether all packets are held until the impairment ends, and then delivered.
    pub hold: bool,
    /// The proxy backend breaks each connection as soon as it carries data. The kernel backend supports only a reset,
    /// of the connections that are open when the fault begins.
    pub broken: Option<ConnectionFault>,
}

/// How a connection breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConnectionFault {
    /// Both ends see a reset.
    Reset,
    /// The receiver sees a reset, and the sender's side stays open.
    HalfOpen,
}

impl Impairment {
    /// Returns whether the link is unimpaired.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Impairment::default()
    }

    /// Returns the per-mille rates of loss, duplication, reordering and corruption events.
    pub(crate) fn shares(&self) -> [u16; 4] {
        // A burst counts as one event. 500 packets hold only about 15 bursts, so their number varies widely.
        let lost = self.loss_per_mille.div_ceil(self.burst.max(1));
        [lost, self.duplicate_per_mille, self.reorder_per_mille, self.corrupt_per_mille]
    }

    /// Returns the longest delay that a packet can get.
    pub(crate) fn wait_max(&self) -> Duration {
        let late = if self.reorder_per_mille > 0 { model::REORDER_DELAY_MAX } else { Duration::ZERO };
        let line = if self.rate_kbit > 0 { model::QUEUE_TIME_MAX } else { Duration::ZERO };
        Duration::from_micros(u64::from(self.delay_us) + u64::from(self.jitter_us)) + late + line
    }
}
