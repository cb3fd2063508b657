//! The server's limits and their reasons. Anything over a limit is refused or dropped, never queued.

use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit};

use crate::raft;

/// Concurrent clients. With peers, this stays below half of the default 1,024 descriptors.
const CLIENTS_MAX: usize = 400;

/// Inbound connections: the clients, plus 100 for peers and for unidentified or rejected connections. The
/// oldest of the latter is evicted, so that peers can always connect.
pub const ACCEPTED_MAX: usize = 500;

/// Distinct rejection reasons that are logged.
pub const REFUSALS_LOGGED_MAX: usize = 1_000;

/// Connections accepted per turn, so that a connection storm does not starve other work.
pub const ACCEPTS_PER_TURN: usize = 64;

/// Descriptors reserved for WAL segments and snapshots. Without any, the node behaves as on a full disk.
pub const DESCRIPTORS_KEPT: u64 = 16;

/// Descriptors used without any connection (about 20), plus some for handshakes.
const DESCRIPTORS_OWN: u64 = 32;

/// Delay after a failed accept.
pub const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Time allowed for the handshake, and for a rejected connection to close.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes accepted before the handshake is complete. A real one takes under 200.
pub const HELLO_BYTES_MAX: usize = 4 << 10;

/// Bytes read per connection and turn, for fairness.
pub const READ_BYTES_PER_TURN: usize = 256 << 10;

/// One read from a socket.
pub const READ_BYTES: usize = 64 << 10;

/// Requests taken from one client in one turn; the rest of its frame waits, and others get their turn.
pub const REQUESTS_PER_TURN: usize = 64;

/// Backpressure: with this many reply bytes queued, we stop reading from the client.
pub const CLIENT_OUT_BYTES_PAUSE: usize = 1 << 20;

/// With this many reply bytes queued, the client is disconnected.
pub const CLIENT_OUT_BYTES_MAX: usize = 16 << 20;

/// The part of that queue available to replies with values. Beyond it the client is asked to retry, so that a
/// burst of large reads does not disconnect it.
pub const CLIENT_VALUES_BYTES_MAX: usize = 15 << 20;

/// A client that stalls in mid-frame or reads no replies is disconnected after this, since it holds up to 20
/// MiB. Its retries remain idempotent.
pub const CLIENT_STUCK_MAX: Duration = Duration::from_secs(30);

/// Bytes queued per peer: 16 full `AppendEntries`. Further messages are dropped, and Raft retransmits them.
pub const PEER_OUT_BYTES_MAX: usize = 16 << 20;

/// Timeout for connecting and the handshake. Short, because after a partition a new attempt beats the
/// kernel's SYN backoff of 1, 2 and 4 s.
pub const DIAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Outbound connections: to the old and new members of all groups, and to unknown peers that connected to us.
pub const LINKS_MAX: usize = 4 * raft::MEMBERS_MAX;

/// How long a stopping node waits for its leadership transfers.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Range of the random delay before reconnecting.
pub const REDIAL_MS: std::ops::Range<u64> = 50..200;

/// Silence after which a peer is pinged.
pub const PING_AFTER: Duration = Duration::from_millis(250);

/// Interval at which both sides report the progress of a large message, which blocks heartbeats.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(25);

/// Reconnect after a ping is unanswered for this long. After a partition, TCP's own backoff could take
/// minutes.
pub const PONG_TIMEOUT: Duration = Duration::from_secs(1);

/// Silence after which a peer's inbound connection is closed: 40 missed pings.
pub const PEER_SILENCE_MAX: Duration = Duration::from_secs(10);

/// Ticks delivered at once after the loop stalled; the rest are dropped. One default heartbeat, and far below
/// an election timeout, so that a paused process reads its messages before it campaigns.
pub const CATCH_UP_TICKS_MAX: u32 = crate::raft::LATE_TICKS_MAX;

/// Backpressure: with this many bytes queued for the disk, we stop reading from clients. Peers are bounded by
/// their windows and must still be heard.
pub const DISK_QUEUE_BYTES_MAX: usize = 64 << 20;

/// Syncs at least this slow are overlapped. Fast disks take 0.1 ms, where overlap only costs CPU; slow ones
/// take 2 ms or more.
pub const SLOW_SYNC: Duration = Duration::from_millis(1);

/// Idle time before the last frame is marked. A busy node never reaches it.
pub const DISK_IDLE: Duration = Duration::from_millis(10);

/// Retry interval while the disk is full.
pub const DISK_FULL_BACKOFF: Duration = Duration::from_millis(200);

/// Interval between timeout checks.
pub const SWEEP_EVERY: Duration = Duration::from_millis(100);

/// Descriptors that this process may have now.
pub fn descriptors_max() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(limit, _)| limit)
}

/// The client limit under the current descriptor limit. Reserves two descriptors per member, but always
/// admits one client for diagnosis.
pub fn clients_max(members: usize) -> usize {
    let left = descriptors_max().saturating_sub(DESCRIPTORS_KEPT + DESCRIPTORS_OWN + 2 * members as u64);
    usize::try_from(left).unwrap_or(usize::MAX).clamp(1, CLIENTS_MAX)
}
