//! An in-memory directory tree, and the calls that change it. The [journal](super::journal) tracks what is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::ops::Range;
use std::sync::Arc;

use nix::errno::Errno;
use nix::libc::{S_IFDIR, S_IFMT, S_ISGID};

use super::DiskModel;
use super::blocks::BLOCK;
use super::content::Content;
use super::inode::{Attributes, Body, Entries, Inode, Time};
use super::journal::{Edit, Journal, RecordKind};
use super::ordered::StepKind;

/// The inode number that FUSE assigns to the root.
pub(super) const ROOT: u64 = 1;
pub(super) const NAME_BYTES_MAX: u8 = 255;

/// A directory and a name in it.
pub(super) type Name<'a> = (u64, &'a OsStr);

/// A tree of files. Copies share the inodes that neither changes.
#[derive(Debug, Clone)]
pub(super) struct Tree {
    pub(super) inodes: BTreeMap<u64, Arc<Inode>>,
    next: u64,
    pub(super) model: DiskModel,
    pub(super) journal: Journal,
    /// How often each file is open.
    pub(super) open: BTreeMap<u64, u64>,
    /// The inodes without a name. They last while they are open, or while a power loss could give them one.
    pub(super) orphans: BTreeSet<u64>,
    /// The time of the call that is being applied.
    pub(super) now: Time,
}

impl Default for Tree {
    fn default() -> Tree {
        Tree::new(DiskModel::Strict)
    }
}

impl Tree {
    pub(super) fn new(model: DiskModel) -> Tree {
        let now = Time::now();
        let root = Inode { links: 1, ..Inode::new(Body::directory(ROOT), S_IFDIR | 0o755, now, 0) };
        let (inodes, (journal, open, orphans)) = (BTreeMap::from([(ROOT, root.into())]), Default::default());
        Tree { inodes, next: ROOT + 1, model, journal, open, orphans, now }
    }

    pub(super) fn inode(&self, ino: u64) -> Result<&Inode, Errno> {
        self.inodes.get(&ino).map(|inode| &**inode).ok_or(Errno::ENOENT)
    }

    pub(super) fn inode_mut(&mut self, ino: u64) -> Result<&mut Inode, Errno> {
        self.inodes.get_mut(&ino).map(Arc::make_mut).ok_or(Errno::ENOENT)
    }

    pub(super) fn file(&self, ino: u64) -> Result<&Content, Errno> {
        self.inode(ino)?.content().ok_or(Errno::EISDIR)
    }

    pub(super) fn file_mut(&mut self, ino: u64) -> Result<&mut Content, Errno> {
        match &mut self.inode_mut(ino)?.body {
            Body::File(content) => Ok(content),
            Body::Directory { .. } => Err(Errno::EISDIR),
        }
    }

    pub(super) fn entries(&self, ino: u64) -> Result<&Entries, Errno> {
        match &self.inode(ino)?.body {
            Body::File(_) => Err(Errno::ENOTDIR),
            Body::Directory { entries, .. } => Ok(entries),
        }
    }

    pub(super) fn lookup(&self, (dir, name): Name<'_>) -> Result<u64, Errno> {
        if name.len() > NAME_BYTES_MAX.into() {
            return Err(Errno::ENAMETOOLONG);
        }
        self.entries(dir)?.get(name).copied().ok_or(Errno::ENOENT)
    }

    /// Returns the number that the last new inode got.
    pub(super) fn newest(&self) -> u64 {
        self.next - 1
    }

    /// Returns the bytes that all files occupy.
    pub(super) fn allocated(&self) -> usize {
        let linked = self.inodes.values().filter(|inode| inode.links > 0);
        linked.filter_map(|inode| inode.content()).map(Content::allocated).sum()
    }

    /// Creates a file of the type in `mode`, with durable `bytes`. Without a name, it must be opened at once.
    pub(super) fn create(
        &mut self,
        dir: u64,
        name: Option<&OsStr>,
        mode: u32,
        bytes: &[u8],
    ) -> Result<u64, Errno> {
        name.map_or(Ok(()), |name| self.check_vacant((dir, name)))?;
        let (is_directory, parent) = (mode & S_IFMT == S_IFDIR, &self.inode(dir)?.attributes);
        let body = if is_directory { Body::directory(dir) } else { Body::File(Content::of(bytes)) };
        let (ino, mut inode) = (self.next, Inode::new(body, mode, self.now, self.journal.next_stamp()));
        if parent.mode & S_ISGID != 0 {
            inode.attributes.gid = parent.gid;
            inode.attributes.mode |= if is_directory { S_ISGID } else { 0 };
        }
        self.next += 1;
        self.inodes.insert(ino, inode.into());
        match name {
            Some(name) => self.edit(ino, &[((dir, name), Some(ino))])?,
            None => _ = self.orphans.insert(ino),
        }
        Ok(ino)
    }

    pub(super) fn link(&mut self, ino: u64, name: Name<'_>) -> Result<(), Errno> {
        self.check_vacant(name)?;
        self.file(ino).map_err(|_| Errno::EPERM)?;
        self.edit(ino, &[(name, Some(ino))])
    }

