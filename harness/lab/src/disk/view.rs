//! Reads the files of a simulated disk from its memory, without a call through FUSE.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ordeal_base::threads::Lock;

use super::device::Device;
use super::tree::ROOT;

/// The files of a disk as its node sees them, synced or not.
pub struct DiskView {
    pub(super) dir: PathBuf,
    pub(super) device: Arc<Device>,
}

impl DiskView {
    /// Returns whether an absolute path is on this disk.
    pub fn holds(&self, path: &Path) -> bool {
        path.starts_with(&self.dir)
    }

    /// Returns the name, inode and size of each file in a directory.
    pub fn list(&self, dir: &Path) -> Vec<(OsString, u64, u64)> {
        let tree = &self.device.state.locked().tree;
        let inside = dir.strip_prefix(&self.dir).ok();
        let inode =
            inside.and_then(|path| path.iter().try_fold(ROOT, |at, name| tree.lookup((at, name)).ok()));
        let names = inode.and_then(|inode| tree.entries(inode).ok()).into_iter().flatten();
        let files = names
            .filter_map(|(name, &inode)| Some((name.clone(), inode, tree.file(inode).ok()?.size() as u64)));
        files.collect()
    }

    /// Returns up to `length` bytes of a file.
    pub fn read(&self, inode: u64, offset: u64, length: usize) -> Vec<u8> {
        let tree = &self.device.state.locked().tree;
        match (tree.file(inode), usize::try_from(offset)) {
            (Ok(content), Ok(offset)) if offset < content.size() => content.read(offset, length),
            _ => Vec::new(),
        }
    }
}
