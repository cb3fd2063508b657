//! Rebuilds each shard from the data directories that survive a lost majority, for an offline backup.
//!
//! Each group is replayed from its most up-to-date log (§5.4.1), and each shard comes from the group that owns
//! it in the latest epoch. The commit index is not stored, so the whole log is replayed. The result holds every
//! acknowledged write that reached one of the directories, and possibly writes that were never acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use ordeal_client::wire::backup::{Header, Writer};
use ordeal_client::wire::scan::PAGE_ENTRIES_MAX;
use ordeal_client::wire::{GroupId, Scan, ShardId, Version};

use super::removals::{Removal, Removals};
use crate::engine::{CONTROLLER, EngineConfig};
use crate::raft::Payload;
use crate::shard::moving::Stage;
use crate::shard::{Command, Machine, ShardView};
use crate::storage::{self, Identity, Replica, StorageError};

/// The shards that could be rebuilt.
#[derive(Debug)]
pub(crate) struct Salvage {
    header: Header,
    shards: BTreeMap<ShardId, ShardView>,
    /// Damage that was skipped, and shards that are known to be out of date.
    pub warnings: Vec<String>,
    /// The nodes whose directories are out of date because they were removed.
    pub removals: Vec<Removal>,
}

impl Salvage {
    /// Reads the directories, of which there must be at least one. All must belong to one cluster.
    pub(crate) fn read(dirs: &[PathBuf]) -> Result<Salvage, StorageError> {
        let dirs: Vec<PathBuf> = dirs.iter().map(|dir| data_dir(dir)).collect();
        let first = storage::identity_of(&dirs[0])?;
        let Identity { cluster, node, layout } = first;
        let config = EngineConfig {
            groups: (1..=layout.groups).map(GroupId).collect(),
            kept_changes: layout.kept_changes,
            ..EngineConfig::new(node, cluster, BTreeMap::new(), layout.shards, 0)
        };
        let (mut groups, mut warnings) = (BTreeMap::new(), Vec::new());
        let mut removals = Removals::default();
        for dir in dirs {
            let found = storage::identity_of(&dir)?;
            if (found.cluster, found.layout) != (cluster, layout) {
                let expected = Identity { node: found.node, ..first };
                return Err(StorageError::Foreign { dir, found, expected });
            }
            let mut warn = |what: String| warnings.push(format!("{}: {what}", found.node));
            removals.add_directory(&dir, &found);
            let read = storage::read_replicas(&dir, |replica| match replica {
                Ok(replica) => {
                    removals.add_replica(&config, found.node, &replica);
                    if replica.group != CONTROLLER {
                        replay(&config, &replica, &mut groups).unwrap_or_else(&mut warn);
                    }
                }
                Err(error) => warn(error.to_string()),
            });
            read.unwrap_or_else(|error| warn(error.to_string()));
        }
        let mut shards = BTreeMap::new();
        let mut owners = BTreeSet::new();
        for shard in (0..layout.shards).map(ShardId) {
            let machines = || groups.values().map(|(_, machine)| machine);
            let views =
                groups.iter().filter_map(|(&group, (_, machine))| Some((group, machine.view(shard)?)));
            let Some((owner, view)) = views.max_by_key(|(_, view)| view.at()) else { continue };
            owners.insert(owner);
            let is_later = |stage| matches!(stage, Stage::Away { epoch, .. } if epoch > view.at().epoch);
            if machines().any(|machine| is_later(machine.stage(shard))) {
                warnings.push(format!("{shard} is out of date: these directories lack its last owner"));
            }
            shards.insert(shard, view);
        }
        let removals = removals.found(&owners);
        Ok(Salvage { header: Header { cluster, shards: layout.shards }, shards, warnings, removals })
    }

    /// The shards that none of the directories holds.
    pub(crate) fn missing(&self) -> Vec<ShardId> {
        (0..self.header.shards).map(ShardId).filter(|shard| !self.shards.contains_key(shard)).collect()
    }

    /// Writes the backup, with missing shards empty, and returns its number of keys.
    pub(crate) fn write(&self, out: impl Write) -> io::Result<u64> {
        let mut writer = Writer::new(out, self.header)?;
        for shard in (0..self.header.shards).map(ShardId) {
            let view = self.shards.get(&shard);
            writer.shard(shard, view.map_or(Version { epoch: 0, index: 0 }, ShardView::at))?;
            let Some(view) = view else { continue };
            let mut scan = Scan {
                shard,
                prefix: Vec::new(),
                after: None,
                limit: PAGE_ENTRIES_MAX,
                values: true,
                pin: None,
            };
            loop {
                let page = view.page(&scan);
                writer.entries(page.entries)?;
                scan.after = page.next;
                if scan.after.is_none() {
                    break;
                }
            }
        }
        writer.finish()
    }
}

/// Accepts a node's data directory, or its directory under `ordeal cluster up`.
pub(crate) fn data_dir(dir: &Path) -> PathBuf {
    Some(dir.join("data")).filter(|inner| inner.is_dir()).unwrap_or_else(|| dir.to_owned())
}

/// Replaces the group's state in `groups` if this replica is more up to date. An error describes damage.
fn replay(
    config: &EngineConfig,
    replica: &Replica,
    groups: &mut BTreeMap<GroupId, ((u64, u64), Machine)>,
) -> Result<(), String> {
    let Replica { group, snapshot, entries, is_damaged } = replica;
    let last = replica.last();
    if groups.get(group).is_none_or(|(best, _)| *best < (last.term, last.index)) {
        let mut machine = match snapshot {
            Some(snapshot) => {
                Machine::restore(snapshot.state()).map_err(|error| format!("{group}: {error}"))?
            }
            None => config.first_machine(*group),
        };
        for entry in entries {
            match &entry.payload {
                Payload::Command(command) => {
                    Command::decode(command)
                        .map_err(|error| format!("{group}: entry {}: {error}", entry.id))?;
                    machine.apply(entry.id.index, command);
                }
                Payload::Noop | Payload::Membership(_) => machine.skip(entry.id.index),
            }
        }
        groups.insert(*group, ((last.term, last.index), machine));
    }
    if *is_damaged { Err(format!("{group}: the log is damaged after entry {last}")) } else { Ok(()) }
}
