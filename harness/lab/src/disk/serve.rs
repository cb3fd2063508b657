//! The FUSE request handlers. All changes go through the mount, so the kernel may cache replies indefinitely.

use std::ffi::OsStr;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use fuser::{
    FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    IoctlFlags, KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate,
    ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyLseek, ReplyOpen, ReplyStatfs,
    ReplyWrite, ReplyXattr, Request, SecurityContext, SetAttr, TimeOrNow, Whence, WriteFlags, XattrFlags,
};
use nix::errno::Errno;
use nix::libc;
use ordeal_base::threads::Lock;

use super::blocks::BLOCK;
use super::call::{Change, NewAttributes};
use super::device::Device;
use super::inode::{Body, Inode, Time};
use super::state::{BYTES, State};
use super::tree::{NAME_BYTES_MAX, Tree};

/// The cache lifetime of names and attributes.
const CACHE_TTL: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The limit on concurrent write-back requests. The default is 16.
const BACKGROUND_MAX: u16 = 64;
/// The handle of a file that is open for reading and writing.
const MAPPABLE: FileHandle = FileHandle(1);
/// The namespaces of extended attributes, without that of ACLs.
const XATTR_PREFIXES: [&str; 3] = ["user.", "trusted.", "security."];

/// A mounted disk.
pub(super) struct FuseDisk(pub(super) Arc<Device>);

impl FuseDisk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.locked()
    }

    fn change(&self, request: &Request, change: &Change) -> Result<(), Errno> {
        self.0.change(request.pid(), change).map(drop)
    }

    /// Performs a change that adds a name, and replies with its entry.
    fn add(&self, request: &Request, change: &Change, (parent, name): (INodeNo, &OsStr), reply: ReplyEntry) {
        match self.change(request, change) {
            Ok(()) => self.lookup(request, parent, name, reply),
            Err(error) => reply.error(code(error)),
        }
    }

    fn create_and_open(&self, request: &Request, change: &Change, flags: OpenFlags, reply: ReplyCreate) {
        let (created, mut state) = (self.0.change(request.pid(), change), self.state());
        match created.and_then(|applied| attributes(&state.tree, applied.newest)) {
            Ok(attributes) => {
                let handle = handle(&mut state, attributes.ino, flags);
                reply.created(&CACHE_TTL, &attributes, Generation(0), handle, OPEN_FLAGS);
            }
            Err(error) => reply.error(code(error)),
        }
    }

    /// Refuses a call that ext4 supports.
    fn refuse(&self, call: &'static str, error: Errno) -> fuser::Errno {
        self.state().unsupported.insert(call);
        code(error)
    }
}

fn attributes(tree: &Tree, ino: u64) -> Result<FileAttr, Errno> {
    let inode = tree.inode(ino)?;
    let (size, allocated, nlink) = match &inode.body {
        Body::File(content) => (content.size(), content.allocated(), inode.links),
        Body::Directory { subdirectories, .. } => (BLOCK, BLOCK, inode.links * (2 + subdirectories)),
    };
    let it = &inode.attributes;
    Ok(FileAttr {
        ino: INodeNo(ino),
        size: size as u64,
        blocks: allocated as u64 / 512,
        atime: it.accessed.into(),
        mtime: it.modified.into(),
        ctime: it.changed.into(),
        crtime: it.changed.into(),
        kind: file_type(inode),
        perm: u16::try_from(it.mode & 0o7777).expect("twelve bits"),
        nlink,
        uid: it.uid,
        gid: it.gid,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    })
}

fn handle(state: &mut State, ino: INodeNo, flags: OpenFlags) -> FileHandle {
    if flags.0 & libc::O_ACCMODE != libc::O_RDWR {
        return FileHandle(0);
    }
    *state.mappable.entry(ino.0).or_default() += 1;
    MAPPABLE
}

/// Returns `st_mode` for a file type, such as `S_IFDIR`, and its permissions.
fn mode_of(kind: u32, permissions: Mode) -> u32 {
    kind | u32::from(permissions.bits())
}

fn file_type(inode: &Inode) -> FileType {
    match inode.kind() {
        libc::S_IFDIR => FileType::Directory,
        libc::S_IFLNK => FileType::Symlink,
        libc::S_IFSOCK => FileType::Socket,
        libc::S_IFIFO => FileType::NamedPipe,
        _ => FileType::RegularFile,
    }
}

/// Replies with a value or a list of extended attributes, or with its size if the caller has no buffer.
fn reply_xattr(bytes: Result<Vec<u8>, Errno>, room: u32, reply: ReplyXattr) {
    match bytes.map(|bytes| (u32::try_from(bytes.len()).unwrap_or(u32::MAX), bytes)) {
        Ok((size, _)) if room == 0 => reply.size(size),
        Ok((size, bytes)) if size <= room => reply.data(&bytes),
        Ok(_) => reply.error(fuser::Errno::ERANGE),
        Err(error) => reply.error(code(error)),
    }
}

