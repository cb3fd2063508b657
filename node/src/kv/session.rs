//! Client sessions, which make retried writes idempotent (thesis §6.3).
//!
//! A session numbers its writes from 1 and may have many in flight. Each write carries `settled`, the number
//! up to which the client will never retry. Replies above it are cached.
//!
//! ```text
//!   sequence   1 ………… settled │ settled + 1 ………… settled + SESSION_WINDOW_MAX │ …
//!              Past           │ applied: Again, its answer;   else: Fresh      │ Ahead
//! ```
//!
//! A *moment* is a shard's logical time, derived from the log index. Invariants:
//! * There are at most [`SESSIONS_MAX`] sessions, caching at most [`REMEMBERED_BYTES_MAX`] bytes.
//! * A session caches only replies within its window, each once. `settled` never decreases.
//! * `lru` holds each session once, under the moment of its last or an earlier use.
//! * Sessions open and expire by moments alone, so all replicas agree.
//! * Expiry is strictly least recently used: the table holds every session used since some moment.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use ordeal_client::wire::{Reply, SESSION_WINDOW_MAX, SessionId, encode};

use super::digest;

/// Maximum sessions per shard. Opening another expires the least recently used, whose client must open a new
/// one. 10,000 clients with eight writes in flight take 13 MB.
pub const SESSIONS_MAX: usize = 10_000;

/// Maximum bytes of cached replies per shard, beyond which sessions also expire. A failed compare-and-set
/// caches a value of up to 1 MiB.
pub const REMEMBERED_BYTES_MAX: usize = 64 << 20;

/// Memory overhead charged per cached reply.
pub const REPLY_BYTES: usize = 160;

/// Lower bound used when shrinking a session's reply buffer.
const REPLIES_CAPACITY_MIN: usize = 4;

/// The deduplication fields of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    /// The client's session.
    pub session: SessionId,
    /// The write's sequence number.
    pub sequence: u64,
    /// The client will not retry writes up to this number.
    pub settled: u64,
}

/// The state of one session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// Writes up to this one are settled.
    settled: u64,
    /// Moment of the last entry that named this session.
    used: u64,
    /// The answers to writes above `settled`, by ascending sequence number.
    replies: VecDeque<Remembered>,
    /// Accounted size of `replies`.
    bytes: usize,
    /// Sum over `replies`.
    digest: u64,
    /// This session's contribution to the table's digest.
    counted: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Remembered {
    sequence: u64,
    reply: Reply,
    bytes: usize,
    digest: u64,
}

impl Session {
    /// Creates a session without cached replies.
    #[must_use]
    pub fn new(settled: u64, used: u64) -> Self {
        Session { settled, used, replies: VecDeque::new(), bytes: 0, digest: 0, counted: 0 }
    }

    /// Writes up to this one are settled.
    #[must_use]
    pub fn settled(&self) -> u64 {
        self.settled
    }

