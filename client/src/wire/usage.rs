//! A node's use of memory and disk, and the alarms under which its leaders refuse writes.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The `what` of the [`TooLong`](super::RefusalReason::TooLong) refusal for a write beyond the quota. Clients
/// that predate quotas report that refusal correctly.
pub const QUOTA_EXCEEDED: &str = "quota exceeded: data";

/// The reply to [`RequestBody::Usage`](super::RequestBody::Usage).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Size of the keys and values of all groups on the node, with an overhead per key.
    pub data_bytes: u64,
    /// The limit on `data_bytes`.
    pub quota_bytes: u64,
    /// Free space for the data directory, including the node's reserve; `None` if it is unknown.
    pub disk_available_bytes: Option<u64>,
    /// The active alarms.
    pub alarms: Vec<Alarm>,
}

/// A shortage that makes a node refuse writes. It clears by itself when the shortage ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Alarm {
    /// The data has reached the quota.
    Quota,
    /// The disk has no space beyond what compaction needs.
    DiskFull,
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Alarm::Quota => "quota exceeded; delete keys or raise --quota-bytes",
            Alarm::DiskFull => "disk full; delete keys or free space",
        })
    }
}
