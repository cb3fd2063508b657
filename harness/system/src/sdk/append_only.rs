//! A FUSE file system whose files pass each line that is written to them on to the end of a real file.
//!
//! The SDKs expect to have their file to themselves. Most truncate it when they start and then write at their own
//! offset, so a second program erases the lines of the first. Here a truncation does nothing, and offsets are ignored.
//! The C++ SDK also never flushes its stream, so the files tell the C library not to hold lines back.
//!
//! The harness itself must never open these files: if it were killed meanwhile, it would wait for itself for ever.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::ensure;
use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, IoctlFlags,
    LockOwner, OpenAccMode, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyOpen,
    ReplyWrite, Request, Session, SessionACL, SetAttr, WriteFlags,
};
use nix::libc;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::{getegid, geteuid};
use ordeal_base::threads::Lock;
use ordeal_lab::is_inside;

use super::line;

const EXTENSION: &str = ".jsonl";
/// The inode of the file with the id 0. The root has the one before.
const FIRST_INODE: u64 = 2;
/// glibc gives a stream a buffer of the file's block size.
const BLOCK_BYTES: u32 = 1;

/// The mounted file system. Dropping it unmounts it.
#[derive(Debug)]
pub(super) struct AppendOnly {
    dir: PathBuf,
    files: Files,
}

#[derive(Debug, Clone, Default)]
struct Files(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The real files, by inode.
    targets: BTreeMap<u64, PathBuf>,
    writers: BTreeMap<u64, Writer>,
    /// The handle 0 is that of all readers.
    last_handle: u64,
}

/// One open file.
#[derive(Debug)]
struct Writer {
    inode: u64,
    target: File,
    /// Whether it was opened to append. It may then continue the line of an earlier writer, as `printf` does.
    appends: bool,
    /// The start of a line, which is held back so that no other writer's line cuts it in two.
    partial: Vec<u8>,
}

impl AppendOnly {
    /// Mounts it on `dir`. That fails on a machine without FUSE.
    pub(super) fn mount(dir: &Path) -> anyhow::Result<AppendOnly> {
        ensure!(is_inside(), "a mount outside the sandbox could outlive the harness");
        let device = File::options().read(true).write(true).open("/dev/fuse")?;
        let options =
            format!("fd={},rootmode=40000,user_id={},group_id={}", device.as_raw_fd(), geteuid(), getegid());
        fs::create_dir_all(dir)?;
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        mount(Some("ordeal-sdk"), dir, Some("fuse"), flags, Some(&*options))?;
        let mounted = AppendOnly { dir: dir.to_owned(), files: Files::default() };
        // Its thread ends with the last mount.
        Session::from_fd(mounted.files.clone(), device.into(), SessionACL::Owner, Config::default())?
            .spawn()?;
        Ok(mounted)
    }

    /// Adds a file whose lines go to `target`, and returns its path. Its first writer creates the target.
    pub(super) fn add(&self, id: u64, target: PathBuf) -> PathBuf {
        self.files.0.locked().targets.insert(FIRST_INODE + id, target);
        self.dir.join(format!("{id}{EXTENSION}"))
    }

    /// Removes a file. Its target then has everything that was written.
    pub(super) fn remove(&self, id: u64) {
        let mut state = self.files.0.locked();
        state.targets.remove(&(FIRST_INODE + id));
        state.writers.retain(|_, writer| writer.inode != FIRST_INODE + id);
    }
}

impl Drop for AppendOnly {
    fn drop(&mut self) {
        // Whatever is left goes with the sandbox.
        let _ = umount2(&self.dir, MntFlags::MNT_DETACH);
    }
}

impl Files {
    fn attributes(&self, ino: INodeNo) -> Option<FileAttr> {
        let (kind, perm, size) = if ino == INodeNo::ROOT {
            (FileType::Directory, 0o755, 0)
        } else {
            let target = self.0.locked().targets.get(&ino.0)?.symlink_metadata();
            (FileType::RegularFile, 0o666, target.map_or(0, |target| target.len()))
        };
        Some(FileAttr {
            ino,
            size,
            blocks: 0,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind,
            perm,
            nlink: 1,
            uid: geteuid().as_raw(),
            gid: getegid().as_raw(),
            rdev: 0,
            blksize: BLOCK_BYTES,
            flags: 0,
        })
    }
}

