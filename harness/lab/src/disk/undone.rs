//! Names the unsynced changes that a power loss has undone, in the words of a crash test.
//!
//! The changes of names come from the journal's records. Those of data come from comparing each file with what it was,
//! since the pieces that were chosen to survive do not tell: ext4 drops some without asking.

use std::collections::BTreeSet;
use std::ops::Range;

use super::blocks::{BLOCK, Blocks};
use super::image::Namer;
use super::journal::{Record, RecordKind};
use super::tree::Tree;
use super::{Piece, Torn};

/// The ranges of one file that are listed.
const RANGES_MAX: usize = 3;
/// Changed bytes that are closer than this count as one range. Some bytes of a write equal the old ones by chance.
const GAP_BYTES_MIN: usize = 512;

/// Returns the changes that `before` has and `after` lacks. `kept` has the stamps of the records that survived.
///
/// Renames come first, then other names, and then data: few programs expect to lose a name, and most a write.
pub(super) fn changes(before: &Tree, after: &Tree, kept: &BTreeSet<u64>) -> Vec<String> {
    let namer = Namer::of(before);
    let lost = Vec::from_iter(before.journal.records.iter().filter(|record| !kept.contains(&record.stamp)));
    let describe = |record: &Record| namer.piece(Piece::Record { stamp: record.stamp }, Torn::Block);

    let mut changes = Vec::new();
    for edit_count in [2, 1] {
        let records = lost.iter().filter(|record| record.edits().len() == edit_count);
        changes.extend(records.map(|record| describe(record)));
    }
    for (&ino, inode) in &before.inodes {
        // A file whose creation was undone has lost its data with its name.
        if let (Some(old), Ok(new)) = (inode.content(), after.file(ino))
            && !old.is_synced()
        {
            if new.size() > old.size() {
                changes.push(namer.piece(Piece::Truncation { ino }, Torn::Block));
            }
            changes.extend(describe_ranges(&lost_ranges(old.blocks(), new.blocks()), namer.path(ino)));
        }
    }
    for record in lost {
        if matches!(record.kind, RecordKind::Attributes) && after.inode(record.ino).is_ok() {
            changes.push(describe(record));
        }
    }
    let mut seen = BTreeSet::new();
    changes.retain(|change| seen.insert(change.clone()));
    changes
}

/// Returns the bytes of `old` that `new` lacks or has otherwise.
fn lost_ranges(old: &Blocks, new: &Blocks) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    let mut add = |range: Range<usize>| match ranges.last_mut() {
        Some(last) if range.start < last.end + GAP_BYTES_MIN => last.end = range.end,
        _ => ranges.push(range),
    };
    let common_size = old.size.min(new.size);
    for &index in BTreeSet::from_iter(old.map.keys().chain(new.map.keys())) {
        let old_bytes = old.bytes(index);
        let new_bytes = new.bytes(index);
        // Most blocks are shared.
        if std::ptr::eq(old_bytes, new_bytes) {
            continue;
        }
        let start = index * BLOCK;
        for offset in start..common_size.min(start + BLOCK) {
            if old_bytes[offset - start] != new_bytes[offset - start] {
                add(offset..offset + 1);
            }
        }
    }
    if new.size < old.size {
        add(new.size..old.size);
    }
    ranges
}

fn describe_ranges(ranges: &[Range<usize>], path: &str) -> Option<String> {
    if ranges.is_empty() {
        return None;
    }
    let listed = ranges.iter().take(RANGES_MAX).map(|range| format!("{}..{}", range.start, range.end));
    let mut list = Vec::from_iter(listed).join(", ");
    if ranges.len() > RANGES_MAX {
        list += &format!(" and {} more", ranges.len() - RANGES_MAX);
    }
    Some(format!("the bytes {list} of {path}"))
}
