//! A group's state machine: the controller for group 0, and shards for the others.

use std::sync::Arc;

use ordeal_client::wire::{Configuration, GroupId, Reply};

use super::config::{CONTROLLER, EngineConfig};
use crate::{controller, shard};

/// A replicated state machine. A copy costs little: it shares what is large.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// The shard map.
    Controller(controller::Machine),
    /// Shards.
    Data(shard::Machine),
}

/// The result of applying an entry.
#[derive(Debug)]
pub(super) struct Effect {
    /// The reply for the waiting client.
    pub(super) reply: Reply,
    /// Whether ownership may have changed, so that the movers must run.
    pub(super) moves: bool,
    /// Discarded data, which may be slow to drop.
    pub(super) leftover: Option<shard::Leftover>,
}

impl Effect {
    fn reply(reply: Reply) -> Self {
        Effect { reply, moves: false, leftover: None }
    }

    /// The effect of an entry without a command.
    pub(super) fn none() -> Self {
        Effect::reply(Reply::Unknown)
    }
}

/// Why a state cannot be restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// An invalid controller snapshot.
    #[error(transparent)]
    Controller(#[from] controller::SnapshotError),
    /// An invalid data group snapshot.
    #[error(transparent)]
    Data(#[from] shard::SnapshotError),
}

impl State {
    /// A group's initial state, the same on all nodes.
    pub(super) fn first(config: &EngineConfig, group: GroupId) -> Self {
        if group == CONTROLLER {
            return State::Controller(config.first_controller());
        }
        State::Data(config.first_machine(group))
    }

    /// Decodes the output of [`State::snapshot`].
    ///
    /// # Errors
    /// If the bytes are invalid.
    pub(super) fn restore(group: GroupId, bytes: &[u8]) -> Result<Self, StateError> {
        Ok(if group == CONTROLLER {
            State::Controller(controller::Machine::restore(bytes)?)
        } else {
            State::Data(shard::Machine::restore(bytes)?)
        })
    }

    /// Serializes the state, preallocating `capacity` bytes.
    pub(super) fn snapshot(&self, capacity: usize) -> Vec<u8> {
        match self {
            State::Controller(machine) => machine.snapshot(),
            State::Data(machine) => machine.snapshot_with_capacity(capacity),
        }
    }

    /// Streams the serialized state to `take`.
    pub(super) fn snapshot_in_pieces(&self, take: &mut dyn FnMut(&[u8])) {
        match self {
            State::Controller(machine) => take(&machine.snapshot()),
            State::Data(machine) => machine.snapshot_in_pieces(take),
        }
    }

    pub(super) fn apply(&mut self, index: u64, command: &Arc<[u8]>) -> Effect {
        match self {
            State::Controller(machine) => {
                let before = machine.latest().number;
                let reply = Reply::Decided(machine.apply(index, command));
                Effect { moves: machine.latest().number != before, ..Effect::reply(reply) }
            }
            State::Data(machine) => match machine.apply(index, command) {
                shard::Applied::Reply(reply) => Effect::reply(reply),
                // A step has no reply; the mover observes its effect.
                shard::Applied::Step(leftover) => Effect { moves: true, leftover, ..Effect::none() },
            },
        }
    }

    pub(super) fn skip(&mut self, index: u64) {
        match self {
            State::Controller(machine) => machine.skip(index),
            State::Data(machine) => machine.skip(index),
        }
    }

    pub(super) fn applied(&self) -> u64 {
        match self {
            State::Controller(machine) => machine.applied(),
            State::Data(machine) => machine.applied(),
        }
    }

    /// A digest that is equal on all replicas that applied the same entries.
    pub(super) fn digest(&self) -> u64 {
        match self {
            State::Controller(machine) => machine.digest(),
            State::Data(machine) => machine.digest(),
        }
    }

    /// The state machine, if this is a data group.
    pub(super) fn data(&self) -> Option<&shard::Machine> {
        match self {
            State::Data(machine) => Some(machine),
            State::Controller(_) => None,
        }
    }

    /// The state machine, if this is the controller.
    pub(super) fn controller(&self) -> Option<&controller::Machine> {
        match self {
            State::Controller(machine) => Some(machine),
            State::Data(_) => None,
        }
    }

    /// The latest configuration, if this is the controller.
    pub(super) fn latest(&self) -> Option<&Configuration> {
        self.controller().map(controller::Machine::latest)
    }
}
