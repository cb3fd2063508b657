//! The contents of a disk as a value, with what is not synced yet. Copies share their blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::call::Change;
use super::state::{Sink, State};
use super::tree::{Node, ROOT, Tree};
use super::{Disk, DiskModel, Piece, Torn};

/// The contents of a disk.
#[derive(Debug, Clone)]
pub(crate) struct Image(Tree);

/// A file of an image.
pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) ino: u64,
    /// The offsets of the blocks that are not all zeros.
    pub(crate) blocks: Vec<usize>,
}

impl Image {
    /// Loads a directory, which must not be a simulated disk, as durable contents.
    pub(crate) fn read(dir: &Path, model: DiskModel) -> io::Result<Image> {
        Tree::read(dir, model).map(Image)
    }

    /// Writes plain files into a new directory.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        std::fs::create_dir(dir)?;
        if let Node::Directory { mode, .. } = self.0.node(ROOT)? {
            std::fs::set_permissions(dir, PermissionsExt::from_mode(mode & 0o777 | 0o700))?;
        }
        self.0.write(dir)
    }

    /// Mounts a copy over `dir`, and passes each change of it to `sink`.
    pub(crate) fn mount(&self, dir: &Path, sink: Sink) -> anyhow::Result<Disk> {
        let disk = Disk::of_tree(dir, self.0.clone())?;
        disk.record(Some(sink), |_| ());
        Ok(disk)
    }

    pub(crate) fn model(&self) -> DiskModel {
        self.0.model
    }

    pub(crate) fn with_model(mut self, model: DiskModel) -> Image {
        self.0.model = model;
        self
    }

    /// Applies a change that was recorded. Only a sync can be one that failed.
    pub(crate) fn apply(self, change: &Change, has_failed: bool) -> Image {
        let mut state = State::new(self.0);
        state.fails_from = has_failed.then_some(0);
        // Opens are not recorded, so a file that was open without a name may be gone. No restart can see it.
        let _ = state.apply(change);
        Image(state.tree)
    }

    /// Returns the image after a power loss.
    pub(crate) fn lose_power(&self, torn: Torn, mut survives: impl FnMut(Piece) -> bool) -> Image {
        let mut tree = self.0.clone();
        tree.lose_pieces(torn, &mut survives);
        Image(tree)
    }

    /// Returns everything that a power loss could drop.
    pub(crate) fn unsynced(&self, torn: Torn) -> Vec<Piece> {
        let mut pieces = Vec::new();
        self.lose_power(torn, |piece| {
            pieces.push(piece);
            true
        });
        // A journal is asked for even if it is empty.
        pieces.retain(|piece| *piece != Piece::Names || self.0.has_unsynced_names());
        pieces
    }

    /// Removes a file, if it exists.
    pub(crate) fn remove(&mut self, path: &Path) {
        let Some((dir, name)) = path.parent().zip(path.file_name()) else { return };
        let child = |dir, name| self.0.lookup(dir, name).map(|(ino, _)| ino);
        if let Ok(parent) = dir.iter().filter(|name| *name != ".").try_fold(ROOT, child) {
            let _ = self.0.remove(parent, name);
        }
    }

    /// Returns a hash of the names and contents that a program would see.
    pub(crate) fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (path, ino) in self.walk(false) {
            path.hash(&mut hasher);
            if let Ok(Node::File { content, mode, .. }) = self.0.node(ino) {
                (mode, content.size()).hash(&mut hasher);
                content.blocks().filter(|(_, bytes)| !is_zero(bytes)).for_each(|it| it.hash(&mut hasher));
            }
        }
        hasher.finish()
    }

    /// Returns the path of each inode. One whose name was removed but not synced has its old path.
    pub(crate) fn paths(&self) -> BTreeMap<u64, String> {
        let all = self.walk(true).into_iter().chain(self.walk(false));
        all.map(|(path, ino)| (ino, path)).collect()
    }

    pub(crate) fn files(&self) -> Vec<File> {
        let file = |(path, ino)| {
            let Ok(Node::File { content, .. }) = self.0.node(ino) else { return None };
            let blocks = content.blocks().filter(|(_, bytes)| !is_zero(bytes)).map(|(offset, _)| offset);
            Some(File { path, ino, blocks: blocks.collect() })
        };
        self.walk(false).into_iter().filter_map(file).collect()
    }

    /// Reads up to `length` bytes of a file.
    pub(crate) fn bytes(&self, ino: u64, offset: usize, length: usize) -> Vec<u8> {
        match self.0.node(ino) {
            Ok(Node::File { content, .. }) => content.read(offset, length),
            _ => Vec::new(),
        }
    }

    /// Lists all entries. The path of a directory ends with a slash, and that of the root is empty.
    fn walk(&self, with_synced: bool) -> Vec<(String, u64)> {
        let (mut entries, mut visited, mut next) = (vec![(String::new(), ROOT)], BTreeSet::new(), 0);
        while let Some((dir, ino)) = entries.get(next).cloned() {
            next += 1;
            // Half of a rename can give a directory two names.
            if let Ok(Node::Directory { names, synced, .. }) = self.0.node(ino)
                && visited.insert(ino)
            {
                for (name, &child) in names.iter().chain(synced.iter().filter(|_| with_synced)) {
                    let slash = if self.0.names(child).is_ok() { "/" } else { "" };
                    entries.push((format!("{dir}{}{slash}", name.to_string_lossy()), child));
                }
            }
        }
        entries
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes == &super::content::ZEROS[..bytes.len()]
}
