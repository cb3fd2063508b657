//! A power loss: which records of the journal survive, and the tree that they leave.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::inode::{Body, Entries};
use super::journal::{Edit, Record};
use super::ordered::Cut;
use super::tree::{Name, ROOT, Tree};
use super::{DiskModel, Lost, Piece, Survives, Torn};

impl Tree {
    /// Simulates a power loss. Afterwards everything is durable and no file is open.
    pub(super) fn lose_power(&mut self, torn: Torn, survives: &mut Survives<'_>) -> Lost {
        let (records, mut lost) = (std::mem::take(&mut self.journal.records), Lost::default());
        let kept = match self.model {
            DiskModel::Ext4 => self.keep_prefix(&records, survives),
            DiskModel::Strict => self.keep_any(&records, survives),
        };
        lost.names_kept = kept.iter().map(|record| record.edits().len()).sum();
        lost.names = records.iter().map(|record| record.edits().len()).sum::<usize>() - lost.names_kept;
        self.rebuild_directories(&records);
        let committed = self.journal.committed.max(kept.last().map_or(0, |record| record.stamp));
        let keeps_times = survives(Piece::Times);
        let first_lost = records.get(kept.len()).map_or(u64::MAX, |record| record.stamp);
        let reached = self.journal.reached.min(first_lost - 1).max(committed);
        let cut = Cut { committed, reached, possible: if keeps_times { first_lost - 1 } else { reached } };
        for (&ino, inode) in self.inodes.iter_mut().filter(|(_, inode)| !inode.is_synced()) {
            let inode = Arc::make_mut(inode);
            let (all_or_none, is_set) =
                (|is_kept| if is_kept { u64::MAX } else { 0 }, inode.has_set_attributes);
            inode.keep_attributes(match self.model {
                DiskModel::Ext4 => cut.possible,
                DiskModel::Strict if is_set => all_or_none(survives(Piece::Attributes { ino })),
                DiskModel::Strict => all_or_none(keeps_times),
            });
            lost += match (&mut inode.body, self.model) {
                (Body::File(content), DiskModel::Ext4) => {
                    content.lose_power_ordered(ino, torn, cut, survives)
                }
                (Body::File(content), DiskModel::Strict) => content.lose_power(ino, torn, survives),
                (Body::Directory { .. }, _) => Lost::default(),
            };
        }
        self.commit(u64::MAX);
        lost
    }

    /// Returns a choice in which each piece survives with a probability. So does ext4's journal as a whole; otherwise
    /// it is lost or ends at any record.
    pub(super) fn random_survivors(&self, percent: u32, seed: u64) -> impl FnMut(Piece) -> bool + use<> {
        let (mut rng, records) = (Pcg64Mcg::seed_from_u64(seed), &self.journal.records);
        let count = match rng.random_range(0..100) < percent {
            true => records.len(),
            false if percent == 0 || rng.random() => 0,
            false => rng.random_range(0..=records.len()),
        };
        let (first_lost, is_ordered) =
            (records.get(count).map_or(u64::MAX, |it| it.stamp), self.model == DiskModel::Ext4);
        move |piece| match piece {
            Piece::Record { stamp } if is_ordered => stamp < first_lost,
            Piece::Times => percent > 0,
            _ => rng.random_range(0..100) < percent,
        }
    }

    fn keep_prefix<'a>(
        &mut self,
        records: &'a [Arc<Record>],
        survives: &mut Survives<'_>,
    ) -> Vec<&'a Record> {
        let kept =
            records.iter().map(|it| &**it).take_while(|it| survives(Piece::Record { stamp: it.stamp }));
        let kept = Vec::from_iter(kept);
        kept.iter().flat_map(|record| record.edits()).for_each(|edit| self.apply_durably(edit));
        kept
    }

    /// Records survive independently, unless the result would look like half of a rename.
    fn keep_any<'a>(&mut self, records: &'a [Arc<Record>], survives: &mut Survives<'_>) -> Vec<&'a Record> {
        // The names that lost renames have left in place. Nothing may happen to them or their files.
        let (mut pinned, mut kept) = (BTreeMap::<Name<'a>, u64>::new(), Vec::new());
        for record in records {
            let is_pinned = |edit: &Edit| pinned.contains_key(&edit.slot());
            let holds =
                |(&(dir, _), &ino): (&Name<'_>, &u64)| ino == record.ino || Some(dir) == record.removed();
            let is_possible =
                !record.edits().iter().any(is_pinned) && !pinned.iter().any(holds) && self.can_move(record);
            if is_possible && survives(Piece::Record { stamp: record.stamp }) {
                record.edits().iter().for_each(|edit| self.apply_durably(edit));
                kept.push(&**record);
            } else if let [from, to] = record.edits() {
                for edit in [from].into_iter().chain(from.new.map(|_| to)) {
                    let current = self.durable(edit.dir).and_then(|entries| entries.get(&edit.name));
                    pinned
                        .extend(current.filter(|ino| Some(**ino) == edit.old).map(|ino| (edit.slot(), *ino)));
                }
            }
        }
        kept
    }

    /// Returns whether a move to another directory leaves its file reachable.
    fn can_move(&self, record: &Record) -> bool {
        if !record.crosses_directories() {
            return true;
        }
        let is_moved = |ino: u64| record.edits().iter().any(|edit| edit.new == Some(ino));
        let (mut waiting, mut reached) = (vec![ROOT], BTreeSet::new());
        while let Some(dir) = waiting.pop() {
            if let Some(entries) = self.durable(dir).filter(|_| !is_moved(dir) && reached.insert(dir)) {
                waiting.extend(entries.values());
            }
        }
        record.edits().iter().all(|edit| edit.new.is_none() || reached.contains(&edit.dir))
    }

    fn durable(&self, dir: u64) -> Option<&Entries> {
        match &self.inode(dir).ok()?.body {
            Body::Directory { durable, .. } => Some(durable),
            Body::File(_) => None,
        }
    }

    /// Makes the durable entries current, counts the links, and frees the inodes that have none.
    fn rebuild_directories(&mut self, records: &[Arc<Record>]) {
        self.open.clear();
        if records.is_empty() {
            return self.free_orphans();
        }
        self.orphans.clear();
        let edited = BTreeSet::from_iter(records.iter().flat_map(|it| it.edits()).map(|edit| edit.dir));
        let (mut waiting, mut links) = (vec![(ROOT, ROOT)], BTreeMap::<u64, u32>::new());
        while let Some((ino, above)) = waiting.pop() {
            let count = links.entry(ino).or_default();
            *count += 1;
            let Some(children) = self.durable(ino).filter(|_| *count == 1) else { continue };
            waiting.extend(children.values().map(|child| (*child, ino)));
            let count = children.values().map(|child| u32::from(self.durable(*child).is_some())).sum();
            if (edited.contains(&ino) || edited.contains(&above))
                && let Ok(Body::Directory { entries, durable, parent, subdirectories }) =
                    self.inode_mut(ino).map(|inode| &mut inode.body)
            {
                entries.clone_from(durable);
                (*parent, *subdirectories) = (above, count);
            }
        }
        self.inodes.retain(|ino, inode| {
            let Some(&count) = links.get(ino) else { return false };
            if inode.links != count {
                Arc::make_mut(inode).links = count;
            }
            true
        });
    }
}
