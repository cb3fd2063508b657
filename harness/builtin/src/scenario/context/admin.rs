//! Admin clients. They check that a numbered configuration never changes and that a shard's epoch never
//! falls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::{
    AdminChange, Cause as ChangeCause, CommandId, Configuration, Decision, GroupId, Members, MoveEnd, NodeId,
    ReadLevel, ShardId,
};
use ordeal_system::Administrator;

use super::client::ClientFactory;
use crate::scenario::{Halt, Step};

/// The timeout of an admin request, and the time for which a change is retried.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// A client of the shard controller.
pub(crate) struct AdminClient {
    client: Box<dyn Administrator>,
    factory: ClientFactory,
}

/// The result of a successful change.
pub(crate) struct AppliedChange {
    /// The number of the resulting configuration.
    pub(crate) number: u64,
    /// The command's id.
    pub(crate) id: CommandId,
}

impl ClientFactory {
    /// Creates an admin client that dials these addresses, starting with the first.
    pub(crate) fn admin_at(
        &self,
        members: &BTreeMap<NodeId, String>,
        timeout: Duration,
    ) -> Step<AdminClient> {
        let nodes: Vec<NodeId> = members.keys().copied().collect();
        let setup = self.setup(&nodes, members, ReadLevel::Linearizable, u32::MAX - 1, timeout);
        Ok(AdminClient { client: self.system.administrator(&setup)?, factory: self.clone() })
    }

    /// Creates an admin client that reaches all nodes.
    pub(crate) fn admin(&self) -> Step<AdminClient> {
        self.admin_at(&self.members, TIMEOUT)
    }

    /// Records a configuration, and checks that its number has never named a different one.
    fn note(&self, configuration: &Configuration) -> Step {
        let mut recorded = self.shared.configurations.locked();
        let before = recorded.entry(configuration.number).or_insert_with(|| configuration.clone());
        if before != configuration {
            return Halt::violation(format!(
                "configuration {} was {before:?}, and now is {configuration:?}",
                configuration.number
            ));
        }
        let mut members = self.shared.members.locked();
        let reported = configuration.groups.iter().filter(|(_, info)| !info.members.is_empty());
        members.extend(reported.map(|(group, info)| (*group, info.members.clone())));
        Ok(())
    }
}

impl AdminClient {
    /// Performs a request and tracks the maximum latency.
    fn timed<T>(&mut self, what: &'static str, send: impl FnOnce(&mut dyn Administrator) -> T) -> T {
        let since = Instant::now();
        let answer = send(&mut *self.client);
        let mut longest = self.factory.shared.slowest_admin_request.locked();
        *longest = (*longest).max((since.elapsed(), what));
        answer
    }

    /// Fetches the latest configuration.
    pub(crate) fn newest(&mut self) -> Step<Configuration> {
        match self.timed("newest", |client| client.configuration(None)) {
            Ok(configuration) => {
                self.factory.note(&configuration)?;
                Ok(configuration)
            }
            Err(reason) => Halt::limit_missed(format!("cannot read the latest configuration: {reason}")),
        }
    }

    /// Fetches a configuration by number.
    pub(crate) fn at(&mut self, number: u64) -> Step<Configuration> {
        match self.timed("number", |client| client.configuration(Some(number))) {
            Ok(found) if found.number == number => {
                self.factory.note(&found)?;
                Ok(found)
            }
            Ok(found) => {
                Halt::violation(format!("requested configuration {number}, received {}", found.number))
            }
            Err(reason) => Halt::limit_missed(format!("cannot read configuration {number}: {reason}")),
        }
    }

    /// Waits up to a second for a later configuration, and otherwise returns `recorded`.
    pub(crate) fn after(&mut self, recorded: &Configuration) -> Step<Configuration> {
        match self.client.watch(recorded.number) {
            // Any node may reply, including one that lags.
            Ok(next) => {
                self.factory.note(&next)?;
                Ok(if next.number > recorded.number { next } else { recorded.clone() })
            }
            Err(reason) => Halt::limit_missed(format!("cannot watch the configuration: {reason}")),
        }
    }

    /// Submits a change once. `None` means that there was no reply.
    pub(crate) fn try_change(&mut self, id: CommandId, base: u64, change: &AdminChange) -> Option<Decision> {
        self.timed("change", |client| client.reshape(id, base, change)).ok()
    }

