//! The contents of a disk as a value, with what is not synced yet. Copies share their blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::Path;

use nix::errno::Errno;
use ordeal_base::threads::Lock;

use super::call::{Change, UNNAMED};
use super::inode::Time;
use super::journal::{Edit, RecordKind};
use super::mount::THREADS;
use super::state::State;
use super::tree::{ROOT, Tree};
use super::{Disk, DiskModel, DiskView, Piece, Torn};

/// The contents of a disk.
#[derive(Debug, Clone)]
pub struct Image(Tree);

/// A file of an image.
pub struct File {
    pub path: String,
    pub ino: u64,
    /// The offsets of the blocks that are not all zeros.
    pub blocks: Vec<usize>,
}

/// Puts the files and the unsynced pieces of an image into words.
pub struct Namer<'a> {
    tree: &'a Tree,
    paths: BTreeMap<u64, String>,
}

impl Image {
    /// Loads a directory, which must not be a simulated disk, as durable contents.
    pub fn read(dir: &Path, model: DiskModel) -> io::Result<Image> {
        Tree::load(dir, model).map(Image)
    }

    /// Writes plain files into a new directory.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        std::fs::create_dir(dir)?;
        self.0.save(dir)
    }

    /// Returns the contents of a disk, all of them durable.
    pub fn of(disk: &Disk) -> Image {
        let mut tree = disk.tree();
        tree.sync_all();
        Image(tree)
    }

    /// Returns the contents of several disks at one instant, and the result of `now` at that instant.
    pub fn of_all<T>(disks: &[DiskView], now: impl FnOnce() -> T) -> (Vec<Image>, T) {
        // Nothing else locks two disks.
        let states = Vec::from_iter(disks.iter().map(|disk| disk.device.state.locked()));
        (states.iter().map(|state| Image(state.tree.clone())).collect(), now())
    }

    /// Mounts a copy over `dir`. Each thread costs a millisecond, so it gets several only if calls `may_wait`.
    pub fn mount(&self, dir: &Path, may_wait: bool) -> anyhow::Result<Disk> {
        let mut tree = self.0.clone();
        tree.open.clear();
        Disk::of_tree(dir, tree, if may_wait { THREADS } else { 1 })
    }

    /// Returns the bytes that all files occupy.
    pub fn allocated(&self) -> usize {
        self.0.allocated()
    }

    pub fn model(&self) -> DiskModel {
        self.0.model
    }

    pub fn with_model(mut self, model: DiskModel) -> Image {
        self.0.model = model;
        self
    }

    /// Applies changes that were recorded, each with its time, or without one if it failed.
    pub fn apply(self, changes: impl IntoIterator<Item = (Change, Option<Time>)>) -> Image {
        let mut state = State::new(self.0);
        for (change, time) in changes {
            match time {
                // Opens are not recorded, so a file that was open without a name may be gone. No restart can see it.
                Some(time) => _ = state.apply_at(&change, time),
                None => state.fail(&change, Errno::EIO),
            }
        }
        Image(state.tree)
    }

    /// Changes bytes of a file behind the back of the file system. The result is durable.
    pub fn overwrite(mut self, ino: u64, offset: usize, bytes: &[u8]) -> Image {
        self.0.file_mut(ino).into_iter().for_each(|file| file.write(offset, bytes, 0));
        self.0.sync_all();
        self
    }

    /// Returns the image after a power loss.
    pub fn lose_power(&self, torn: Torn, mut survives: impl FnMut(Piece) -> bool) -> Image {
        let mut tree = self.0.clone();
        tree.lose_power(torn, &mut survives);
        Image(tree)
    }

    /// Returns a choice for [`Image::lose_power`] in which each piece survives with a probability.
    pub fn random_survivors(&self, percent: u32, seed: u64) -> impl FnMut(Piece) -> bool + use<> {
        self.0.random_survivors(percent, seed)
    }

    /// Returns everything that a power loss could drop, apart from [`Piece::Times`].
    pub fn unsynced(&self, torn: Torn) -> Vec<Piece> {
        let mut pieces = BTreeSet::new();
        self.lose_power(torn, |piece| {
            pieces.extend((piece != Piece::Times).then_some(piece));
            true
        });
        pieces.into_iter().collect()
    }

    /// Returns the stamp that its next [`Piece::Record`] would have.
    pub fn next_stamp(&self) -> u64 {
        self.0.journal.next_stamp()
    }

    /// Returns the sync that makes a piece durable, and the inode that it is called on.
    pub fn sync_for(&self, piece: Piece) -> Option<(u64, Change)> {
        let sync = |ino| match self.0.entries(ino) {
            Ok(_) => (ino, Change::SyncDirectory { ino }),
            Err(_) => (ino, Change::Sync { ino, data_only: false }),
        };
        let record =
            self.0.journal.records.iter().find(|record| piece == Piece::Record { stamp: record.stamp });
        let ino = record.map(|record| record.edits().last().map_or(record.ino, |edit| edit.dir));
        ino.or(piece.ino()).map(sync)
    }

    /// Removes a file, if it exists.
    pub fn remove(&mut self, path: &Path) {
        let Some((dir, name)) = path.parent().zip(path.file_name()) else { return };
        let child = |dir, name| self.0.lookup((dir, name));
        if let Ok(parent) = dir.iter().filter(|name| *name != ".").try_fold(ROOT, child) {
            let _ = self.0.remove((parent, name));
        }
    }

    /// Returns a hash of what a program would see, without the times that it has not chosen.
    pub fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (path, ino) in walk(&self.0) {
            let Ok(inode) = self.0.inode(ino) else { continue };
            let it = &inode.attributes;
            (path, it.mode, &it.extended, inode.links, it.has_chosen_time.then_some(it.modified))
                .hash(&mut hasher);
            if let Some(content) = inode.content() {
                content.size().hash(&mut hasher);
                for (offset, bytes) in content.blocks().nonzero() {
                    (offset, crc32fast::hash(bytes)).hash(&mut hasher);
                }
            }
        }
        hasher.finish()
    }

    /// Returns the names of its files and unsynced pieces.
    pub fn namer(&self) -> Namer<'_> {
        Namer::of(&self.0)
    }

    pub fn files(&self) -> Vec<File> {
        let file = |(path, ino)| {
            let blocks = self.0.file(ino).ok()?.blocks().nonzero().map(|(offset, _)| offset);
            Some(File { path, ino, blocks: blocks.collect() })
        };
        walk(&self.0).into_iter().filter_map(file).collect()
    }

    /// Reads up to `length` bytes of a file.
    pub fn bytes(&self, ino: u64, offset: usize, length: usize) -> Vec<u8> {
        self.0.file(ino).map(|content| content.read(offset, length)).unwrap_or_default()
    }

    /// Returns all paths, each directory before its entries.
    pub fn paths(&self) -> impl Iterator<Item = String> + use<> {
        walk(&self.0).into_iter().map(|(path, _)| path)
    }
}