    /// Removes the name of a file, or of an empty directory.
    pub(super) fn remove(&mut self, name: Name<'_>) -> Result<(), Errno> {
        let ino = self.lookup(name)?;
        self.check_empty(ino)?;
        self.edit(ino, &[(name, None)])
    }

    pub(super) fn rename(&mut self, from: Name<'_>, to: Name<'_>) -> Result<(), Errno> {
        let ino = self.lookup(from)?;
        match self.lookup(to) {
            Ok(same) if same == ino => return Ok(()),
            Ok(replaced) => {
                self.check_empty(replaced)?;
                if self.file(ino).is_ok_and(Content::has_delayed_blocks) {
                    self.add_step(ino, self.journal.next_stamp(), StepKind::Flush)?;
                }
            }
            Err(Errno::ENOENT) => {}
            Err(error) => return Err(error),
        }
        self.edit(ino, &[(from, None), (to, Some(ino))])
    }

    pub(super) fn exchange(&mut self, one: Name<'_>, other: Name<'_>) -> Result<(), Errno> {
        let (ino, other_ino) = (self.lookup(one)?, self.lookup(other)?);
        self.edit(ino, &[(one, Some(other_ino)), (other, Some(ino))])
    }

    pub(super) fn write(&mut self, ino: u64, offset: usize, bytes: &[u8]) -> Result<(), Errno> {
        let size = self.file(ino)?.size();
        self.before_change(ino, offset > size && !size.is_multiple_of(BLOCK))?;
        let (stamp, grows) = (self.journal.stamp(), offset + bytes.len() > size);
        self.file_mut(ino)?.write(offset, bytes, stamp);
        if grows {
            self.inode_mut(ino)?.data_stamp = stamp;
        }
        self.modify(ino, stamp)
    }

    /// Truncates a file or extends it with a hole.
    pub(super) fn resize(&mut self, ino: u64, size: usize) -> Result<(), Errno> {
        self.before_change(ino, !size.min(self.file(ino)?.size()).is_multiple_of(BLOCK))?;
        self.add_step(ino, self.journal.next_stamp(), StepKind::Resize(size))?;
        self.file_mut(ino)?.is_replaced |= size == 0;
        self.file_mut(ino)?.resize(size);
        self.modify(ino, self.journal.next_stamp())?;
        self.record(ino, RecordKind::Size);
        Ok(())
    }

    /// Turns the whole blocks in a range into a hole, and zeroes the rest.
    pub(super) fn punch(&mut self, ino: u64, bytes: Range<usize>) -> Result<(), Errno> {
        self.before_change(ino, true)?;
        let (first, stamp) = (bytes.start.div_ceil(BLOCK), self.journal.stamp());
        let whole = first..(bytes.end / BLOCK).max(first);
        self.file_mut(ino)?.zero(bytes.start..bytes.end.min(whole.start * BLOCK), stamp);
        self.file_mut(ino)?.zero(whole.end * BLOCK..bytes.end, stamp);
        let stamp = self.journal.next_stamp();
        let end = bytes.end.min(self.file(ino)?.size());
        self.add_step(ino, stamp, StepKind::Punch(whole.clone(), end))?;
        self.file_mut(ino)?.punch(whole);
        self.modify(ino, self.journal.next_stamp())?;
        self.record(ino, RecordKind::Hole);
        Ok(())
    }

    /// Reserves blocks, and with `extends` makes the file at least that long.
    pub(super) fn reserve(&mut self, ino: u64, bytes: Range<usize>, extends: bool) -> Result<(), Errno> {
        let file = self.file_mut(ino)?;
        file.reserve(bytes.start / BLOCK..bytes.end.div_ceil(BLOCK));
        if extends && bytes.end > file.size() {
            return self.resize(ino, bytes.end);
        }
        if extends && file.may_be_shorter_than(bytes.end) {
            self.add_step(ino, self.journal.next_stamp(), StepKind::Extend(bytes.end))?;
            self.modify(ino, self.journal.next_stamp())?;
            self.record(ino, RecordKind::Size);
            return Ok(());
        }
        self.modify(ino, self.journal.stamp())
    }

    pub(super) fn set_attributes(
        &mut self,
        ino: u64,
        set: impl FnOnce(&mut Attributes),
    ) -> Result<(), Errno> {
        let inode = self.touch(ino, self.journal.next_stamp())?;
        set(&mut inode.attributes);
        inode.has_set_attributes = true;
        self.record(ino, RecordKind::Attributes);
        Ok(())
    }

    /// Closes a file that has been truncated to nothing, which ext4 takes for a replacement of its contents.
    pub(super) fn close_replaced(&mut self, ino: u64) -> Result<(), Errno> {
        if std::mem::take(&mut self.file_mut(ino)?.is_replaced) { self.flush(ino) } else { Ok(()) }
    }

