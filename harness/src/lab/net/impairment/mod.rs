//! Link impairments, decided packet by packet from a seed. Sockets and clocks belong to the backends.

pub(crate) mod datagram;
pub(crate) mod journal;
pub(crate) mod reading;
pub(crate) mod road;
pub(crate) mod roll;
mod text;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use journal::{Befell, Sighting, Window};
pub use text::TreatmentError;

/// The file with what became of packets, in the directory of a run.
pub const JOURNAL: &str = "packets.log";

/// How a link treats what it carries. The default treats nothing.
///
/// * Delay and jitter keep the order; only `reorder` lets packets overtake each other.
/// * Shares are per mille of the packets, each drawn on its own but for losses in bursts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Treatment {
    /// Every packet takes so much longer.
    pub delay_us: u32,
    /// And up to this much more, drawn evenly.
    pub jitter_us: u32,
    /// So many are lost.
    pub loss_per_mille: u16,
    /// Losses come in bursts of so many packets on average (Gilbert's model); 0 and 1: each on its own.
    pub burst: u16,
    /// So many arrive twice.
    pub duplicate_per_mille: u16,
    /// So many are held back until later ones have passed.
    pub reorder_per_mille: u16,
    /// So many arrive with one bit of what they carry changed, and with checksums that say that all is well.
    pub corrupt_per_mille: u16,
    /// Thousand bits a second; 0: as fast as it goes.
    pub rate_kbit: u32,
    /// Nothing arrives until this treatment ends, and then all of it.
    pub hold: bool,
    /// What befalls connections as soon as anything is sent over them. Of streams only.
    pub broken: Option<Broken>,
}

/// How a connection breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Broken {
    /// It is reset at both ends.
    Reset,
    /// It ends for the receiver, and the sender is told nothing.
    HalfOpen,
}

impl Treatment {
    /// Whether it leaves packets alone.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Treatment::default()
    }

    /// What befalls a part of the packets, and how many of a thousand draws have it so.
    pub(crate) fn shares(&self) -> [u16; 4] {
        // Losses that come in bursts are few draws: of 500 packets some fifteen, and as many more or less by chance.
        let lost = self.loss_per_mille.div_ceil(self.burst.max(1));
        [lost, self.duplicate_per_mille, self.reorder_per_mille, self.corrupt_per_mille]
    }

    /// The longest that a packet may take longer, where nothing waits in line before it.
    pub(crate) fn wait_max(&self) -> Duration {
        let late = if self.reorder_per_mille > 0 { road::LATE_MAX } else { Duration::ZERO };
        let line = if self.rate_kbit > 0 { road::LINE_MAX } else { Duration::ZERO };
        Duration::from_micros(u64::from(self.delay_us) + u64::from(self.jitter_us)) + late + line
    }
}