    /// Applies a valid change to the latest configuration, retrying after conflicts.
    pub(crate) fn change(&mut self, change: &AdminChange) -> Step<AppliedChange> {
        let since = Instant::now();
        while since.elapsed() < TIMEOUT {
            let (id, base) = (CommandId::new(), self.newest()?.number);
            match self.try_change(id, base, change) {
                Some(Decision::Done { number }) => return Ok(AppliedChange { number, id }),
                Some(Decision::Conflict { .. }) => {}
                Some(Decision::Refused(rejection)) => {
                    return Halt::limit_missed(format!("{change:?} was rejected: {rejection}"));
                }
                // A retry with the same id returns the first attempt's result.
                None => match self.try_change(id, base, change) {
                    Some(Decision::Done { number }) => return Ok(AppliedChange { number, id }),
                    Some(Decision::Conflict { .. } | Decision::Refused(_)) | None => {}
                },
            }
        }
        Halt::limit_missed(format!("{change:?} was not decided within {} s", TIMEOUT.as_secs()))
    }

    /// Adds groups in a single change.
    pub(crate) fn join(&mut self, groups: &[u32]) -> Step<AppliedChange> {
        let change = self.joining(groups);
        self.change(&change)
    }

    /// Builds the change that adds groups with their last known members.
    pub(crate) fn joining(&self, groups: &[u32]) -> AdminChange {
        let recorded = self.factory.shared.members.locked();
        let members = |group: &u32| -> (GroupId, Members) {
            (GroupId(*group), recorded.get(&GroupId(*group)).cloned().unwrap_or_default())
        };
        AdminChange::Join(groups.iter().map(members).collect())
    }

    /// Removes groups in a single change.
    pub(crate) fn leave(&mut self, groups: &[u32]) -> Step<AppliedChange> {
        self.change(&leaving(groups))
    }

    /// Waits up to `limit` for a configuration that satisfies `condition`. On timeout the inner error is the
    /// latest one.
    pub(crate) fn wait(
        &mut self,
        limit: Duration,
        condition: impl Fn(&Configuration) -> bool,
    ) -> Step<Result<Configuration, Configuration>> {
        let since = Instant::now();
        let mut now = self.newest()?;
        while !condition(&now) {
            if since.elapsed() > limit {
                return Ok(Err(now));
            }
            now = self.after(&now)?;
        }
        Ok(Ok(now))
    }

    /// Fetches all configurations, and checks that they are consecutive, valid successors, and equal to those
    /// seen earlier.
    pub(crate) fn history(&mut self) -> Step<Vec<Configuration>> {
        let newest = self.newest()?.number;
        let mut all = vec![self.at(ordeal_client::wire::NUMBER_FIRST)?];
        for number in all[0].number + 1..=newest {
            let (before, now) = (all.last().expect("the first configuration"), self.at(number)?);
            follows(before, &now)?;
            all.push(now);
        }
        Ok(all)
    }
}

/// Builds the change that removes groups.
pub(crate) fn leaving(groups: &[u32]) -> AdminChange {
    AdminChange::Leave(groups.iter().copied().map(GroupId).collect())
}

/// How many shards a group owns.
pub(crate) fn owned(configuration: &Configuration, group: u32) -> usize {
    configuration.owners.iter().filter(|owner| owner.group == GroupId(group)).count()
}

/// Whether no migration is in progress and no group is leaving.
pub(crate) fn is_settled(configuration: &Configuration) -> bool {
    configuration.moves.is_empty() && configuration.groups.values().all(|info| !info.leaving)
}

/// Whether the groups' shard counts differ by at most one.
pub(crate) fn is_even(configuration: &Configuration) -> bool {
    let shares: BTreeSet<usize> = configuration.groups.keys().map(|g| owned(configuration, g.0)).collect();
    shares.last().is_none_or(|most| most - shares.first().unwrap_or(most) <= 1)
}

/// Checks a successor: only a finished migration changes an owner, for one shard, and it raises the epoch by
/// one.
fn follows(before: &Configuration, now: &Configuration) -> Step {
    let changed: Vec<ShardId> =
        before.shards().zip(now.shards()).filter(|(a, b)| a != b).map(|(a, _)| a.0).collect();
    let expected = match now.cause {
        ChangeCause::MoveEnded { shard, end: MoveEnd::Adopted, .. } => vec![shard],
        ChangeCause::MoveEnded { end: MoveEnd::Cancelled, .. }
        | ChangeCause::Created
        | ChangeCause::Requested { .. }
        | ChangeCause::Members { .. } => vec![],
    };
    if changed != expected {
        return Halt::violation(format!(
            "configuration {} changes the owners of {changed:?}, expected {expected:?}: {:?}",
            now.number, now.cause
        ));
    }
    for shard in changed {
        let (old, new) = (before.owner(shard), now.owner(shard));
        let open = before.moves.get(&shard);
        let as_moved =
            open.zip(new).is_some_and(|(open, new)| new.group == open.to && new.epoch == open.epoch + 1);
        if !as_moved || old.map(|old| old.epoch) != open.map(|open| open.epoch) {
            return Halt::violation(format!(
                "configuration {}: {shard} went from {old:?} to {new:?}, but its migration was {open:?}",
                now.number
            ));
        }
    }
    Ok(())
}
