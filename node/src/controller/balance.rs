//! Rebalances shards so that groups differ by at most one, changing as few targets as possible.
//!
//! A shard's *target* is its intended owner, and differs from the owner only during a migration. Ties are
//! broken to save migrations: a shard whose data has not yet arrived is reassigned first, preferably to its
//! owner. Remaining ties go to the smaller id.
//!
//! Any change to this algorithm needs a new [`super::COMMAND_VERSION`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::{GroupId, Owner};

/// Distributes all shards over the `staying` groups. `targets` and `owners` are indexed by shard.
///
/// # Panics
/// If `staying` is empty.
pub(super) fn balance(targets: &mut [GroupId], owners: &[Owner], staying: &BTreeSet<GroupId>) {
    assert!(targets.len() == owners.len(), "each shard has a target and an owner");
    let quotas = quotas(targets, owners, staying);
    let counts = count(targets.iter().copied());
    let has = |group: GroupId| counts.get(&group).copied().unwrap_or_default();
    let mut deficits: BTreeMap<GroupId, usize> =
        quotas.iter().map(|(&group, &quota)| (group, quota.saturating_sub(has(group)))).collect();

    let mut free: Vec<usize> = (0..targets.len()).filter(|&at| !staying.contains(&targets[at])).collect();
    for (&group, &quota) in &quotas {
        let mut own: Vec<usize> = (0..targets.len()).filter(|&at| targets[at] == group).collect();
        own.sort_by_key(|&at| {
            let owner = owners[at].group;
            let needed = deficits.get(&owner).is_some_and(|&deficit| deficit > 0);
            (!needed, owner == group, at)
        });
        free.extend(own.into_iter().take(has(group).saturating_sub(quota)));
    }
    free.sort_unstable();

    free.retain(|&at| {
        let owner = owners[at].group;
        let needed = deficits.get_mut(&owner).filter(|deficit| **deficit > 0);
        let is_surplus = needed.is_none();
        if let Some(deficit) = needed {
            *deficit -= 1;
            targets[at] = owner;
        }
        is_surplus
    });
    let recipients = deficits.into_iter().flat_map(|(group, deficit)| std::iter::repeat_n(group, deficit));
    let mut taken = 0;
    for (&at, group) in free.iter().zip(recipients) {
        targets[at] = group;
        taken += 1;
    }
    assert!(taken == free.len(), "the quotas sum to the number of shards");
}

/// Each group's shard quota. The remainder goes to groups already above the equal share, which saves
/// migrations.
fn quotas(targets: &[GroupId], owners: &[Owner], staying: &BTreeSet<GroupId>) -> BTreeMap<GroupId, usize> {
    assert!(!staying.is_empty(), "at least one group owns shards");
    let wanted = count(targets.iter().copied());
    let owned = count(owners.iter().map(|owner| owner.group));
    let rank = |group: &GroupId| (Reverse(wanted.get(group)), Reverse(owned.get(group)), *group);
    let mut groups: Vec<GroupId> = staying.iter().copied().collect();
    groups.sort_by_key(rank);
    let (share, more) = (targets.len() / groups.len(), targets.len() % groups.len());
    let quota = |(rank, group): (usize, GroupId)| (group, share + usize::from(rank < more));
    groups.into_iter().enumerate().map(quota).collect()
}

fn count(groups: impl Iterator<Item = GroupId>) -> BTreeMap<GroupId, usize> {
    let mut counts = BTreeMap::new();
    for group in groups {
        *counts.entry(group).or_default() += 1;
    }
    counts
}
