//! Snapshot transfer and log compaction (§7).
//!
//! One chunk is in flight at a time. A complete snapshot replaces the follower's in-memory log at once. It is
//! installed in the state machine and acknowledged only after it is durable.

use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;

use super::changes::Memberships;
use super::durability::Origin;
use super::log::Log;
use super::progress::{Mode, Progress, Transfer};
use super::{
    DISCARD_BYTES_MIN, Entry, Index, Leader, LogId, Lost, Membership, Message, Raft, Snapshot, State, Term,
};

/// Sanity limit on the size of a received snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 40;
/// Sanity limit on received indexes. It leaves enough headroom that index arithmetic cannot overflow.
pub(super) const INDEX_MAX: Index = 1 << 62;

/// Election timeouts without progress after which the log is no longer retained for a follower.
pub(super) const STUCK_TIMEOUTS: u32 = 10;

/// A received chunk.
#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) last: LogId,
    pub(super) membership: Arc<Membership>,
    pub(super) total_bytes: u64,
    pub(super) offset: u64,
    pub(super) data: Arc<[u8]>,
}

/// A partly received snapshot. Discarded on a restart or a change of term or leader.
#[derive(Debug, Clone)]
pub(super) struct Partial {
    from: NodeId,
    last: LogId,
    membership: Arc<Membership>,
    total_bytes: u64,
    data: Vec<u8>,
}

/// Rebuilds the log after a snapshot that ends at `covered`. The flag is true if the whole log was discarded
/// because a crash interrupted the snapshot's write, which must be repeated. In a compacted log the first
/// entry becomes the base, since the term before it is unknown.
pub(super) fn recovered_log(covered: LogId, entries: Vec<Entry>, lost: &[Lost]) -> (Log, bool) {
    let held = entries.iter().any(|entry| entry.id == covered);
    assert!(
        lost.first().is_none_or(|lost| lost.id.index > covered.index),
        "a snapshot replaces the entries that it covers"
    );
    let mut entries: Vec<(LogId, Option<Entry>)> =
        entries.into_iter().map(|entry| (entry.id, Some(entry))).collect();
    entries.extend(lost.iter().map(|lost| (lost.id, None)));
    entries.sort_by_key(|(id, _)| id.index);
    let follows = entries.first().is_none_or(|(id, _)| id.index == covered.index + 1);
    if !held && !follows {
        let first = entries.first().map_or(0, |(id, _)| id.index);
        assert!(first <= covered.index, "the disk lacks entries between {covered} and {first}");
        assert!(lost.is_empty(), "entries after {covered} are lost, but the snapshot is missing");
        return (Log::new(covered), true);
    }
    let mut entries = entries.into_iter().peekable();
    let base = match entries.peek() {
        Some((id, _)) if id.index == 1 => LogId::ZERO,
        Some((id, _)) if id.index <= covered.index => *id,
        Some(_) | None => covered,
    };
    let mut log = Log::new(base);
    for (id, entry) in entries.filter(|(id, _)| id.index > base.index) {
        match entry {
            Some(entry) => log.append(entry),
            None => log.append_lost(id),
        }
    }
    (log, false)
}

impl Transfer {
    /// The message for the current chunk.
    pub(super) fn part(&self, term: Term, chunk_bytes: usize) -> Message {
        let data = self.snapshot.state();
        let from = usize::try_from(self.offset).map_or(data.len(), |offset| offset.min(data.len()));
        let upto = from.saturating_add(chunk_bytes).min(data.len());
        Message::InstallSnapshot {
            term,
            last: self.snapshot.last,
            membership: Arc::clone(&self.snapshot.membership),
            total_bytes: data.len() as u64,
            offset: from as u64,
            data: Arc::from(&data[from..upto]),
        }
    }
}

impl Progress {
    /// Starts sending `snapshot` and returns its first chunk.
    pub(super) fn begin_transfer(&mut self, snapshot: Snapshot, term: Term, chunk_bytes: usize) -> Message {
        let transfer = Transfer { snapshot, offset: 0 };
        let part = transfer.part(term, chunk_bytes);
        (self.stalled_ticks, self.stuck_ticks) = (0, 0);
        self.mode = Mode::Snapshot(transfer);
        part
    }
}

