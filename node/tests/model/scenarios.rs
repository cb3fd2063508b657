//! The model configurations, each aimed at one hazard. `ORDEAL_MODEL=large` or `huge` raises their bounds.

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{Entry, HardState, LogId, Payload, Term};

use crate::history::History;
use crate::member::Disk;
use crate::model::{Bounds, RaftModel};
use crate::register::{ClientEvent, Register};

const COMMITS: [&str; 3] = ["a leader is elected", "a leader commits", "a follower commits"];
const SECOND_LEADER: [&str; 2] = ["two leaders coexist", "a leader of a higher term commits"];

/// The base bounds: at most two messages in flight, and a member waits for each write.
const SMALL: Bounds = Bounds {
    term_max: 1,
    campaigns_max: 2,
    commands_max: 0,
    reads_max: 0,
    crashes_max: 0,
    heartbeats_max: 0,
    duplicates_max: 0,
    waits_max: 0,
    corruptions_max: 0,
    fetches_max: 0,
    in_flight_max: 2,
    writes_max: 1,
};

/// Two candidates in one term, and a crash that may lose a vote.
pub fn one_term_two_candidates() -> RaftModel {
    let bounds = Bounds { crashes_max: 1, writes_max: 2, ..SMALL };
    empty_model(bounds, &["a leader is elected", "a crash loses a write"])
}

/// One leader, a command and a crash.
pub fn one_term_one_command() -> RaftModel {
    let bounds = Bounds { campaigns_max: 1, commands_max: 1, crashes_max: 1, writes_max: 2, ..SMALL };
    empty_model(bounds, &[&COMMITS[..], &["a command is committed", "a crash loses a write"]].concat())
}

/// Three campaigns in two terms: votes of the first arrive in the second.
pub fn two_terms_three_campaigns() -> RaftModel {
    let bounds = Bounds { term_max: 2, campaigns_max: 3, ..SMALL };
    empty_model(bounds, &[&COMMITS[..], &SECOND_LEADER].concat())
}

/// Figure 8 between (b) and (c). n1 led term 1 and has the only copy of its entry. n3 led term 2 with n2's
/// vote and has another entry at that index. n1 saw term 2 and denied its vote. From here (d) takes two
/// elections instead of four.
pub fn figure_8() -> RaftModel {
    let noop = |term| Entry { id: LogId::new(1, term), payload: Payload::Noop };
    let disk = |term: Term, vote, entries| {
        let hard_state = HardState { term, vote };
        Disk { hard_state, entries, ..Disk::default() }
    };
    let n3 = Some(NodeId(3));
    let disks = [disk(2, None, vec![noop(1)]), disk(2, n3, vec![]), disk(2, n3, vec![noop(2)])];
    let leaders = [(1, NodeId(1)), (2, NodeId(3))].into();
    let bounds = Bounds { term_max: 4, waits_max: 1, ..SMALL };
    let model = empty_model(bounds, &[&COMMITS[..], &SECOND_LEADER, &["an old entry is replaced"]].concat());
    RaftModel { disks, history: History { leaders, ..History::default() }, ..model }
}

/// The leader of term 1 acknowledged a write and failed, and n2 also has the entry. The next leader receives
/// a read before it knows the commit index.
pub fn register_new_leader() -> RaftModel {
    let entry = |index, payload| Entry { id: LogId::new(index, 1), payload };
    let entries = vec![entry(1, Payload::Noop), entry(2, Payload::Command([1].into()))];
    let hard_state = HardState { term: 1, vote: Some(NodeId(1)) };
    let disk = |entries: &[Entry]| Disk { hard_state, entries: entries.to_vec(), ..Disk::default() };
    let disks = [disk(&entries), disk(&entries), disk(&[])];
    let history = History {
        leaders: [(1, NodeId(1))].into(),
        committed: entries.into_iter().map(|entry| (entry.id.index, (entry, 1))).collect(),
        commands: 1,
        register: Some(Register::after(&[ClientEvent::WriteInvoked(1), ClientEvent::WriteReturned(1)])),
        ..History::default()
    };
    let bounds = Bounds { term_max: 2, campaigns_max: 1, commands_max: 1, reads_max: 1, ..SMALL };
    RaftModel { disks, history, ..empty_model(bounds, &["a leader is elected", "a read is answered"]) }
}

