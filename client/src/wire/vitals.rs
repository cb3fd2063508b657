//! A node's timings, which it sends to clients as the body of a `Pong`.
//!
//! A client asks for them with [`WANTS_VITALS`], which older nodes ignore. It then gets them:
//!
//! * before the reply to a `Usage` request, and to any request while the disk is slow;
//! * every 50 ms while a request waits for disks. The client should keep waiting, since a retry would queue behind it.

use serde::{Deserialize, Serialize};

use super::codec::decode_front;
use super::ids::GroupId;

/// The group in the header of a client's `Hello` that asks for [`Vitals`].
pub const WANTS_VITALS: GroupId = GroupId(1);

/// A disk is slow if a write takes this long, which is most of the default election timeout.
const SLOW_WRITE_MS: u64 = 200;

/// A node's timings. Later versions may append fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Vitals {
    /// How long a recent write to the log took, or the current one if that is longer. It counts in steps of 10 ms.
    pub disk_write_ms: u64,
    /// The longest turn of the event loop in the last one to two minutes, rounded up. No message is handled meanwhile.
    pub longest_turn_ms: u64,
}

impl Vitals {
    /// Whether the disk is slow enough to tell the operator.
    #[must_use]
    pub fn has_slow_disk(&self) -> bool {
        self.disk_write_ms >= SLOW_WRITE_MS
    }

    /// Decodes the body of a `Pong`, unless that only answers a `Ping`.
    pub(crate) fn of_pong(body: &[u8]) -> Option<Vitals> {
        decode_front(body).ok().map(|(vitals, _later_fields)| vitals)
    }

    /// Describes the disk, if it is slow.
    pub(crate) fn warning(self) -> Option<String> {
        self.has_slow_disk().then(|| format!("slow disk: its latest write took {} ms", self.disk_write_ms))
    }
}
