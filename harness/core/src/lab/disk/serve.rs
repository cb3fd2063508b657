//! The FUSE request handlers. All changes go through the mount, so the kernel may cache replies indefinitely.

use std::ffi::OsStr;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use fuser::{
    BsdFileFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, KernelConfig,
    LockOwner, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty,
    ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, TimeOrNow, WriteFlags,
};
use nix::errno::Errno;
use nix::libc;
use nix::sys::signal::Signal;

use super::call::{Change, Side};
use super::content::BLOCK;
use super::state::{BYTES, State};
use super::tree::Node;
use crate::threads::Lock;

/// The file that a probe writes.
pub(super) const PROBE_FILE: &str = "ordeal-probe";

/// The polling interval of a held or slow sync.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The cache lifetime of names and attributes.
const CACHE_TTL: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The limit on concurrent write-back requests. The default is 16.
const BACKGROUND_MAX: u16 = 64;
const NAME_BYTES_MAX: u32 = 255;

/// A mounted disk.
pub(super) struct FuseDisk {
    pub(super) state: Arc<Mutex<State>>,
    /// Stands for every time but the last modification of a file.
    pub(super) since: SystemTime,
}

impl FuseDisk {
    fn attributes(&self, ino: u64, node: &Node) -> FileAttr {
        let (size, mode, nlink, modified) = match node {
            Node::File { content, mode, links, .. } => {
                (content.size() as u64, *mode, *links, content.modified)
            }
            Node::Directory { mode, .. } => (0, *mode, 1, None),
        };
        FileAttr {
            ino: INodeNo(ino),
            size,
            blocks: size.div_ceil(512),
            atime: self.since,
            mtime: modified.unwrap_or(self.since),
            ctime: self.since,
            crtime: self.since,
            kind: file_type(node),
            perm: u16::try_from(mode & 0o7777).expect("twelve bits"),
            nlink,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        }
    }

    fn entry(&self, found: Result<(u64, &Node), Errno>, reply: ReplyEntry) {
        match found {
            Ok((ino, node)) => reply.entry(&CACHE_TTL, &self.attributes(ino, node), Generation(0)),
            Err(error) => reply.error(code(error)),
        }
    }

    /// Performs a change for the thread that asked for it.
    fn change(&self, request: &Request, change: &Change) -> Result<(), Errno> {
        let (watched, covered) = {
            let mut state = self.state.locked();
            (state.watcher.clone().map(|watcher| (watcher, state.describe(change))), state.begin(change))
        };
        let watch = |side| match &watched {
            Some((watcher, call)) if call.path.raw != PROBE_FILE => watcher(side, call, request.pid()),
            _ => Ok(()),
        };
        watch(Side::Before).inspect_err(|&error| self.state.locked().fail(change, error))?;
        if matches!(change, Change::Sync { .. } | Change::SyncDirectory { .. }) {
            self.wait(request.pid())?;
        }
        {
            let mut state = self.state.locked();
            state.finish(change, covered)?;
            state.unanswered += 1;
        }
        // The call has happened, whatever becomes of its caller.
        let _ = watch(Side::After);
        self.state.locked().unanswered -= 1;
        Ok(())
    }

    /// Performs a change that adds a name, and replies with its entry.
    fn add(&self, request: &Request, change: &Change, (parent, name): (INodeNo, &OsStr), reply: ReplyEntry) {
        let (added, state) = (self.change(request, change), self.state.locked());
        self.entry(added.and_then(|()| state.tree.lookup(parent.0, name)), reply);
    }

    /// Blocks while a sync is slow or held. If the caller is killed meanwhile, the sync does not happen.
    fn wait(&self, caller: u32) -> Result<(), Errno> {
        let delay = {
            let state = self.state.locked();
            state.delay + state.latency
        };
        let due = Instant::now() + delay;
        let must_wait = || {
            let mut state = self.state.locked();
            Instant::now() < due || state.is_held() || (!delay.is_zero() && state.unanswered > 0)
        };
        while must_wait() {
            std::thread::sleep(POLL_INTERVAL);
            if is_being_killed(caller) {
                return Err(Errno::EINTR);
            }
        }
        Ok(())
    }
}

