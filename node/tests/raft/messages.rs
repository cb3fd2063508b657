//! Shorthand constructors for messages.

use std::sync::Arc;

use ordeal_node::raft::{AppendResult, Entry, Index, LogId, Message, Term};

use crate::member::{Sent, command, voters};

pub fn vote(term: Term, last: LogId) -> Message {
    Message::RequestVote { term, last, pre: false, is_transfer: false }
}

pub fn pre_vote(term: Term, last: LogId) -> Message {
    Message::RequestVote { term, last, pre: true, is_transfer: false }
}

pub fn vote_reply(term: Term, granted: bool) -> Message {
    Message::RequestVoteReply { term, request_term: term, pre: false, granted }
}

pub fn pre_vote_reply(request_term: Term, granted: bool) -> Message {
    Message::RequestVoteReply { term: request_term - u64::from(!granted), request_term, pre: true, granted }
}

pub fn append(term: Term, previous: LogId, entries: Vec<Entry>, commit: Index) -> Message {
    Message::AppendEntries { term, previous, entries, commit }
}

pub fn matched(term: Term, upto: Index) -> Message {
    Message::AppendEntriesReply { term, result: AppendResult::Matched { upto } }
}

pub fn conflict(term: Term, previous: Index, hint: LogId) -> Message {
    Message::AppendEntriesReply { term, result: AppendResult::Conflict { previous, hint } }
}

pub fn heartbeat(term: Term, commit: Index, round: u64) -> Message {
    Message::Heartbeat { term, commit, round, rest: false }
}

pub fn heartbeat_reply(term: Term, round: u64) -> Message {
    Message::HeartbeatReply { term, round, rest: false, promise: 0 }
}

pub fn chunk(term: Term, last: LogId, total: usize, offset: usize, data: &str) -> Message {
    let (total_bytes, offset) = (total as u64, offset as u64);
    let membership = Arc::new(voters(3));
    Message::InstallSnapshot { term, last, membership, total_bytes, offset, data: command(data) }
}

pub fn chunk_reply(term: Term, last: LogId, received: u64, installed: bool) -> Message {
    Message::InstallSnapshotReply { term, last, received, installed }
}

/// The recipient, previous id and entry indexes of each AppendEntries request.
pub fn appends(sent: &[Sent]) -> Vec<(u32, LogId, Vec<Index>)> {
    let appends = sent.iter().filter_map(|(to, message)| match message {
        Message::AppendEntries { previous, entries, .. } => {
            Some((to.0, *previous, entries.iter().map(|entry| entry.id.index).collect()))
        }
        Message::RequestVote { .. }
        | Message::RequestVoteReply { .. }
        | Message::AppendEntriesReply { .. }
        | Message::Heartbeat { .. }
        | Message::HeartbeatReply { .. }
        | Message::InstallSnapshot { .. }
        | Message::InstallSnapshotReply { .. }
        | Message::TimeoutNow { .. }
        | Message::ReadIndex { .. }
        | Message::ReadIndexReply { .. }
        | Message::Fetch { .. }
        | Message::Fetched { .. } => None,
    });
    appends.collect()
}

/// Rounds of the heartbeats that were sent to `to`.
pub fn rounds(sent: &[Sent], to: u32) -> Vec<u64> {
    let rounds = sent.iter().filter_map(|(recipient, message)| match message {
        Message::Heartbeat { round, .. } if recipient.0 == to => Some(*round),
        Message::Heartbeat { .. }
        | Message::AppendEntries { .. }
        | Message::RequestVote { .. }
        | Message::RequestVoteReply { .. }
        | Message::AppendEntriesReply { .. }
        | Message::HeartbeatReply { .. }
        | Message::InstallSnapshot { .. }
        | Message::InstallSnapshotReply { .. }
        | Message::TimeoutNow { .. }
        | Message::ReadIndex { .. }
        | Message::ReadIndexReply { .. }
        | Message::Fetch { .. }
        | Message::Fetched { .. } => None,
    });
    rounds.collect()
}
