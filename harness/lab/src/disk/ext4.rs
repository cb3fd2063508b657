//! Tells whether a loss under the strict model could also happen on ext4, so that a finding can name its model.
//!
//! It errs in one direction: a loss that it passes is possible on ext4.

use std::collections::BTreeSet;

use super::Lost;
use super::call::Change;
use super::tree::Tree;

/// The inodes for which ext4 would promise more than POSIX, since the last power loss.
#[derive(Debug, Default)]
pub(super) struct Ext4Guarantees {
    /// Directories with unsynced names, and those of them that another sync has committed.
    dirty: BTreeSet<u64>,
    committed: BTreeSet<u64>,
    /// Files that have grown, and that would survive as a prefix.
    grown: BTreeSet<u64>,
    /// Files with unsynced data, and those of them whose size a rename has flushed.
    written: BTreeSet<u64>,
    flushed: BTreeSet<u64>,
    /// Files whose size was set. Another sync commits that, and they then count as flushed.
    resized: BTreeSet<u64>,
    /// Whether a failed sync has discarded data.
    pub(super) has_discarded: bool,
}

impl Ext4Guarantees {
    /// Takes note of a change that is about to be applied to `tree`.
    pub(super) fn note(&mut self, tree: &Tree, change: &Change) {
        let mut write = |ino: u64, end: usize| {
            self.written.insert(ino);
            self.grown.extend(tree.file(ino).is_ok_and(|file| end > file.size()).then_some(ino));
        };
        match change {
            Change::Write { ino, offset, bytes, .. } => write(*ino, offset.saturating_add(bytes.len())),
            Change::Allocate { ino, offset, length, .. } => write(*ino, offset.saturating_add(*length)),
            Change::Resize { ino, .. } => {
                write(*ino, usize::MAX);
                self.resized.insert(*ino);
            }
            Change::Create { parent, .. }
            | Change::MakeNode { parent, .. }
            | Change::Symlink { parent, .. }
            | Change::Link { parent, .. }
            | Change::Remove { parent, .. } => _ = self.dirty.insert(*parent),
            Change::Rename { parent, name, to, new_name, .. } => {
                self.dirty.extend([parent, to]);
                if let (Ok(ino), Ok(_)) = (tree.lookup((*parent, name)), tree.lookup((*to, new_name))) {
                    self.flushed.extend(self.written.get(&ino));
                }
            }
            Change::Sync { ino, .. } | Change::SyncDirectory { ino } => {
                // An append within a block has its size in the journal.
                self.flushed.extend(&self.grown);
                self.committed.append(&mut self.dirty);
                self.flushed.append(&mut self.resized);
                for set in [&mut self.committed, &mut self.grown, &mut self.written, &mut self.flushed] {
                    set.remove(ino);
                }
            }
            Change::SetAttributes { ino, .. } | Change::SetExtended { ino, .. } => {
                self.dirty.insert(*ino);
            }
            Change::Close { .. } | Change::AwaitFlush { .. } => {}
            Change::Flush { ino } => self.flushed.extend(self.written.get(ino)),
            Change::SyncAll => {
                *self = Ext4Guarantees { has_discarded: self.has_discarded, ..Self::default() }
            }
        }
    }

    /// Takes note of writes that came while their file was being synced.
    pub(super) fn note_unsynced(&mut self, ino: u64) {
        self.written.insert(ino);
        self.grown.insert(ino);
    }

    /// Returns whether a power loss may have broken one of the promises.
    pub(super) fn are_broken_by(&self, lost: Lost, is_partial: bool) -> bool {
        self.has_discarded
            || (lost.names > 0 && (is_partial || !self.committed.is_empty()))
            || (lost.bytes > 0 && !self.flushed.is_empty())
            || (lost.bytes > 0 && is_partial && !self.grown.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::State;
    use super::super::tree::ROOT;
    use super::super::{DiskModel, Loss};
    use super::*;

    #[test]
    fn a_name_that_only_a_file_sync_covered_needs_the_strict_model() {
        let create = Change::Create { parent: ROOT, name: Some("log".into()), mode: 0o600 };
        let write = Change::write(ROOT + 1, 0, vec![1; 10]);
        let (sync, sync_directory) =
            (Change::Sync { ino: ROOT + 1, data_only: false }, Change::SyncDirectory { ino: ROOT });
        for (changes, is_beyond) in [
            (vec![&create, &write], false),
            (vec![&create, &write, &sync], true),
            (vec![&create, &sync, &sync_directory, &write], false),
        ] {
            let mut state = State::new(Tree::new(DiskModel::Strict));
            changes.iter().for_each(|change| _ = state.apply(change).unwrap());
            state.lose_power(&Loss::ALL);
            assert_eq!(state.beyond_ext4, is_beyond, "{changes:?}");
        }
    }
}
