//! A full disk: which changes need blocks, and how much of them fits.
//!
//! As on ext4, a block is allocated by the first write to it or by `fallocate`. Setting a size allocates nothing.
//! Blocks that are freed do not become available, as if another program took them at once.

use nix::errno::Errno;
use nix::libc::{FALLOC_FL_PUNCH_HOLE, S_IFDIR, S_IFMT};

use super::blocks::{BLOCK, spans};
use super::call::Change;
use super::tree::Tree;

/// A longer target of a symbolic link does not fit into its inode.
const INLINE_LINK_BYTES_MAX: usize = 59;

/// Returns the number of blocks that a change would allocate.
pub(super) fn needed_blocks(tree: &Tree, change: &Change) -> usize {
    match *change {
        Change::MakeNode { mode, .. } => usize::from(mode & S_IFMT == S_IFDIR),
        Change::Symlink { ref target, .. } => usize::from(target.len() > INLINE_LINK_BYTES_MAX),
        // Linux would have sent SIGBUS at the store, which FUSE cannot. An error now would lose data in silence.
        Change::Write { is_mapped: true, .. } => 0,
        Change::Write { ino, offset, ref bytes, .. } => holes(tree, ino, offset, bytes.len()),
        Change::Allocate { ino, offset, length, mode } if mode & FALLOC_FL_PUNCH_HOLE == 0 => {
            holes(tree, ino, offset, length)
        }
        _ => 0,
    }
}

/// Takes the blocks of a change from `free_blocks`. Returns a shorter write in its place if only the start fits.
pub(super) fn take(tree: &Tree, change: &Change, free_blocks: &mut usize) -> Result<Option<Change>, Errno> {
    if let Some(left) = free_blocks.checked_sub(needed_blocks(tree, change)) {
        *free_blocks = left;
        return Ok(None);
    }
    let Change::Write { ino, offset, ref bytes, .. } = *change else { return Err(Errno::ENOSPC) };
    let file = tree.file(ino)?;
    let mut length = 0;
    for (index, within) in spans(offset..offset + bytes.len()) {
        let Some(left) = free_blocks.checked_sub(file.holes(index..index + 1)) else { break };
        *free_blocks = left;
        length += within.len();
    }
    if length == 0 {
        Err(Errno::ENOSPC)
    } else {
        Ok(Some(Change::write(ino, offset, bytes[..length].to_vec())))
    }
}

fn holes(tree: &Tree, ino: u64, offset: usize, length: usize) -> usize {
    let indexes = offset / BLOCK..offset.saturating_add(length).div_ceil(BLOCK);
    tree.file(ino).map_or(0, |file| file.holes(indexes))
}