/// Returns whether a thread has a pending SIGKILL. It cannot die until its request is answered.
pub(crate) fn is_being_killed(thread: u32) -> bool {
    let Ok(status) = std::fs::read_to_string(format!("/proc/{thread}/status")) else { return true };
    let pending = status.lines().filter_map(|line| line.split_once("Pnd:"));
    let mut signals = pending.filter_map(|(_, set)| u64::from_str_radix(set.trim(), 16).ok());
    signals.any(|set| set & 1 << (Signal::SIGKILL as i32 - 1) != 0)
}

fn file_type(node: &Node) -> FileType {
    let Node::File { mode, .. } = node else { return FileType::Directory };
    match mode & libc::S_IFMT {
        libc::S_IFLNK => FileType::Symlink,
        libc::S_IFSOCK => FileType::Socket,
        libc::S_IFIFO => FileType::NamedPipe,
        _ => FileType::RegularFile,
    }
}

/// Returns the position of a directory entry. It does not change when other entries are removed, and the hash
/// distinguishes hard links.
fn cookie(name: &OsStr, ino: u64) -> u64 {
    ino << 24 | BuildHasherDefault::<DefaultHasher>::new().hash_one(name) >> 40
}

fn code(error: Errno) -> fuser::Errno {
    fuser::Errno::from_i32(error as i32)
}

fn done(result: Result<(), Errno>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(code(error)),
    }
}

fn to_usize(offset: u64) -> usize {
    usize::try_from(offset).expect("file offsets fit in usize")
}