    /// Starts to write the new blocks of a file. The next commit includes their size, but does not wait for their data.
    pub(super) fn flush(&mut self, ino: u64) -> Result<(), Errno> {
        if self.file(ino)?.has_delayed_blocks() {
            self.add_step(ino, self.journal.stamp(), StepKind::Flush)?;
        }
        Ok(())
    }

    /// Waits for the writes that a flush has started, so that the next commit includes their data.
    pub(super) fn await_flush(&mut self, ino: u64) -> Result<(), Errno> {
        if self.file(ino)?.has_blocks_in_flight() {
            self.add_step(ino, self.journal.stamp(), StepKind::Wait)?;
        }
        Ok(())
    }

    pub(super) fn opened(&mut self, ino: u64) {
        *self.open.entry(ino).or_default() += 1;
    }

    pub(super) fn closed(&mut self, ino: u64) {
        match self.open.get_mut(&ino) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.open.remove(&ino),
        }
        if self.orphans.contains(&ino) {
            self.free_orphans();
        }
    }

    /// Changes entries as one record of the journal, which is about `ino`.
    fn edit(&mut self, ino: u64, changes: &[(Name<'_>, Option<u64>)]) -> Result<(), Errno> {
        let (stamp, mut edits) = (self.journal.next_stamp(), Vec::new());
        for &((dir, name), new) in changes {
            let old = self.lookup((dir, name)).ok();
            let count = |ino: Option<u64>| u32::from(ino.is_some_and(|ino| self.entries(ino).is_ok()));
            let (removed, added) = (count(old), count(new));
            self.modify(dir, stamp)?;
            if let Body::Directory { entries, subdirectories, .. } = &mut self.inode_mut(dir)?.body {
                *subdirectories = *subdirectories + added - removed;
                match new {
                    Some(new) => entries.insert(name.to_owned(), new),
                    None => entries.remove(name),
                };
            }
            if let Some(new) = new {
                let inode = self.touch(new, stamp)?;
                inode.links += 1;
                if let Body::Directory { parent, .. } = &mut inode.body {
                    *parent = dir;
                }
                self.orphans.remove(&new);
            }
            if let Some(old) = old {
                let inode = self.touch(old, stamp)?;
                inode.links -= 1;
                if inode.links == 0 {
                    self.orphans.insert(old);
                }
            }
            edits.push(Edit { dir, name: name.to_owned(), old, new });
        }
        self.record(ino, RecordKind::Names(edits));
        Ok(())
    }

    /// Sets the times of an inode whose contents change.
    fn modify(&mut self, ino: u64, stamp: u64) -> Result<(), Errno> {
        let attributes = &mut self.touch(ino, stamp)?.attributes;
        (attributes.modified, attributes.has_chosen_time) = (attributes.changed, false);
        Ok(())
    }

    /// Saves the attributes of an inode that is about to change, and sets its change time.
    fn touch(&mut self, ino: u64, stamp: u64) -> Result<&mut Inode, Errno> {
        let (now, committed, is_ordered) = (self.now, self.journal.committed, self.model == DiskModel::Ext4);
        let inode = self.inode_mut(ino)?;
        inode.history.drain(..inode.history.partition_point(|(at, _)| *at <= committed));
        if inode.history.last().is_none_or(|(at, _)| is_ordered && *at != stamp) {
            inode.history.push((stamp, inode.attributes.clone()));
        }
        (inode.attributes.changed, inode.sync_stamp) = (now, stamp);
        Ok(inode)
    }

    /// Keeps the version of a file that a commit has written. `zeroes` says whether the next commit will do so too.
    fn before_change(&mut self, ino: u64, zeroes: bool) -> Result<(), Errno> {
        let reached = self.journal.reached;
        if self.file_mut(ino)?.zeroed_at.take_if(|stamp| *stamp <= reached).is_some() {
            let data_stamp = self.inode(ino)?.data_stamp;
            self.add_step(ino, self.journal.stamp(), StepKind::WriteBack)?;
            self.inode_mut(ino)?.data_stamp = data_stamp;
        }
        if zeroes {
            self.file_mut(ino)?.zeroed_at = Some(self.journal.stamp());
        }
        Ok(())
    }

    /// Orders the data of a file with a change of metadata.
    fn add_step(&mut self, ino: u64, stamp: u64, kind: StepKind) -> Result<(), Errno> {
        if self.model == DiskModel::Ext4 {
            let expired = self.file_mut(ino)?.add_step(stamp, kind);
            self.inode_mut(ino)?.data_stamp = stamp;
            expired.into_iter().for_each(|stamp| self.commit(stamp));
        }
        Ok(())
    }

    fn check_vacant(&self, name: Name<'_>) -> Result<(), Errno> {
        match self.lookup(name) {
            Ok(_) => Err(Errno::EEXIST),
            Err(Errno::ENOENT) if self.inode(name.0)?.links > 0 => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn check_empty(&self, ino: u64) -> Result<(), Errno> {
        if self.entries(ino).is_ok_and(|entries| !entries.is_empty()) {
            Err(Errno::ENOTEMPTY)
        } else {
            Ok(())
        }
    }
}
