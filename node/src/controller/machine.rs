//! The controller's state machine.
//!
//! Invariants:
//! * The state reflects exactly the entries through `applied`, each applied once and in order.
//! * A numbered configuration never changes. Only a [`Decision::Done`] command changes more than `applied`.
//! * Admin commands are idempotent: a retry returns the original configuration number.

use std::collections::BTreeMap;
use std::sync::Arc;

use ordeal_client::wire::{
    self, AdminChange, Cause, CommandId, Configuration, Decision, DirectoryId, GROUPS_MAX, GroupId, Members,
    MoveEnd, MoveId, NodeId, RejectReason, ShardId,
};
use ordeal_wal::mutant;

use super::Command;
use super::config::{State, Step};
use super::history::{HISTORY_BYTES_MAX, History};
use crate::kv::digest;

/// The replicated state machine of group 0.
///
/// A clone copies the latest configuration and shares the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    pub(super) applied: u64,
    pub(super) state: State,
    pub(super) history: History,
    /// Chained checksum of the initial configuration and all steps.
    chain: u64,
    /// The groups created after bootstrap, derived from the steps.
    created: Arc<BTreeMap<GroupId, Created>>,
}

/// A group created after bootstrap. Its id is never reused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Created {
    /// Its first members.
    pub members: Members,
    /// The data directory of each of them.
    pub directories: BTreeMap<NodeId, DirectoryId>,
}

impl Machine {
    /// Creates configuration 1, in which shard `s` belongs to the group at position `s mod groups`.
    ///
    /// # Panics
    /// If the arguments are empty or exceed [`wire::SHARDS_MAX`], [`wire::GROUPS_MAX`] or
    /// [`wire::MEMBERS_MAX`].
    #[must_use]
    pub fn new(shards: u32, groups: &BTreeMap<GroupId, Members>) -> Self {
        let machine = Self::begin(State::first(shards, groups));
        let violation = machine.state.violation();
        assert!(violation.is_none(), "the first configuration is invalid: {}", violation.unwrap_or_default());
        machine
    }

    /// Like [`Machine::new`], without validation.
    pub(super) fn begin(first: State) -> Self {
        let chain = digest::hash(&wire::encode(&first));
        let created = Arc::default();
        Machine { applied: 0, history: History::new(first.clone()), state: first, chain, created }
    }

    /// Applies the command at `index`. The decision is the same on every replica.
    ///
    /// # Panics
    /// If `index` is not the next one, or the command is invalid. Commands are validated before they are
    /// proposed.
    pub fn apply(&mut self, index: u64, bytes: &[u8]) -> Decision {
        let command = Command::decode(bytes)
            .unwrap_or_else(|error| panic!("entry {index} was validated before it was proposed: {error}"));
        self.advance(index);
        let decided = match command {
            Command::Admin { id, base, change } => self.admin(id, base, &change),
            Command::GroupMembers { group, at, members } => self.members(group, at, &members),
            Command::MoveEnd { shard, id, end } => self.move_end(shard, id, end),
        };
        match decided {
            Ok(step) => Decision::Done { number: self.take(step) },
            Err(decision) => decision,
        }
    }

    /// Passes over the entry at `index`, which holds no command.
    pub fn skip(&mut self, index: u64) {
        self.advance(index);
    }

    /// Index of the last entry whose effect is in the state.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The newest configuration.
    #[must_use]
    pub fn latest(&self) -> &Configuration {
        &self.state.configuration
    }

    /// The configuration with this number, if it exists.
    #[must_use]
    pub fn query(&self, number: u64) -> Option<Configuration> {
        self.history.query(number)
    }

    /// The groups created after bootstrap, including those that have left.
    #[must_use]
    pub fn created(&self) -> &BTreeMap<GroupId, Created> {
        &self.created
    }

    /// Which group is to own each shard, by its number. Where that is not the owner, a migration is open.
    #[must_use]
    pub fn targets(&self) -> &[GroupId] {
        &self.state.targets
    }

    /// Checksum of the state, without `applied`: equal on all replicas that applied the same entries.
    #[must_use]
    pub fn digest(&self) -> u64 {
        digest::mix(&[self.chain, digest::hash(&wire::encode(&self.state))])
    }

