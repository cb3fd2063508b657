//! What happens to a group's state, and to those who wait for it: entries are applied, reads answered, roles noted. This is the node's
//! own work, and comes behind what it has for others: disks and members work meanwhile (thesis §10.2.1).

use std::collections::VecDeque;

use ordeal_client::wire::{GroupId, RefusalReason, Reply};

use super::config::EngineConfig;
use super::group::Group;
use super::io::{Output, RestoreJob};
use super::state::{Effect, State};
use super::turn::Turn;
use super::waiters::{Awaited, Waiter, Waiters};
use crate::mutant::mutant;
use crate::raft::{Entry, Event, Payload, Role};

/// What an entry counts for beside its command, so that empty ones count as well: its head in the log.
const ENTRY_BYTES: u64 = 64;

/// So many entries are looked at together before they are applied: what they touch, some 1 KiB each, fits into a core's own
/// cache. With fewer than the second there is nothing to gain.
const AHEAD: usize = 64;
const AHEAD_MIN: usize = 8;

/// What of a node the events of its groups concern.
pub(super) struct Concerned<'a> {
    pub(super) config: &'a EngineConfig,
    pub(super) waiters: &'a mut Waiters,
    pub(super) turn: &'a mut Turn,
    pub(super) outputs: &'a mut VecDeque<Output>,
    /// Answers to those who waited.
    pub(super) replies: &'a mut VecDeque<(GroupId, Waiter, Reply)>,
}

impl Group {
    /// Lets the events happen that its member has told of, in order.
    pub(super) fn happen(&mut self, node: &mut Concerned<'_>) {
        let mut events = std::mem::take(&mut self.ready.events);
        for some in events.chunks(AHEAD) {
            self.look_ahead(some);
            some.iter().for_each(|event| self.happened(event, node));
        }
        events.clear();
        self.ready.events = events;
        if self.raft.has_more_to_apply() {
            node.turn.applied_a_portion(node.config);
        }
    }

    fn happened(&mut self, event: &Event, node: &mut Concerned<'_>) {
        match *event {
            Event::Apply(ref entry) => self.apply(entry, node),
            // The one that this node started from.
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
                let reply = node.turn.read(|| self.read(&waiter.awaited));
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

    /// Looks at what the entries among these events will touch.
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

    /// What a read sees that may be answered now.
    fn read(&self, awaited: &Awaited) -> Reply {
        match (awaited, &self.state) {
            (Awaited::Read { key }, State::Data(machine)) => machine.read(key),
            (Awaited::Configuration { number }, State::Controller(machine)) => {
                let newest = machine.latest().number;
                match machine.query(number.unwrap_or(newest)) {
                    Some(configuration) => Reply::Configuration(Box::new(configuration)),
                    None => {
                        let words = format!("there is no such configuration, the newest is {newest}");
                        Reply::Refused(RefusalReason::Unfit(words))
                    }
                }
            }
            (Awaited::Members, _) => Reply::Members { done: true },
            (awaited, _) => panic!("{} reads no {awaited:?}", self.id),
        }
    }

    fn apply(&mut self, entry: &Entry, node: &mut Concerned<'_>) {
        let index = entry.id.index;
        let Effect { reply, moves, leftover } = match &entry.payload {
            Payload::Noop | Payload::Membership(_) => {
                self.state.skip(index);
                Effect::none()
            }
            Payload::Command(command) => self.state.apply(index, command),
        };
        self.look |= moves;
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