impl Raft {
    /// InstallSnapshot RPC, receiver (Figure 13).
    pub(super) fn on_install_snapshot(&mut self, from: NodeId, term: Term, part: Part) {
        let Part { last, total_bytes, offset, ref data, ref membership } = part;
        let end = offset.checked_add(data.len() as u64);
        let possible = (1..=INDEX_MAX).contains(&last.index)
            && (1..=term).contains(&last.term)
            && membership.is_sound()
            && total_bytes <= SNAPSHOT_BYTES_MAX
            && end.is_some_and(|end| end <= total_bytes);
        if !possible {
            return;
        }
        if term < self.hard_state.term {
            return self.reply_to_chunk(from, last, 0);
        }
        if !self.accept_leader(from, term) {
            return;
        }
        if self.log.holds(last) && last.index > self.commit {
            self.commit_upto(last.index); // nothing is missing here, the snapshot only says what is committed
        }
        if self.state_lost().is_some_and(|lost| last.index < lost.index) {
            return; // of no use: the log does not go back so far
        }
        let lost = self.state_lost().map(|lost| lost.index).or(self.log.first_lost());
        let covers_lost = lost.is_some_and(|lost| lost <= last.index) && self.log.holds(last);
        if last.index <= self.commit && !covers_lost && self.disk_stalls() {
            return; // nothing is queued behind a write that does not end
        }
        let known = if mutant("snapshot-compared-with-applied") { self.applied } else { self.commit };
        if last.index <= known && !covers_lost {
            let term = self.hard_state.term;
            let reply = Message::InstallSnapshotReply { term, last, received: total_bytes, installed: true };
            return self.output.send_after_persist(from, reply);
        }
        if self.available_bytes.is_none() {
            self.collect(from, part);
        }
    }

    fn collect(&mut self, from: NodeId, part: Part) {
        let Part { last, membership, total_bytes, offset, data } = part;
        let current = self.partial.as_ref().filter(|partial| partial.from == from);
        if mutant("partial-snapshot-blocks-next-leader") && self.partial.is_some() && current.is_none() {
            return;
        }
        if current.is_some_and(|partial| partial.last.index > last.index) {
            return; // overtaken by a newer snapshot of this leader
        }
        if current.is_none_or(|partial| partial.last != last || partial.total_bytes != total_bytes) {
            self.abandon_snapshot();
            if offset > 0 {
                return self.reply_to_chunk(from, last, 0);
            }
        }
        let new = || Partial { from, last, membership, total_bytes, data: Vec::new() };
        let partial = self.partial.get_or_insert_with(new);
        if partial.data.len() as u64 == offset || mutant("snapshot-offset-ignored") {
            // Growing by doubling would take up to three times the memory. The size may be nonsense, however.
            let remaining = usize::try_from(total_bytes - offset).unwrap_or(usize::MAX);
            let _grows_instead = partial.data.try_reserve_exact(remaining);
            partial.data.extend_from_slice(&data);
        }
        let received = partial.data.len() as u64;
        if received < total_bytes {
            return self.reply_to_chunk(from, last, received);
        }
        let Some(Partial { data, membership, .. }) = self.partial.take() else { return };
        self.mark_state_repaired();
        let snapshot = Snapshot { last, membership, data: Some(data.into()) };
        if self.log.holds(last) {
            self.cover_log(snapshot);
        } else {
            self.replace_log(snapshot);
        }
        let term = self.hard_state.term;
        let reply = Message::InstallSnapshotReply { term, last, received, installed: true };
        self.output.send_after_persist(from, reply);
    }

    /// Discards a partly received snapshot. The leader then starts it again.
    pub(crate) fn abandon_snapshot(&mut self) {
        if let Some(Partial { data, .. }) = self.partial.take()
            && data.len() >= DISCARD_BYTES_MIN
        {
            self.discarded_snapshots.push(data);
        }
    }

    fn reply_to_chunk(&mut self, to: NodeId, last: LogId, received: u64) {
        let term = self.hard_state.term;
        let reply = Message::InstallSnapshotReply { term, last, received, installed: false };
        self.output.send_now(to, reply);
    }

    /// "If existing log entry has same index and term as snapshot's last included entry, retain log entries
    /// following it" (Figure 13, step 6). The snapshot repairs a lost entry, and later entries may have been
    /// acknowledged.
    fn cover_log(&mut self, snapshot: Snapshot) {
        let last = snapshot.last.index;
        self.commit_upto(last);
        if last > self.log.base().index {
            self.log.cut_upto(last);
        }
        self.memberships.begin_at(last, Arc::clone(&snapshot.membership));
        self.durability.covered_by(snapshot);
    }

    /// "Discard the entire log" (Figure 13, step 7). That the log does not hold the snapshot's last entry is
    /// known.
    fn replace_log(&mut self, snapshot: Snapshot) {
        assert!(snapshot.last.index > self.commit, "{snapshot:?} is not ahead of commit {}", self.commit);
        self.log.reset(snapshot.last);
        self.commit = snapshot.last.index;
        let members =
            if mutant("membership-not-installed") { self.membership() } else { &snapshot.membership };
        self.memberships = Memberships::new(snapshot.last.index, Arc::clone(members));
        self.durability.replaced_by(snapshot);
    }