    fn admin(&self, id: CommandId, base: u64, change: &AdminChange) -> Result<Step, Decision> {
        let done = self.history.find_map(|cause| match cause {
            Cause::Requested { command, change } if *command == id => Some(change),
            Cause::Requested { .. } | Cause::Created | Cause::Members { .. } | Cause::MoveEnded { .. } => {
                None
            }
        });
        if let Some((number, done)) = done {
            let taken = Decision::Refused(RejectReason::IdTaken { number });
            return Err(if done == change { Decision::Done { number } } else { taken });
        }
        let current = self.state.configuration.number;
        if !(self.state.last_admin_change..=current).contains(&base) {
            return Err(Decision::Conflict { current });
        }
        if self.history.is_full() {
            return Err(Decision::Refused(RejectReason::HistoryFull { limit: HISTORY_BYTES_MAX as u64 }));
        }
        self.check_ids_unused(change).map_err(Decision::Refused)?;
        self.state.admin(id, change).map_err(Decision::Refused)
    }

    /// Rejects the reuse of a group id, since two bootstraps of one group could have disjoint quorums.
    pub(super) fn check_ids_unused(&self, change: &AdminChange) -> Result<(), RejectReason> {
        let AdminChange::Create { groups, .. } = change else { return Ok(()) };
        let first = &self.history.first().groups;
        let existed = |group: &&GroupId| first.contains_key(group) || self.created.contains_key(group);
        let exists = |group: &GroupId| self.latest().groups.get(group).is_some_and(|info| !info.leaving);
        match groups.keys().find(existed) {
            Some(&group) if exists(&group) => Err(RejectReason::GroupThere { group }),
            Some(_) if mutant("groups-made-twice") => Ok(()),
            Some(&group) => Err(RejectReason::GroupWasThere { group }),
            None if first.len() + self.created.len() + groups.len() > GROUPS_MAX as usize => {
                Err(RejectReason::TooManyGroups { limit: GROUPS_MAX })
            }
            None => Ok(()),
        }
    }

    fn members(&self, group: GroupId, at: u64, members: &Members) -> Result<Step, Decision> {
        let reason = match self.state.members(group, at, members) {
            Ok(step) => return Ok(step),
            Err(reason) => reason,
        };
        let newest = reason == RejectReason::MembersOutdated { group, at };
        let done = newest.then(|| {
            self.history.find_map(|cause| match cause {
                Cause::Members { group: of, at: reported_at } => {
                    ((of, reported_at) == (&group, &at)).then_some(())
                }
                Cause::Created | Cause::Requested { .. } | Cause::MoveEnded { .. } => None,
            })
        });
        Err(match done.flatten() {
            Some((number, ())) => Decision::Done { number },
            None => Decision::Refused(reason),
        })
    }

    fn move_end(&self, shard: ShardId, id: MoveId, end: MoveEnd) -> Result<Step, Decision> {
        if let Some(step) = self.state.move_end(shard, id, end) {
            return Ok(step);
        }
        let ended = self.history.find_map(|cause| match cause {
            Cause::MoveEnded { shard: of, id: ended, end } if (of, ended) == (&shard, &id) => Some(*end),
            Cause::MoveEnded { .. } | Cause::Created | Cause::Members { .. } | Cause::Requested { .. } => {
                None
            }
        });
        Err(match ended {
            Some((number, outcome)) if outcome == end => Decision::Done { number },
            Some((number, _)) => Decision::Refused(RejectReason::MoveEndedOtherwise { id, number }),
            None => Decision::Refused(RejectReason::MoveUnknown { shard, id }),
        })
    }

    /// Applies a step and returns the new configuration number.
    pub(super) fn take(&mut self, step: Step) -> u64 {
        let bytes = wire::encode(&step);
        self.chain = digest::mix(&[self.chain, digest::hash(&bytes)]);
        self.state.take(&step);
        self.note_created(&step.cause);
        self.history.push(step, bytes.len(), &self.state);
        self.state.configuration.number
    }

    fn note_created(&mut self, cause: &Cause) {
        let Cause::Requested { change: AdminChange::Create { groups, directories }, .. } = cause else {
            return;
        };
        let created = Arc::make_mut(&mut self.created);
        for (&group, members) in groups {
            let of = |node: &NodeId| Some((*node, *directories.get(node)?));
            let directories = members.keys().filter_map(of).collect();
            created.insert(group, Created { members: members.clone(), directories });
        }
    }

    fn advance(&mut self, index: u64) {
        assert!(index == self.applied + 1, "entry {index} follows {}", self.applied);
        self.applied = index;
    }
}