/// Two leaders at once: the new one commits a write, and the deposed one receives a read.
pub fn register_old_leader() -> RaftModel {
    let bounds = Bounds { term_max: 2, commands_max: 1, reads_max: 1, waits_max: 1, ..SMALL };
    let bounds = Bounds { campaigns_max: 1, ..bounds };
    let must_reach = ["two leaders coexist", "a command is committed", "a read is answered"];
    let history = History { register: Some(Register::default()), ..History::default() };
    let must_reach = [&must_reach[..], &["a deposed leader receives a read"]].concat();
    RaftModel { history, starts_with_leader: true, ..empty_model(bounds, &must_reach) }
}

/// The leader of term 1 committed an entry with n2 and failed. n3 never had the entry, and n2's copy is
/// corrupt. With `huge` bounds another disk may lose any entry at any time.
pub fn one_disk_loses_an_entry() -> RaftModel {
    let committed = register_new_leader();
    let must_reach = [
        "an entry is lost",
        "a member with a lost entry leads",
        "all entries are repaired",
        "a leader commits",
    ];
    let bounds = Bounds { term_max: 2, campaigns_max: 1, fetches_max: 1, ..SMALL };
    let history = History { register: None, ..committed.history };
    let mut disks = committed.disks;
    disks[1].lost.insert(2);
    // n3 has the first entry, so only the second one decides votes.
    disks[2].entries = disks[0].entries[..1].to_vec();
    RaftModel { disks, history, lossy: true, ..empty_model(bounds, &must_reach) }
}

/// The same, but n2 had both entries in a snapshot that is now corrupt. No other state shows that they are
/// committed.
pub fn one_disk_loses_its_snapshot() -> RaftModel {
    let model = one_disk_loses_an_entry();
    let mut disks = model.disks;
    (disks[1].lost, disks[1].state_lost) = ([].into(), disks[1].entries.last().map(|entry| entry.id));
    let must_reach = ["an entry is lost", "all entries are repaired", "a leader commits"];
    RaftModel { disks, must_reach: must_reach.to_vec(), ..model }
}

/// Only the first entry is committed. n1 has the only copy of an entry from term 2, n2 of one from term 3,
/// and both are corrupt. n3 cannot win an election.
pub fn two_disks_lose_uncommitted_entries() -> RaftModel {
    let entry = |index, term| Entry { id: LogId::new(index, term), payload: Payload::Noop };
    let disk = |entries: &[Entry], vote: u32, lost: &[u64]| Disk {
        hard_state: HardState { term: 3, vote: Some(NodeId(vote)) },
        entries: entries.to_vec(),
        lost: lost.iter().copied().collect(),
        state_lost: None,
    };
    let first = entry(1, 1);
    let disks = [
        disk(&[first.clone(), entry(2, 2)], 2, &[2]),
        disk(&[first.clone(), entry(2, 3)], 2, &[2]),
        disk(std::slice::from_ref(&first), 2, &[]),
    ];
    let must_reach = ["an entry is lost", "a member with a lost entry leads", "an entry is discarded"];
    let history = History {
        leaders: [(1, NodeId(1)), (2, NodeId(1)), (3, NodeId(2))].into(),
        committed: [(1, (first, 1))].into(),
        ..History::default()
    };
    let bounds = Bounds { term_max: 4, campaigns_max: 1, fetches_max: 2, ..SMALL };
    RaftModel { disks, history, lossy: true, ..empty_model(bounds, &must_reach) }
}

fn empty_model(bounds: Bounds, must_reach: &[&'static str]) -> RaftModel {
    RaftModel {
        bounds,
        disks: Default::default(),
        history: History::default(),
        starts_with_leader: false,
        lossy: false,
        must_reach: must_reach.to_vec(),
    }
}

/// Raises the bounds to two pending writes. With a single term, also allows three messages in flight and one
/// heartbeat per command.
pub fn large(model: RaftModel) -> RaftModel {
    let bounds = Bounds { writes_max: 2, ..model.bounds };
    let heartbeats_max = bounds.commands_max;
    let bounds =
        if bounds.term_max == 1 { Bounds { in_flight_max: 3, heartbeats_max, ..bounds } } else { bounds };
    RaftModel { bounds, ..model }
}

/// Raises the bounds to three messages in flight, two pending writes and one heartbeat per command, or to one
/// more corruption. Not all of these searches have been run to completion.
pub fn huge(model: RaftModel) -> RaftModel {
    if model.disks.iter().any(|disk| disk.state_lost.is_some()) {
        return large(model); // another corruption could hit the only other copy
    }
    let heartbeats_max = model.bounds.commands_max;
    if model.lossy {
        return RaftModel { bounds: Bounds { corruptions_max: 1, ..model.bounds }, ..model };
    }
    let bounds = Bounds { in_flight_max: 3, writes_max: 2, heartbeats_max, ..model.bounds };
    RaftModel { bounds, ..model }
}
