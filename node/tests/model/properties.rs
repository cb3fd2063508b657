//! The safety properties of Figure 3, and reachability properties that keep the search from being vacuous.

use ordeal_node::raft::{Entry, Payload, Role};
use stateright::Property;

use crate::history::Violation;
use crate::member::{Disk, Member};
use crate::model::{RaftModel, State};

pub fn properties(must_reach: &[&str]) -> Vec<Property<RaftModel>> {
    let sometimes = reached().into_iter().filter(|property| must_reach.contains(&property.name));
    always().into_iter().chain(sometimes).collect()
}

fn always() -> Vec<Property<RaftModel>> {
    vec![
        Property::always("Election Safety", |_, state: &State| {
            state.history.violation != Some(Violation::ElectionSafety)
        }),
        Property::always("State Machine Safety", |_, state: &State| {
            state.history.violation != Some(Violation::StateMachineSafety)
        }),
        Property::always("the register is linearizable", |_, state: &State| {
            state.history.violation != Some(Violation::Linearizability)
        }),
        Property::always("no assertion fails", |_, state: &State| {
            !matches!(state.history.violation, Some(Violation::Assertion(_)))
        }),
        Property::always("no lost entry is acknowledged", |_, state: &State| {
            state.history.violation != Some(Violation::LostEntryAcknowledged)
        }),
        Property::always("lost entries are repaired once links heal", |model: &RaftModel, state: &State| {
            !model.lossy || !state.is_quiet() || state.heals()
        }),
        Property::always("Log Matching", log_matching),
        Property::always("Leader Completeness", leader_completeness),
        Property::always("committed entries are durable on a majority", durable_on_a_majority),
    ]
}

/// Each scenario names those that it must reach.
fn reached() -> Vec<Property<RaftModel>> {
    vec![
        Property::sometimes("a leader is elected", |_, state: &State| !state.history.leaders.is_empty()),
        Property::sometimes("two leaders coexist", |_, state: &State| leaders(state).count() == 2),
        Property::sometimes("a leader commits", |_, state: &State| {
            leaders(state).any(|leader| leader.status().commit > 0)
        }),
        Property::sometimes("a follower commits", |_, state: &State| {
            members(state).any(|member| member.status().role == Role::Follower && member.status().commit > 0)
        }),
        Property::sometimes("a command is committed", |_, state: &State| {
            state.history.committed.values().any(|(entry, _)| entry.payload != Payload::Noop)
        }),
        Property::sometimes("a leader of a higher term commits", |_, state: &State| {
            let terms: Vec<_> = state.history.committed.values().map(|(entry, _)| entry.id.term).collect();
            terms.iter().any(|&term| state.history.leaders.range(..term).next().is_some())
        }),
        Property::sometimes("a read is answered", |_, state: &State| {
            state.history.register.as_ref().is_some_and(|register| register.answered() > 0)
        }),
        Property::sometimes("a deposed leader receives a read", |_, state: &State| {
            let newest = leaders(state).map(|leader| leader.status().term).max();
            leaders(state).any(|leader| Some(leader.status().term) < newest && leader.has_pending_read())
        }),
        Property::sometimes("a crash loses a write", |_, state: &State| state.history.lost_writes),
        Property::sometimes("an entry is lost", |_, state: &State| members(state).any(has_losses)),
        Property::sometimes("a member with a lost entry leads", |_, state: &State| {
            leaders(state).any(has_losses)
        }),
        Property::sometimes("all entries are repaired", |_, state: &State| {
            state.history.fetches > 0 && !members(state).any(has_losses)
        }),
        Property::sometimes("an entry is discarded", |model: &RaftModel, state: &State| {
            let before = model.disks.iter().zip(members(state));
            before.into_iter().any(|(disk, now)| now.view.entries.len() < disk.entries.len())
        }),
        Property::sometimes("an old entry is replaced", |model: &RaftModel, state: &State| {
            let before = model.disks.iter().zip(members(state));
            before.into_iter().any(|(disk, now)| {
                disk.entry(1).is_some_and(|entry| now.disk.entry(1).is_some_and(|other| entry.id != other.id))
            })
        }),
    ]
}

fn has_losses(member: &Member) -> bool {
    member.status().lost > 0
}

fn leaders(state: &State) -> impl Iterator<Item = &Member> {
    members(state).filter(|member| member.status().role == Role::Leader)
}

fn members(state: &State) -> impl Iterator<Item = &Member> {
    state.members.iter().map(|hashed| &*hashed.member)
}

/// "If two logs contain an entry with the same index and term, then the logs are identical in all entries up
/// through the given index". Checked for the logs in memory and on disk.
fn log_matching(_: &RaftModel, state: &State) -> bool {
    let logs: Vec<&[Entry]> =
        members(state).flat_map(|member| [&*member.view.entries, &*member.disk.entries]).collect();
    let match_each_other = |a: &[Entry], b: &[Entry]| {
        let same = a.iter().zip(b).rposition(|(a, b)| a.id == b.id).map_or(0, |last| last + 1);
        a[..same] == b[..same]
    };
    logs.iter().enumerate().all(|(at, a)| logs[at + 1..].iter().all(|b| match_each_other(a, b)))
}

/// "If a log entry is committed in a given term, then that entry will be present in the logs of the leaders
/// for all higher-numbered terms". Also checked for the leader of that term.
fn leader_completeness(_: &RaftModel, state: &State) -> bool {
    leaders(state).all(|leader| {
        let term = leader.status().term;
        let mut committed = state.history.committed.values().filter(|(_, known_in)| *known_in <= term);
        committed.all(|(entry, _)| leader.view.holds(entry))
    })
}

fn durable_on_a_majority(_: &RaftModel, state: &State) -> bool {
    let disks: Vec<&Disk> = members(state).map(|member| &member.disk).collect();
    let mut committed = state.history.committed.values();
    committed.all(|(entry, _)| disks.iter().filter(|disk| disk.holds(entry)).count() >= 2)
}