    /// Moment of the last entry that named this session.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used
    }

    /// The cached replies, by sequence number.
    pub fn replies(&self) -> impl Iterator<Item = (u64, &Reply)> + Clone {
        self.replies.iter().map(|remembered| (remembered.sequence, &remembered.reply))
    }

    /// Accounted size of the cached replies.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Digest of the session.
    #[must_use]
    pub fn digest(&self, id: SessionId) -> u64 {
        let (count, bytes) = (self.replies.len() as u64, self.bytes as u64);
        digest::mix(&[2, id.0, self.settled, self.used, count, bytes, self.digest])
    }

    /// Whether `sequence` is within the window and has no cached reply.
    #[must_use]
    pub fn takes(&self, sequence: u64) -> bool {
        self.is_open(sequence) && self.position(sequence).is_err()
    }

    /// Caches a reply.
    pub fn remember(&mut self, sequence: u64, reply: Reply) {
        assert!(self.is_open(sequence), "cached replies are within the window");
        let position = self.position(sequence).expect_err("a reply is cached only once");
        let (bytes, digest) = size_and_digest(sequence, &reply);
        self.bytes += bytes;
        self.digest = self.digest.wrapping_add(digest);
        self.replies.insert(position, Remembered { sequence, reply, bytes, digest });
    }

    /// Advances the session to a donor's newer state during migration. Replies are added separately.
    pub fn advance_to(&mut self, settled: u64, used: u64) {
        self.used = self.used.max(used);
        self.settle(settled);
    }

    /// Drops the replies up to `settled`.
    fn settle(&mut self, settled: u64) {
        self.settled = self.settled.max(settled);
        while let Some(expired) = self.replies.pop_front_if(|oldest| oldest.sequence <= self.settled) {
            self.bytes -= expired.bytes;
            self.digest = self.digest.wrapping_sub(expired.digest);
        }
        // Shrink, so that memory follows the current size rather than the peak.
        let capacity = 2 * self.replies.len().max(REPLIES_CAPACITY_MIN);
        if self.replies.capacity() > 2 * capacity {
            self.replies.shrink_to(capacity);
        }
    }

    /// Binary search with a fast path for appending.
    fn position(&self, sequence: u64) -> Result<usize, usize> {
        if self.replies.back().is_none_or(|newest| newest.sequence < sequence) {
            return Err(self.replies.len());
        }
        self.replies.binary_search_by_key(&sequence, |remembered| remembered.sequence)
    }

    fn is_open(&self, sequence: u64) -> bool {
        sequence > self.settled && sequence - self.settled <= SESSION_WINDOW_MAX
    }

    fn turn(&self, Claim { session: _, sequence, settled }: Claim) -> SequenceStatus {
        let settled = self.settled.max(settled);
        if sequence <= settled {
            return SequenceStatus::Past;
        }
        match self.position(sequence) {
            Ok(position) => SequenceStatus::Again(self.replies[position].reply.clone()),
            Err(_) if sequence - settled <= SESSION_WINDOW_MAX => SequenceStatus::Fresh,
            Err(_) => SequenceStatus::Ahead,
        }
    }
}

/// The classification of a sequence number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SequenceStatus {
    /// New: apply the write, then pass the reply to [`Sessions::note`].
    Fresh,
    /// A retry, with the cached reply.
    Again(Reply),
    /// A delayed duplicate of a settled write.
    Past,
    /// Beyond the window.
    Ahead,
    /// No such session.
    Unknown,
}

/// Capacity of a session table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Sessions.
    pub sessions: usize,
    /// Bytes of cached replies.
    pub remembered_bytes: usize,
}

/// The sessions of a shard.
#[derive(Debug, Clone)]
pub struct Sessions {
    /// Copy-on-write, so that cloning the table does not copy the replies.
    sessions: BTreeMap<SessionId, Arc<Session>>,
    /// Lazy LRU order. A session is moved to its true position only when it reaches the front.
    lru: BTreeMap<u64, SessionId>,
    remembered_bytes: usize,
    digest: u64,
    limits: Limits,
}

impl Default for Sessions {
    fn default() -> Self {
        Sessions::with_limits(Limits { sessions: SESSIONS_MAX, remembered_bytes: REMEMBERED_BYTES_MAX })
    }
}

impl Sessions {
    /// Creates an empty table. All replicas must use the same limits.
    #[must_use]
    pub fn with_limits(limits: Limits) -> Self {
        Sessions { sessions: BTreeMap::new(), lru: BTreeMap::new(), remembered_bytes: 0, digest: 0, limits }
    }

    /// Opens a session whose id is `moment`.
    pub fn open(&mut self, moment: u64) -> SessionId {
        let id = SessionId(moment);
        assert!(
            !self.sessions.contains_key(&id),
            "session {moment} must be opened once, by the entry that it is named after"
        );
        self.insert(id, Session::new(0, moment));
        self.expire();
        id
    }

    /// Classifies a write.
    #[must_use]
    pub fn turn(&self, claim: Claim) -> SequenceStatus {
        self.get(claim.session).map_or(SequenceStatus::Unknown, |session| session.turn(claim))
    }

    /// Records a use of the session and caches the reply to a [`SequenceStatus::Fresh`] write. Never creates
    /// a session.
    pub fn note(&mut self, claim: Claim, moment: u64, fresh: Option<&Reply>) {
        let Some(session) = self.sessions.get_mut(&claim.session) else {
            return assert!(fresh.is_none(), "a new write belongs to an existing session");
        };
        let session = Arc::make_mut(session);
        self.digest = self.digest.wrapping_sub(session.counted);
        self.remembered_bytes -= session.bytes;
        session.used = moment;
        session.settle(claim.settled);
        if let Some(reply) = fresh {
            session.remember(claim.sequence, reply.clone());
        }
        session.counted = session.digest(claim.session);
        self.digest = self.digest.wrapping_add(session.counted);
        self.remembered_bytes += session.bytes;
        self.expire();
    }

