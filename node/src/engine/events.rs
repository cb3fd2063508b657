//! Processes a group's Raft events: applies entries, serves reads and handles role changes. This runs after
//! messages and writes are issued, so that it overlaps with the network and the disks (thesis §10.2.1).

use std::collections::VecDeque;

use ordeal_client::wire::{GroupId, RefusalReason, Reply};
use ordeal_wal::mutant;

use super::changes::confirm_position;
use super::config::EngineConfig;
use super::group::Group;
use super::io::{Output, RestoreJob};
use super::scans::Pins;
use super::state::{Effect, State};
use super::turn::Turn;
use super::waiters::{Awaited, Waiter, Waiters};
use crate::raft::{Entry, Event, Payload, Role};

/// Per-entry overhead in the WAL, so that empty entries also count towards a snapshot.
const ENTRY_BYTES: u64 = 64;

/// Entries prefetched together. Each touches about 1 KiB, so a batch fits a core's cache. Batches below
/// `AHEAD_MIN` gain nothing.
const AHEAD: usize = 64;
const AHEAD_MIN: usize = 8;

/// The parts of the engine that event processing needs.
pub(super) struct EventContext<'a> {
    pub(super) config: &'a EngineConfig,
    pub(super) waiters: &'a mut Waiters,
    pub(super) turn: &'a mut Turn,
    pub(super) outputs: &'a mut VecDeque<Output>,
    pub(super) pins: &'a mut Pins,
    /// Replies to waiting clients.
    pub(super) replies: &'a mut VecDeque<(GroupId, Waiter, Reply)>,
}

impl Group {
    /// Processes the pending Raft events in order.
    pub(super) fn process_events(&mut self, node: &mut EventContext<'_>) {
        let mut events = std::mem::take(&mut self.ready.events);
        for some in events.chunks(AHEAD) {
            self.look_ahead(some);
            some.iter().for_each(|event| self.process_event(event, node));
        }
        events.clear();
        self.ready.events = events;
        if self.raft.has_more_to_apply() {
            node.turn.count_full_batch(node.config);
        }
    }

    fn process_event(&mut self, event: &Event, node: &mut EventContext<'_>) {
        match *event {
            Event::Apply(ref entry) => self.apply(entry, node),
            // The snapshot that was loaded at start-up.
            Event::Install(ref snapshot) if snapshot.last == self.applied => {
                self.raft.installed(snapshot.last);
            }
            Event::Install(ref snapshot) => {
                self.restoring = Some(snapshot.last);
                let job = RestoreJob { group: self.id, snapshot: snapshot.clone() };
                node.outputs.push_back(Output::RestoreSnapshot(job));
            }
            Event::ReadReady { token } => {
                let Some(waiter) = node.waiters.take(token) else { return };
                let reply = node.turn.read(|| self.read(&waiter.awaited, node.pins));
                node.replies.push_back((self.id, waiter, reply));
            }
            Event::ReadFailed { token } => {
                let Some(waiter) = node.waiters.take(token) else { return };
                let reply = self.not_leader(node.config, self.raft.leader_heard());
                node.replies.push_back((self.id, waiter, reply));
            }
            Event::Role { .. } if mutant("waiter-by-index") => {}
            Event::Role { role, term, leader: _ } => {
                let outdated = node.waiters.take_outdated(self.id, term, role == Role::Leader);
                let refuse = mutant("pending-write-refused");
                let reply = if refuse { self.not_leader(node.config, None) } else { Reply::Unknown };
                node.replies.extend(outdated.into_iter().map(|waiter| (self.id, waiter, reply.clone())));
            }
        }
    }

    /// Prefetches the memory that these entries will touch.
    fn look_ahead(&self, events: &[Event]) {
        let Some(machine) = self.state.data().filter(|_| events.len() >= AHEAD_MIN) else { return };
        let commands = events.iter().filter_map(|event| match event {
            Event::Apply(Entry { payload: Payload::Command(command), .. }) => Some(&**command),
            Event::Apply(Entry { payload: Payload::Noop | Payload::Membership(_), .. })
            | Event::Install(_)
            | Event::ReadReady { .. }
            | Event::ReadFailed { .. }
            | Event::Role { .. } => None,
        });
        std::hint::black_box(machine.look_ahead(commands));
    }

    /// Serves a confirmed read.
    fn read(&self, awaited: &Awaited, pins: &mut Pins) -> Reply {
        match (awaited, &self.state) {
            (Awaited::Read { key }, State::Data(machine)) => machine.read(key),
            (Awaited::Page(scan), State::Data(machine)) => pins.read(machine, scan),
            (&Awaited::Position { shard, mark }, State::Data(machine)) => {
                confirm_position(machine, shard, mark)
            }
            (Awaited::Configuration { number }, State::Controller(machine)) => {
                let newest = machine.latest().number;
                match machine.query(number.unwrap_or(newest)) {
                    Some(configuration) => Reply::Configuration(Box::new(configuration)),
                    None => {
                        let text = format!("there is no such configuration, the newest is {newest}");
                        Reply::Refused(RefusalReason::invalid(text))
                    }
                }
            }
            (Awaited::Members, _) => Reply::Members { done: true },
            (awaited, _) => panic!("{} cannot serve a read of {awaited:?}", self.id),
        }
    }

    fn apply(&mut self, entry: &Entry, node: &mut EventContext<'_>) {
        let index = entry.id.index;
        let Effect { reply, moves, leftover } = match &entry.payload {
            Payload::Noop | Payload::Membership(_) => {
                self.state.skip(index);
                Effect::none()
            }
            Payload::Command(command) => self.state.apply(index, command),
        };
        self.mover_due |= moves;
        if let Some(leftover) = leftover {
            node.outputs.push_back(Output::Discard(leftover));
        }
        self.applied = entry.id;
        self.bytes_since += ENTRY_BYTES + entry.payload.len() as u64;
        while let Some(waiter) = node.waiters.take_upto(self.id, index) {
            let awaits_this = matches!(waiter.awaited, Awaited::Entry { id, .. } if id == entry.id)
                || mutant("waiter-by-index");
            let reply = if awaits_this { node.turn.written(&reply) } else { Reply::Unknown };
            node.replies.push_back((self.id, waiter, reply));
        }
    }
}