fn check_namespace(name: &OsStr) -> Result<(), Errno> {
    let is_known = XATTR_PREFIXES.iter().any(|prefix| name.as_bytes().starts_with(prefix.as_bytes()));
    is_known.ok_or(Errno::EOPNOTSUPP)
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

impl Drop for FuseDisk {
    fn drop(&mut self) {
        self.0.page_cache.set_notifier(None);
        self.0.is_served.store(false, Ordering::Relaxed);
    }
}

impl Filesystem for FuseDisk {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // This fails only for zero.
        let _ = config.set_max_background(BACKGROUND_MAX);
        // Otherwise the kernel asks for the attribute `security.capability` before every write.
        let _ = config.add_capabilities(InitFlags::FUSE_HANDLE_KILLPRIV_V2);
        // Otherwise a direct write that fills the disk fails with `EIO`, instead of being short.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let tree = &self.state().tree;
        match tree.lookup((parent.0, name)).and_then(|ino| attributes(tree, ino)) {
            Ok(attributes) => reply.entry(&CACHE_TTL, &attributes, Generation(0)),
            Err(error) => reply.error(code(error)),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match attributes(&self.state().tree, ino.0) {
            Ok(attributes) => reply.attr(&CACHE_TTL, &attributes),
            Err(error) => reply.error(code(error)),
        }
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let SetAttr { mode, uid, gid, size, atime, mtime, .. } = changes;
        let mode = mode.map(|mode| mode.bits().into());
        // A truncation sets the times by itself.
        let time = |time: Option<TimeOrNow>| match time.filter(|_| size.is_none())? {
            TimeOrNow::SpecificTime(time) => Some(time.into()),
            TimeOrNow::Now => Some(Time::now()),
        };
        let set = NewAttributes { mode, uid, gid, accessed: time(atime), modified: time(mtime) };
        let resize = size.map(|size| Change::Resize { ino: ino.0, size: to_usize(size) });
        let rest = (set != NewAttributes::default()).then_some(Change::SetAttributes { ino: ino.0, set });
        match resize.iter().chain(&rest).try_for_each(|change| self.change(request, change)) {
            Ok(()) => self.getattr(request, ino, None, reply),
            Err(error) => reply.error(code(error)),
        }
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let change =
            Change::MakeNode { parent: parent.0, name: name.to_owned(), mode: mode_of(libc::S_IFDIR, mode) };
        self.add(request, &change, (parent, name), reply);
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _umask: Mode,
        _device: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let kind = match kind {
            FileType::RegularFile => libc::S_IFREG,
            FileType::NamedPipe => libc::S_IFIFO,
            FileType::Socket => libc::S_IFSOCK,
            _ => return reply.error(self.refuse("mknod of a device", Errno::EPERM)),
        };
        let change = Change::MakeNode { parent: parent.0, name: name.to_owned(), mode: mode_of(kind, mode) };
        self.add(request, &change, (parent, name), reply);
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let change = Change::Symlink { parent: parent.0, name: name.to_owned(), target: target.into() };
        self.add(request, &change, (parent, name), reply);
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        match self.state().tree.file(ino.0) {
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
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let change = Change::Allocate {
            ino: ino.0,
            offset: to_usize(offset),
            length: to_usize(length),
            mode: mode.bits(),
        };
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
        if flags.contains(RenameFlags::RENAME_WHITEOUT) {
            return reply.error(self.refuse("rename with RENAME_WHITEOUT", Errno::EINVAL));
        }
        let (name, new_name, exchanges) =
            (name.to_owned(), new_name.to_owned(), flags.contains(RenameFlags::RENAME_EXCHANGE));
        done(
            self.change(request, &Change::Rename { parent: parent.0, name, to: to.0, new_name, exchanges }),
            reply,
        );
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _umask: Mode,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let change = Change::Create {
            parent: parent.0,
            name: Some(name.to_owned()),
            mode: mode_of(libc::S_IFREG, mode),
        };
        self.create_and_open(request, &change, flags, reply);
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: Mode,
        _umask: Mode,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let change = Change::Create { parent: parent.0, name: None, mode: mode_of(libc::S_IFREG, mode) };
        self.create_and_open(request, &change, flags, reply);
    }

    fn open(&self, _: &Request, ino: INodeNo, flags: OpenFlags, _kill_suid_gid: bool, reply: ReplyOpen) {
        let mut state = self.state();
        if let Err(error) = state.tree.inode(ino.0) {
            return reply.error(code(error));
        }
        state.tree.opened(ino.0);
        reply.opened(handle(&mut state, ino, flags), OPEN_FLAGS);
    }

    fn release(
        &self,
        _: &Request,
        ino: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        let mut state = self.state();
        if state.tree.file(ino.0).is_ok_and(|file| file.is_replaced) {
            let _ = state.apply(&Change::Close { ino: ino.0 });
        }
        state.tree.closed(ino.0);
        match state.mappable.get_mut(&ino.0).filter(|_| handle == MAPPABLE) {
            Some(1) => _ = state.mappable.remove(&ino.0),
            Some(count) => *count -= 1,
            None => {}
        }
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
        let read = self.state().tree.file(ino.0).map(|file| file.read(to_usize(offset), size as usize));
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
        flags: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let is_mapped = flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        let change = Change::Write { ino: ino.0, offset: to_usize(offset), bytes: bytes.to_vec(), is_mapped };
        // Newer kernels name the thread that has started a write-back.
        let result = self.0.change(if is_mapped { 0 } else { request.pid() }, &change);
        let written = result.as_ref().map_or(0, |applied| applied.written_bytes);
        // After a failed write-back of a mapping, a real file system keeps the page too.
        if written < bytes.len() && !is_mapped {
            let start = to_usize(offset);
            let file_size = self.state().tree.file(ino.0).map_or(0, |file| file.size());
            self.0.page_cache.evict(ino, start + written..start + bytes.len(), file_size);
        }
        match result {
            Ok(_) => reply.written(u32::try_from(written).expect("a request is short")),
            Err(error) => reply.error(code(error)),
        }
    }

    fn fsync(&self, request: &Request, ino: INodeNo, _: FileHandle, data_only: bool, reply: ReplyEmpty) {
        done(self.change(request, &Change::Sync { ino: ino.0, data_only }), reply);
    }

    fn fsyncdir(&self, request: &Request, ino: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        done(self.change(request, &Change::SyncDirectory { ino: ino.0 }), reply);
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let tree = &self.state().tree;
        let Ok(Body::Directory { entries, parent, .. }) = tree.inode(ino.0).map(|inode| &inode.body) else {
            return reply.error(fuser::Errno::ENOENT);
        };
        let named = entries.iter().map(|(name, &child)| (cookie(name, child), &**name, child));
        let mut entries =
            Vec::from_iter([(1, ".".as_ref(), ino.0), (2, "..".as_ref(), *parent)].into_iter().chain(named));
        entries.sort_unstable();
        for (cookie, name, child) in entries.into_iter().filter(|(cookie, ..)| *cookie > offset) {
            let kind = tree.inode(child).map_or(FileType::RegularFile, file_type);
            if reply.add(INodeNo(child), cookie, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn lseek(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        whence: Whence,
        reply: ReplyLseek,
    ) {
        let tree = &self.state().tree;
        match tree
            .file(ino.0)
            .ok()
            .and_then(|file| file.blocks().seek(to_usize(offset), whence == Whence::Data))
        {
            Some(offset) => reply.offset(offset as u64),
            None => reply.error(fuser::Errno::ENXIO),
        }
    }

    fn setxattr(
        &self,
        request: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _position: u32,
        _kill_sgid: bool,
        reply: ReplyEmpty,
    ) {
        if let Err(error) = check_namespace(name) {
            let is_acl = name.as_bytes().starts_with(b"system.posix_acl");
            return reply.error(if is_acl { self.refuse("setting an ACL", error) } else { code(error) });
        }
        let (name, value) = (name.to_owned(), Some(value.to_vec()));
        done(
            self.change(request, &Change::SetExtended { ino: ino.0, name, value, flags: flags.bits() }),
            reply,
        );
    }

    fn removexattr(&self, request: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let change = Change::SetExtended { ino: ino.0, name: name.to_owned(), value: None, flags: 0 };
        done(check_namespace(name).and_then(|()| self.change(request, &change)), reply);
    }

    fn getxattr(&self, _: &Request, ino: INodeNo, name: &OsStr, room: u32, reply: ReplyXattr) {
        let value = |inode: &Inode| inode.attributes.extended.get(name).cloned().ok_or(Errno::ENODATA);
        reply_xattr(self.state().tree.inode(ino.0).and_then(value), room, reply);
    }

    fn listxattr(&self, _: &Request, ino: INodeNo, room: u32, reply: ReplyXattr) {
        let names = |inode: &Inode| {
            let names = inode.attributes.extended.keys();
            names.flat_map(|name| name.as_bytes().iter().copied().chain([0])).collect()
        };
        reply_xattr(self.state().tree.inode(ino.0).map(names), room, reply);
    }

    fn ioctl(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: IoctlFlags,
        command: u32,
        _input: &[u8],
        _room: u32,
        reply: ReplyIoctl,
    ) {
        // The second byte names the driver, and any file refuses those of terminals.
        match command.to_le_bytes()[1] {
            b'f' | b'X' => {
                reply.error(self.refuse("an ioctl of ext4, such as FS_IOC_SETFLAGS", Errno::ENOTTY));
            }
            _ => reply.error(fuser::Errno::ENOTTY),
        }
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let state = self.state();
        let used = state.tree.allocated() / BLOCK;
        let all = state.free_blocks.map_or(BYTES / BLOCK, |free| used + free);
        let (all, free) = (all as u64, all.saturating_sub(used) as u64);
        reply.statfs(all, free, free, all, free, 4096, NAME_BYTES_MAX.into(), 4096);
    }
}

/// Keeps the page cache across opens, and sends no flush request on close.
const OPEN_FLAGS: FopenFlags = FopenFlags::FOPEN_KEEP_CACHE.union(FopenFlags::FOPEN_NOFLUSH);