impl State {
    fn open_target(&self, ino: INodeNo, options: &mut fs::OpenOptions) -> io::Result<File> {
        // A container could point the file or its directory at files of the host.
        let path = self.targets.get(&ino.0).filter(|path| !path.parent().is_some_and(Path::is_symlink));
        let path = path.ok_or(nix::errno::Errno::ENOENT)?;
        options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)
    }

    fn add_writer(&mut self, ino: INodeNo, flags: OpenFlags) -> io::Result<u64> {
        let mut target = self.open_target(ino, File::options().create(true).append(true))?;
        // Only the Go SDK opens its file like this. It has no buffer, but may have nothing to report, so its file must
        // not look like that of a program which has lost its buffer.
        if flags.acc_mode() == OpenAccMode::O_RDWR && target.metadata()?.len() == 0 {
            target.write_all(b"\n")?;
        }
        self.last_handle += 1;
        let appends = flags.0 & libc::O_APPEND != 0;
        self.writers.insert(self.last_handle, Writer { inode: ino.0, target, appends, partial: Vec::new() });
        Ok(self.last_handle)
    }
}

impl Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.appends {
            return self.target.write_all(bytes);
        }
        let (ended, rest) = bytes.split_at(memchr::memrchr(b'\n', bytes).map_or(0, |at| at + 1));
        if !ended.is_empty() {
            self.partial.extend(ended);
            self.target.write_all(&std::mem::take(&mut self.partial))?;
        }
        self.partial.extend(rest);
        // Even a buffer of one byte holds the line's end back.
        if self.partial.len() > line::BYTES_MAX || line::is_complete(&self.partial) {
            self.end_line()?;
        }
        Ok(())
    }

    fn end_line(&mut self) -> io::Result<()> {
        self.partial.push(b'\n');
        self.target.write_all(&std::mem::take(&mut self.partial))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if !self.partial.is_empty() {
            // Nobody is left to hear of an error.
            let _ = self.end_line();
        }
    }
}

impl Filesystem for Files {
    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let id = name.to_str().and_then(|name| name.strip_suffix(EXTENSION)?.parse::<u64>().ok());
        match id.and_then(|id| self.attributes(INodeNo(id.checked_add(FIRST_INODE)?))) {
            Some(attributes) => reply.entry(&Duration::ZERO, &attributes, Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.attributes(ino) {
            Some(attributes) => reply.attr(&Duration::ZERO, &attributes),
            None => reply.error(Errno::ENOENT),
        }
    }

    /// Changes nothing. An SDK gives its file up if `ftruncate` or `fchmod` fails.
    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        _: SetAttr,
        _: Option<FileHandle>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        self.getattr(request, ino, None, reply);
    }

    /// Changes nothing, like a truncation.
    fn unlink(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEmpty) {
        reply.ok();
    }

    fn open(&self, _: &Request, ino: INodeNo, flags: OpenFlags, _kill_suid_gid: bool, reply: ReplyOpen) {
        let handle = match flags.acc_mode() {
            OpenAccMode::O_RDONLY => Ok(0),
            OpenAccMode::O_WRONLY | OpenAccMode::O_RDWR => self.0.locked().add_writer(ino, flags),
        };
        match handle {
            Ok(handle) => reply.opened(FileHandle(handle), FopenFlags::FOPEN_DIRECT_IO),
            Err(error) => reply.error(error.into()),
        }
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
        let mut bytes = vec![0; size as usize];
        let target = self.0.locked().open_target(ino, File::options().read(true));
        // A file without a target is empty.
        let count = target.and_then(|target| target.read_at(&mut bytes, offset)).unwrap_or(0);
        reply.data(&bytes[..count]);
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        // As with any file that was removed, a write succeeds and reaches nobody.
        let written = self.0.locked().writers.get_mut(&handle.0).map_or(Ok(()), |writer| writer.write(bytes));
        match written {
            Ok(()) => reply.written(u32::try_from(bytes.len()).expect("a request is short")),
            Err(error) => reply.error(error.into()),
        }
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        self.0.locked().writers.remove(&handle.0);
        reply.ok();
    }

    /// musl flushes each line of a stream that has a window size.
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
        if u32::try_from(libc::TIOCGWINSZ) == Ok(command) {
            reply.ioctl(0, &[]);
        } else {
            reply.error(Errno::ENOTTY);
        }
    }
}