    /// Adds a session from a snapshot.
    pub fn insert(&mut self, id: SessionId, mut session: Session) {
        session.counted = session.digest(id);
        self.digest = self.digest.wrapping_add(session.counted);
        self.remembered_bytes += session.bytes;
        assert!(
            self.lru.insert(session.used, id).is_none(),
            "each moment identifies one entry and one session"
        );
        assert!(self.sessions.insert(id, Arc::new(session)).is_none(), "session ids are unique");
    }

    /// Whether a restored session can be added: its id and last use are unique, and it fits the limits.
    #[must_use]
    pub fn takes(&self, id: SessionId, session: &Session) -> bool {
        let same_use = self.lru.contains_key(&session.used);
        let capacity = self.sessions.len() < self.limits.sessions
            && self.remembered_bytes + session.bytes <= self.limits.remembered_bytes;
        capacity && !same_use && !self.sessions.contains_key(&id)
    }

    /// A session.
    #[must_use]
    pub fn get(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(&id).map(|session| &**session)
    }

    /// The sessions after `id`, or all, in id order.
    pub fn after(&self, id: Option<SessionId>) -> impl Iterator<Item = (SessionId, &Session)> {
        let from = id.map_or(Bound::Unbounded, Bound::Excluded);
        self.sessions.range((from, Bound::Unbounded)).map(|(&id, session)| (id, &**session))
    }

    /// The last use of the least recently used session.
    #[must_use]
    pub fn oldest_use(&self) -> Option<u64> {
        self.sessions.values().map(|session| session.used).min()
    }

    /// All sessions, by id.
    pub fn iter(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.iter().map(|(&id, session)| (id, &**session))
    }

    /// The number of sessions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether there are no sessions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Digest of all sessions; see [`digest`].
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest
    }

    fn expire(&mut self) {
        while self.sessions.len() > self.limits.sessions
            || self.remembered_bytes > self.limits.remembered_bytes
        {
            let (placed, id) = self.lru.pop_first().expect("a table beyond its limit is not empty");
            let last_use = self.sessions.get(&id).expect("every session in the LRU order exists").used;
            if last_use > placed {
                let other = self.lru.insert(last_use, id);
                assert!(other.is_none(), "each moment identifies one entry and one session");
                continue;
            }
            let session = self.sessions.remove(&id).expect("checked above");
            self.digest = self.digest.wrapping_sub(session.counted);
            self.remembered_bytes -= session.bytes;
        }
    }
}

/// Ignores `lru`, which is lazy and may differ between equal tables.
impl PartialEq for Sessions {
    fn eq(&self, other: &Sessions) -> bool {
        (self.digest, self.remembered_bytes, self.limits)
            == (other.digest, other.remembered_bytes, other.limits)
            && self.sessions == other.sessions
    }
}

impl Eq for Sessions {}

/// Returns a reply's accounted size and digest. The common `Written` reply avoids encoding.
fn size_and_digest(sequence: u64, reply: &Reply) -> (usize, u64) {
    match reply {
        Reply::Written { created, replaced } => {
            let (epoch, index) = replaced.map_or((0, 0), |version| (version.epoch, version.index));
            (REPLY_BYTES, digest::mix(&[3, sequence, created.epoch, created.index, epoch, index]))
        }
        Reply::Status(_)
        | Reply::SessionOpened(_)
        | Reply::Value(_)
        | Reply::CasFailed { .. }
        | Reply::Refused(_)
        | Reply::Unknown
        | Reply::Members { .. }
        | Reply::Txn { .. }
        | Reply::Configuration(_)
        | Reply::Decided(_)
        | Reply::Changes { .. }
        | Reply::Page(_)
        | Reply::Usage(_)
        | Reply::Transferring { .. } => {
            let encoded = encode(reply);
            let checksum = u64::from(digest::checksum(0, &encoded));
            (REPLY_BYTES + encoded.len(), digest::mix(&[4, sequence, encoded.len() as u64, checksum]))
        }
    }
}
