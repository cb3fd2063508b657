//! Shard migrations in the built-in store: requests them, waits, and verifies them by the controller's
//! configuration.

use ordeal_client::wire::{
    AdminChange, CommandId, Configuration, Decision, GroupId, NodeId, Owner, RejectReason, ShardId,
};
use ordeal_client::{Client, creation, members_of};
use ordeal_system::{Moving, Unmoved};

/// The most polls of the configuration. Each waits up to a second for a change.
const POLLS_MAX: u32 = 20;

/// Migrates a shard to the group `steps` after its owner, skipping groups that are leaving.
pub(crate) fn move_shard(client: &mut Client, shard: ShardId, steps: u32) -> Result<String, Unmoved> {
    let before = latest_configuration(client)?;
    let (from, to) = destination(&before, shard, steps)?;
    reconfigure(client, &before, &AdminChange::Move { shard, to })?;
    let condition =
        |current: &Configuration| current.owner(shard).is_some_and(|owner| owner.epoch > from.epoch);
    let current =
        wait(client, before, condition).map_err(|_| format!("{shard} is still owned by {}", from.group))?;
    let owner = current.owner(shard).ok_or_else(|| format!("{shard} no longer exists"))?;
    Ok(format!(
        "configuration {}: {shard} is owned by {} in epoch {}, previously by {} in epoch {}",
        current.number, owner.group, owner.epoch, from.group, from.epoch
    ))
}

/// Starts a migration, or returns the one in progress.
pub(crate) fn open_move(client: &mut Client, shard: ShardId, steps: u32) -> Result<Moving, Unmoved> {
    let before = latest_configuration(client)?;
    let moving = |from: GroupId, to: GroupId| Moving { shard: shard.0, from: from.0, to: to.0 };
    if let Some(open) = before.moves.get(&shard) {
        return Ok(moving(open.from, open.to));
    }
    let (from, to) = destination(&before, shard, steps)?;
    reconfigure(client, &before, &AdminChange::Move { shard, to })?;
    Ok(moving(from.group, to))
}

/// Waits until a shard's migration has ended.
pub(crate) fn settle(client: &mut Client, shard: ShardId) -> Result<String, String> {
    let before = latest_configuration(client)?;
    let current = wait(client, before, |current| !current.moves.contains_key(&shard))
        .map_err(|_| format!("{shard} is still migrating"))?;
    let owner = current.owner(shard).ok_or_else(|| format!("there is no {shard}"))?;
    Ok(format!(
        "configuration {}: {shard} is owned by {} in epoch {}",
        current.number, owner.group, owner.epoch
    ))
}

/// Returns a shard's owner and the group `steps` after it.
fn destination(current: &Configuration, shard: ShardId, steps: u32) -> Result<(Owner, GroupId), Unmoved> {
    let from = current.owner(shard).ok_or_else(|| format!("there is no {shard}"))?;
    let active_groups: Vec<GroupId> =
        current.groups.iter().filter(|(_, info)| !info.leaving).map(|(&group, _)| group).collect();
    let at = active_groups.iter().position(|group| *group == from.group);
    let at = at.ok_or_else(|| {
        Unmoved::NowhereToGo(format!("{shard} is owned by {}, which is leaving", from.group))
    })?;
    let to = active_groups[(at + steps as usize) % active_groups.len()];
    if to == from.group {
        return Err(Unmoved::NowhereToGo(format!(
            "{shard} has nowhere to go: all groups but {to} are leaving"
        )));
    }
    Ok((from, to))
}

/// Migrates all shards away from a group. Succeeds if the group has already left.
pub(crate) fn leave(client: &mut Client, group: GroupId) -> Result<String, String> {
    let before = latest_configuration(client)?;
    if before.groups.get(&group).is_some_and(|info| !info.leaving) {
        reconfigure(client, &before, &AdminChange::Leave([group].into()))?;
    }
    let current = wait(client, before, |current| owned(current, group) == 0)
        .map_err(|current| format!("{group} still owns {} shards", owned(&current, group)))?;
    Ok(format!("configuration {}: {group} owns no shard", current.number))
}

/// Rebalances shards to a group. Succeeds if the group never left.
pub(crate) fn join(client: &mut Client, group: GroupId, nodes: &[String]) -> Result<String, String> {
    let before = latest_configuration(client)?;
    if before.groups.get(&group).is_none_or(|info| info.leaving) {
        let members = members_of(nodes, group)?;
        reconfigure(client, &before, &AdminChange::Join([(group, members)].into()))?;
    }
    let shards_min = before.owners.len() / (before.groups.len() + 1);
    let current = wait(client, before, |current| owned(current, group) >= shards_min.max(1))
        .map_err(|current| format!("{group} owns only {} shards", owned(&current, group)))?;
    Ok(format!("configuration {}: {group} owns {} shards", current.number, owned(&current, group)))
}

/// Creates a group on one node, and rebalances shards to it. Succeeds if the group exists, or has left.
pub(crate) fn create(
    client: &mut Client,
    group: GroupId,
    node: NodeId,
    nodes: &[String],
) -> Result<String, String> {
    let before = latest_configuration(client)?;
    if !before.groups.contains_key(&group) {
        reconfigure(client, &before, &creation(nodes, &[(group, [node].into())].into())?)?;
    }
    join(client, group, nodes)
}

/// Lets a group leave, and waits until it has also deleted its shards.
pub(crate) fn dissolve(client: &mut Client, group: GroupId) -> Result<String, String> {
    leave(client, group)?;
    let before = latest_configuration(client)?;
    let current =
        wait(client, before, |current| !current.groups.contains_key(&group) && current.moves.is_empty())
            .map_err(|_| format!("{group} is still leaving"))?;
    Ok(format!("configuration {}: {group} has left", current.number))
}

fn owned(configuration: &Configuration, group: GroupId) -> usize {
    configuration.owners.iter().filter(|owner| owner.group == group).count()
}

fn latest_configuration(client: &mut Client) -> Result<Configuration, String> {
    client.configuration(None).map_err(|error| error.to_string())
}

/// Sends one command, which the client retries as needed. A concurrent change is reported as a conflict.
fn reconfigure(client: &mut Client, before: &Configuration, change: &AdminChange) -> Result<(), String> {
    let id = CommandId::new();
    match client.reconfigure(id, before.number, change).map_err(|error| error.to_string())? {
        // An earlier attempt succeeded, but its reply was lost.
        Decision::Done { .. }
        | Decision::Refused(
            RejectReason::GroupThere { .. }
            | RejectReason::GroupWasThere { .. }
            | RejectReason::GroupLeaving { .. },
        ) => Ok(()),
        Decision::Conflict { current } => Err(format!("conflict with the newer configuration {current}")),
        Decision::Refused(reason) => Err(reason.to_string()),
    }
}

/// Waits for a configuration that satisfies the condition. The error is the latest configuration.
fn wait(
    client: &mut Client,
    mut current: Configuration,
    condition: impl Fn(&Configuration) -> bool,
) -> Result<Configuration, Box<Configuration>> {
    for _ in 0..POLLS_MAX {
        if condition(&current) {
            return Ok(current);
        }
        match client.watch(current.number) {
            Ok(next) if next.number > current.number => current = next,
            // No change or no reply for a second. The caller may retry.
            Ok(_) | Err(_) => return Err(Box::new(current)),
        }
    }
    if condition(&current) { Ok(current) } else { Err(Box::new(current)) }
}