impl<'a> Namer<'a> {
    pub(super) fn of(tree: &'a Tree) -> Namer<'a> {
        let mut paths = BTreeMap::from_iter(walk(tree).into_iter().map(|(path, ino)| (ino, path)));
        // A file whose name was removed but not synced has its last path.
        for edit in tree.journal.records.iter().rev().flat_map(|record| record.edits()) {
            if let Some((old, dir)) = edit.old.zip(paths.get(&edit.dir)) {
                let slash = if tree.entries(old).is_ok() { "/" } else { "" };
                let path = format!("{dir}{}{slash}", edit.name.display());
                paths.entry(old).or_insert(path);
            }
        }
        Namer { tree, paths }
    }

    pub fn path(&self, ino: u64) -> &str {
        self.paths.get(&ino).map_or(UNNAMED, |path| if path.is_empty() { "./" } else { path })
    }

    pub fn piece(&self, piece: Piece, torn: Torn) -> String {
        match piece {
            Piece::Record { stamp } => {
                self.record(stamp).unwrap_or_else(|| "a change of metadata".to_owned())
            }
            Piece::Times => "the latest file times".to_owned(),
            Piece::Size { ino } => format!("the new size of {}", self.path(ino)),
            Piece::Truncation { ino } => format!("the truncation of {}", self.path(ino)),
            Piece::Attributes { ino } => format!("the new attributes of {}", self.path(ino)),
            Piece::Data { ino, offset } => {
                let unit = if torn == Torn::Sector { "sector" } else { "block" };
                format!("the {unit} at {offset} of {}", self.path(ino))
            }
        }
    }

    /// Returns whether other changes are lost with a piece, and whether others survive with it.
    pub fn has_neighbours(&self, piece: Piece) -> (bool, bool) {
        let (Piece::Record { stamp }, DiskModel::Ext4) = (piece, self.tree.model) else {
            return (false, false);
        };
        let mut stamps = self.tree.journal.records.iter().map(|record| record.stamp);
        (stamps.clone().next_back() != Some(stamp), stamps.next() != Some(stamp))
    }

    fn record(&self, stamp: u64) -> Option<String> {
        let record = self.tree.journal.records.iter().find(|record| record.stamp == stamp)?;
        let name =
            |edit: &Edit| format!("{}{}", self.paths.get(&edit.dir).map_or("", |it| it), edit.name.display());
        Some(match (&record.kind, record.edits()) {
            (RecordKind::Size, _) => self.piece(Piece::Size { ino: record.ino }, Torn::Block),
            (RecordKind::Attributes, _) => self.piece(Piece::Attributes { ino: record.ino }, Torn::Block),
            (_, [edit]) if edit.new.is_some() => format!("the creation of {}", name(edit)),
            (_, [edit]) => format!("the removal of {}", name(edit)),
            (_, [from, to]) if from.new.is_some() => {
                format!("the exchange of {} and {}", name(from), name(to))
            }
            (_, [from, to]) => format!("the rename of {} to {}", name(from), name(to)),
            _ => format!("the new hole in {}", self.path(record.ino)),
        })
    }
}

/// Lists all entries. The path of a directory ends with a slash, and that of the root is empty.
fn walk(tree: &Tree) -> Vec<(String, u64)> {
    let (mut all, mut next) = (vec![(String::new(), ROOT)], 0);
    while let Some((dir, ino)) = all.get(next).cloned() {
        next += 1;
        for (name, &child) in tree.entries(ino).into_iter().flatten() {
            let slash = if tree.entries(child).is_ok() { "/" } else { "" };
            all.push((format!("{dir}{}{slash}", name.to_string_lossy()), child));
        }
    }
    all
}