impl Filesystem for FuseDisk {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // This fails only for zero.
        let _ = config.set_max_background(BACKGROUND_MAX);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(self.state.locked().tree.lookup(parent.0, name), reply);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.state.locked().tree.node(ino.0) {
            Ok(node) => reply.attr(&CACHE_TTL, &self.attributes(ino.0, node)),
            Err(error) => reply.error(code(error)),
        }
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        mode: Option<u32>,
        _uid: Option<u32>,
        _gid: Option<u32>,
        size: Option<u64>,
        _atime: Option<TimeOrNow>,
        _mtime: Option<TimeOrNow>,
        _ctime: Option<SystemTime>,
        _fh: Option<FileHandle>,
        _crtime: Option<SystemTime>,
        _chgtime: Option<SystemTime>,
        _bkuptime: Option<SystemTime>,
        _flags: Option<BsdFileFlags>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let (resize, chmod) = (
            size.map(|size| Change::Resize { ino: ino.0, size: to_usize(size) }),
            mode.map(|mode| Change::Chmod { ino: ino.0, mode }),
        );
        let changed = resize.iter().chain(&chmod).try_for_each(|change| self.change(request, change));
        let state = self.state.locked();
        match changed.and_then(|()| state.tree.node(ino.0)) {
            Ok(node) => reply.attr(&CACHE_TTL, &self.attributes(ino.0, node)),
            Err(error) => reply.error(code(error)),
        }
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _umask: u32,
        _: Owner,
        reply: ReplyEntry,
    ) {
        let change = Change::MakeDirectory { parent: parent.0, name: name.to_owned(), mode };
        self.add(request, &change, (parent, name), reply);
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _umask: u32,
        _device: u32,
        _: Owner,
        reply: ReplyEntry,
    ) {
        if matches!(mode & libc::S_IFMT, libc::S_IFBLK | libc::S_IFCHR) {
            return reply.error(fuser::Errno::EPERM);
        }
        let change = Change::MakeNode { parent: parent.0, name: name.to_owned(), mode };
        self.add(request, &change, (parent, name), reply);
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        _: Owner,
        reply: ReplyEntry,
    ) {
        let change = Change::Symlink { parent: parent.0, name: name.to_owned(), target: target.into() };
        self.add(request, &change, (parent, name), reply);
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        match self.state.locked().tree.file(ino.0) {
            Ok(target) => reply.data(&target.read(0, usize::MAX)),
            Err(error) => reply.error(code(error)),
        }
    }

    fn link(&self, request: &Request, ino: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let change = Change::Link { ino: ino.0, parent: parent.0, name: name.to_owned() };
        self.add(request, &change, (parent, name), reply);
    }

    fn fallocate(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        let change =
            Change::Allocate { ino: ino.0, offset: to_usize(offset), length: to_usize(length), mode };
        done(self.change(request, &change), reply);
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        done(self.change(request, &Change::Remove { parent: parent.0, name: name.to_owned() }), reply);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        done(self.change(request, &Change::Remove { parent: parent.0, name: name.to_owned() }), reply);
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        to: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        // The kernel has already checked RENAME_NOREPLACE.
        if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
            return reply.error(fuser::Errno::EINVAL);
        }
        let (name, new_name) = (name.to_owned(), new_name.to_owned());
        done(self.change(request, &Change::Rename { parent: parent.0, name, to: to.0, new_name }), reply);
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _umask: u32,
        _flags: i32,
        _kill_suid_gid: bool,
        _: Owner,
        reply: ReplyCreate,
    ) {
        let created = self.change(request, &Change::Create { parent: parent.0, name: name.to_owned(), mode });
        let state = self.state.locked();
        match created.and_then(|()| state.tree.lookup(parent.0, name)) {
            Ok((ino, node)) => {
                let attributes = self.attributes(ino, node);
                reply.created(&CACHE_TTL, &attributes, Generation(0), FileHandle(0), OPEN_FLAGS);
            }
            Err(error) => reply.error(code(error)),
        }
    }

    fn open(&self, _: &Request, ino: INodeNo, _: OpenFlags, _kill_suid_gid: bool, reply: ReplyOpen) {
        match self.state.locked().tree.opened(ino.0) {
            Ok(()) => reply.opened(FileHandle(0), OPEN_FLAGS),
            Err(error) => reply.error(code(error)),
        }
    }

    fn release(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        self.state.locked().tree.closed(ino.0);
        reply.ok();
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let read =
            self.state.locked().tree.file(ino.0).map(|file| file.read(to_usize(offset), size as usize));
        match read {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(code(error)),
        }
    }

    fn write(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let change = Change::Write { ino: ino.0, offset: to_usize(offset), bytes: bytes.to_vec() };
        match self.change(request, &change) {
            Ok(()) => reply.written(u32::try_from(bytes.len()).expect("a request is short")),
            Err(error) => reply.error(code(error)),
        }
    }

    fn fsync(&self, request: &Request, ino: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        done(self.change(request, &Change::Sync { ino: ino.0 }), reply);
    }

    fn fsyncdir(&self, request: &Request, ino: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        done(self.change(request, &Change::SyncDirectory { ino: ino.0 }), reply);
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let state = self.state.locked();
        let names = match state.tree.names(ino.0) {
            Ok(names) => names,
            Err(error) => return reply.error(code(error)),
        };
        let mut entries: Vec<_> =
            names.iter().map(|(name, &child)| (cookie(name, child), name, child)).collect();
        entries.sort_unstable();
        for (cookie, name, child) in entries.into_iter().filter(|(cookie, ..)| *cookie > offset) {
            let kind = state.tree.node(child).map_or(FileType::RegularFile, file_type);
            if reply.add(INodeNo(child), cookie, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let state = self.state.locked();
        let used = state.tree.bytes().div_ceil(BLOCK);
        let all = if state.full { used } else { BYTES / BLOCK };
        let (all, free) = (all as u64, all.saturating_sub(used) as u64);
        reply.statfs(all, free, free, all, free, 4096, NAME_BYTES_MAX, 4096);
    }
}

/// Keeps the page cache across opens, and sends no flush request on close.
const OPEN_FLAGS: FopenFlags = FopenFlags::FOPEN_KEEP_CACHE.union(FopenFlags::FOPEN_NOFLUSH);