    /// Compacts the log or schedules the installation, which is only safe once the snapshot is durable.
    pub(super) fn on_snapshot_durable(&mut self, snapshot: Snapshot, origin: Origin) {
        match origin {
            Origin::Taken => {
                self.compact_through(snapshot.last.index);
                self.memberships.forget_before(snapshot.last.index);
            }
            Origin::Received => self.install = Some(snapshot.clone()),
        }
        self.snapshot = Some(snapshot);
    }

    /// Compacts through `covered`, keeping trailing entries and those that a follower needs.
    fn compact_through(&mut self, covered: Index) {
        let kept_from = self.log.trailing_from(covered, &self.config).min(self.needed_from());
        if kept_from > self.log.first() {
            self.log.cut_upto(kept_from - 1);
        }
    }

    /// Releases entries and snapshot data that followers no longer need.
    pub(super) fn tick_log(&mut self) {
        if !self.now.is_multiple_of(u64::from(self.config.heartbeat_ticks)) {
            return;
        }
        if self.config.catching_up_bytes_max > 0 {
            self.compact_through(self.snapshot_index());
        }
        let is_receiving = |follower: &Progress| matches!(follower.mode, Mode::Snapshot(_));
        let is_wanted = matches!(&self.state, State::Leader(l)
            if l.needs_state.is_some() || l.followers.values().any(is_receiving));
        if let Some(snapshot) = self.snapshot.as_mut().filter(|_| !is_wanted) {
            snapshot.data.take_if(|state| state.len() > self.config.held_bytes);
        }
    }

    /// The first entry that a catching-up follower needs. Compacting it would force another snapshot, under
    /// heavy load forever. Followers that are silent, stuck or too far behind are ignored, and so are all if
    /// our disk is full.
    pub(super) fn needed_from(&self) -> Index {
        let State::Leader(leader) = &self.state else { return Index::MAX };
        if self.refuses_entries() {
            return Index::MAX;
        }
        let timeout_ticks = self.config.election_ticks;
        let is_receiving = |follower: &&Progress| {
            follower.silent_ticks < timeout_ticks && follower.stuck_ticks < STUCK_TIMEOUTS * timeout_ticks
        };
        let is_kept = |&index: &Index| {
            index >= self.log.first() && self.log.bytes_after(index - 1) <= self.config.catching_up_bytes_max
        };
        let needed = leader.followers.values().filter(is_receiving).map(Progress::needs_from).filter(is_kept);
        needed.min().unwrap_or(Index::MAX)
    }

    /// Whether a follower needs a snapshot that is not in memory. The driver should take one and pass it,
    /// with its data, to [`compact`](Raft::compact).
    #[must_use]
    pub fn needs_state(&self) -> bool {
        let State::Leader(Leader { needs_state: Some(needed_index), .. }) = &self.state else { return false };
        // A snapshot that was just supplied is sent by the next `ready`.
        let is_in_memory =
            |snapshot: &Snapshot| snapshot.data.is_some() && snapshot.last.index >= *needed_index;
        !self.snapshot.as_ref().is_some_and(is_in_memory)
            && self.durability.newest_snapshot_index() <= self.snapshot_index()
    }

    /// Index of the newest durable snapshot, or 0.
    pub(super) fn snapshot_index(&self) -> Index {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.last.index)
    }

    /// Handles the reply to a chunk: sends the next one or resumes replication.
    pub(super) fn on_install_snapshot_reply(
        &mut self,
        from: NodeId,
        term: Term,
        last: LogId,
        received: u64,
        installed: bool,
    ) {
        if !self.accept_follower(from, term) {
            return;
        }
        let State::Leader(leader) = &mut self.state else { return };
        let Some(follower) = leader.followers.get_mut(&from) else { return };
        let Mode::Snapshot(transfer) = &mut follower.mode else { return };
        if transfer.snapshot.last != last || received > transfer.snapshot.state().len() as u64 {
            return;
        }
        if installed {
            let last = if mutant("snapshot-matches-whole-log") { self.log.last() } else { last };
            follower.match_index = follower.match_index.max(last.index);
            follower.replicate();
            return self.commit_by_counting();
        }
        // A duplicate reply must not cause a duplicate chunk.
        let is_ignored = mutant("snapshot-transfer-never-rewound") && received < transfer.offset;
        if received != transfer.offset && !is_ignored {
            transfer.offset = received;
            follower.stalled_ticks = 0;
            let part = transfer.part(self.hard_state.term, self.config.chunk_bytes);
            self.output.send_now(from, part);
        }
    }
}
