//! Follows chosen byte strings, the *marks*, from their write until a power loss can no longer take them.
//!
//! A mark is durable once it is in the synced part of a file that has a durable name. This errs only towards "not yet":
//! ext4 also makes data durable when it commits a rename.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::call::Change;
use super::inode::Body;
use super::tree::{ROOT, Tree};

/// The longest mark. One may span two writes, so this much on both sides of a write is searched too.
pub const MARK_BYTES_MAX: usize = 32;
/// A file that is never synced keeps only its last marks.
const PENDING_MAX: usize = 8_192;

/// The marks to look for on one disk. It is called with the disk locked.
pub trait Marks: Send {
    /// Returns the position and the number of each mark in bytes that were written.
    fn find(&self, bytes: &[u8]) -> Vec<(Range<usize>, u64)>;

    fn note_durable(&self, mark: u64);
}

pub(super) struct Tracker {
    marks: Box<dyn Marks>,
    /// The marks that are not durable, by inode and offset.
    pending: BTreeMap<u64, BTreeMap<usize, (u64, Vec<u8>)>>,
    /// The files that were synced while they had no durable name.
    unnamed: BTreeSet<u64>,
}

impl Tracker {
    pub(super) fn new(marks: Box<dyn Marks>) -> Tracker {
        Tracker { marks, pending: BTreeMap::new(), unnamed: BTreeSet::new() }
    }

    /// Takes a change that has been applied to `tree`.
    pub(super) fn note(&mut self, tree: &Tree, change: &Change) {
        match *change {
            Change::Write { ino, offset, ref bytes, .. } => {
                self.scan(tree, ino, offset..offset + bytes.len());
            }
            Change::Sync { ino, .. } => self.settle(tree, |other| other == ino),
            Change::SyncDirectory { .. } | Change::SyncAll => self.settle_all(tree),
            _ => {}
        }
    }

    pub(super) fn settle_all(&mut self, tree: &Tree) {
        self.settle(tree, |_| true);
    }

    fn scan(&mut self, tree: &Tree, ino: u64, written: Range<usize>) {
        let Ok(file) = tree.file(ino) else { return };
        let start = written.start.saturating_sub(MARK_BYTES_MAX);
        let bytes = file.read(start, written.end + MARK_BYTES_MAX - start);
        for (range, mark) in self.marks.find(&bytes) {
            let pending = self.pending.entry(ino).or_default();
            pending.insert(start + range.start, (mark, bytes[range].to_vec()));
            if pending.len() > PENDING_MAX {
                pending.pop_first();
            }
        }
    }

    /// Reports the marks that have become durable, and forgets those that were overwritten.
    fn settle(&mut self, tree: &Tree, may_be_synced: impl Fn(u64) -> bool) {
        let unnamed = std::mem::take(&mut self.unnamed);
        self.pending.retain(|&ino, pending| {
            let Ok(file) = tree.file(ino) else { return false };
            if !may_be_synced(ino) && !unnamed.contains(&ino) {
                return true;
            }
            if !has_durable_name(tree, ino) {
                self.unnamed.insert(ino);
                return true;
            }
            pending.retain(|&offset, (mark, bytes)| {
                let is_durable = file.durable().read(offset, bytes.len()) == *bytes;
                if is_durable {
                    self.marks.note_durable(*mark);
                }
                !is_durable && file.read(offset, bytes.len()) == *bytes
            });
            !pending.is_empty()
        });
    }
}

fn has_durable_name(tree: &Tree, ino: u64) -> bool {
    if tree.journal.records.iter().all(|record| record.edits().is_empty()) {
        return tree.inode(ino).is_ok_and(|inode| inode.links > 0);
    }
    let (mut waiting, mut reached) = (vec![ROOT], BTreeSet::new());
    while let Some(at) = waiting.pop() {
        match tree.inode(at).map(|inode| &inode.body) {
            _ if at == ino => return true,
            Ok(Body::Directory { durable, .. }) if reached.insert(at) => waiting.extend(durable.values()),
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::disk::DiskModel;
    use crate::disk::state::State;

    struct Word(mpsc::Sender<u64>);

    impl Marks for Word {
        fn find(&self, bytes: &[u8]) -> Vec<(Range<usize>, u64)> {
            Vec::from_iter(bytes.windows(4).position(|it| it == b"mark").map(|at| (at..at + 4, 7)))
        }

        fn note_durable(&self, mark: u64) {
            self.0.send(mark).unwrap();
        }
    }

    /// Returns the position of the change after which the mark is durable.
    fn durable_after(model: DiskModel, changes: &[Change]) -> Option<usize> {
        let ((sender, durable), mut state) = (mpsc::channel(), State::new(Tree::new(model)));
        state.tracker = Some(Tracker::new(Box::new(Word(sender))));
        state.apply(&Change::Create { parent: ROOT, name: Some("log".into()), mode: 0o644 }).unwrap();
        changes.iter().position(|change| state.apply(change).is_ok() && durable.try_recv() == Ok(7))
    }

    #[test]
    fn a_mark_needs_a_sync_of_its_file_and_a_durable_name() {
        let write =
            |offset, text: &str| Change::Write { ino: 2, offset, bytes: text.into(), is_mapped: false };
        let (file, dir) =
            (|| Change::Sync { ino: 2, data_only: true }, || Change::SyncDirectory { ino: ROOT });
        for (model, changes, expected) in [
            (DiskModel::Ext4, vec![write(0, "a mark"), dir(), file()], Some(2)),
            (DiskModel::Ext4, vec![write(0, "mark"), file()], Some(1)),
            (DiskModel::Strict, vec![write(0, "mark"), file(), dir()], Some(2)),
            (DiskModel::Ext4, vec![write(4_094, "ma"), file(), write(4_096, "rk"), file()], Some(3)),
            (DiskModel::Ext4, vec![write(0, "mark"), write(0, "gone"), file()], None),
            (DiskModel::Strict, vec![write(0, "mark"), Change::SyncAll], Some(1)),
        ] {
            assert_eq!(durable_after(model, &changes), expected, "{changes:?}");
        }
    }
}
