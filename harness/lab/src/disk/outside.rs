//! Notes what a program tries to change outside its disk, so that a [confinement](crate::machine::Confinement) can name
//! the calls that it has refused, and a run the files that its power losses do not reach.
//!
//! [Seccomp](crate::seccomp) reports each call that changes a path or connects to one. Those that would have no effect
//! anywhere, such as the removal of a missing file, are left out.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, FileType};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex};

use nix::errno::Errno;
use nix::libc::{self, c_long};
use nix::sys::statvfs::{FsFlags, statvfs};
use ordeal_base::threads::Lock;

use super::device::Device;
use super::tree::ROOT;
use crate::seccomp::{Answer, Condition, Notification, Rule};

const WRITE_MODES: u32 = (libc::O_WRONLY | libc::O_RDWR).cast_unsigned();
const CREATE: u32 = libc::O_CREAT.cast_unsigned();
const EXCLUSIVE: u32 = libc::O_EXCL.cast_unsigned();
const PATH_BYTES_MAX: usize = 4096;
const LINKS_MAX: usize = 40;
/// Later paths are not noted.
const PATHS_MAX: usize = 100_000;

/// The calls that a program reports to its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reported {
    /// Those with which it can store data in a file.
    Files,
    /// All that change a path or connect to one.
    Changes,
}

/// The paths outside a disk, each with what the first call meant to do.
#[derive(Debug, Default)]
pub(crate) struct Attempts(Mutex<BTreeMap<PathBuf, Intent>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intent {
    Create,
    /// To write, remove, rename or otherwise change something that exists.
    Change,
    Connect,
}

/// Where a disk notes the attempts.
#[derive(Debug)]
pub(super) struct Notes {
    /// The disk's mount point, without links.
    dir: PathBuf,
    /// A directory in which nothing is noted or looked at, because the harness has other mounts there.
    spared: Option<PathBuf>,
    attempts: Arc<Attempts>,
}

/// The effect of a system call on one of its arguments.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// The next argument has the flags.
    Open,
    Create,
    /// It changes the target of a link.
    Change,
    /// It removes a link itself.
    Remove,
    Replace,
    /// The argument is the address of a socket, and the next one its length.
    Bind,
    Connect,
}

/// An argument of a system call that names a path.
#[derive(Clone, Copy)]
struct PathArgument {
    effect: Effect,
    position: u8,
    /// Whether a directory's descriptor precedes it.
    has_dir: bool,
}

const fn at(effect: Effect, position: u8) -> PathArgument {
    PathArgument { effect, position, has_dir: true }
}

const fn plain(effect: Effect, position: u8) -> PathArgument {
    PathArgument { effect, position, has_dir: false }
}

const RENAME_AT: &[PathArgument] = &[at(Effect::Remove, 1), at(Effect::Replace, 3)];

const CALLS: &[(c_long, &[PathArgument])] = &[
    (libc::SYS_openat, &[at(Effect::Open, 1)]),
    (libc::SYS_truncate, &[plain(Effect::Change, 0)]),
    (libc::SYS_mkdirat, &[at(Effect::Create, 1)]),
    (libc::SYS_mknodat, &[at(Effect::Create, 1)]),
    (libc::SYS_linkat, &[at(Effect::Create, 3)]),
    (libc::SYS_symlinkat, &[at(Effect::Create, 2)]),
    (libc::SYS_unlinkat, &[at(Effect::Remove, 1)]),
    (libc::SYS_fchmodat, &[at(Effect::Change, 1)]),
    (libc::SYS_fchownat, &[at(Effect::Change, 1)]),
    (libc::SYS_utimensat, &[at(Effect::Change, 1)]),
    (libc::SYS_setxattr, &[plain(Effect::Change, 0)]),
    (libc::SYS_bind, &[plain(Effect::Bind, 1)]),
    (libc::SYS_connect, &[plain(Effect::Connect, 1)]),
    (libc::SYS_renameat2, RENAME_AT),
    // The libc crate has no name for `renameat` on aarch64.
    (if cfg!(target_arch = "aarch64") { 38 } else { 264 }, RENAME_AT),
];

/// The calls without a directory's descriptor, which newer architectures lack.
#[cfg(target_arch = "x86_64")]
const OLD_CALLS: &[(c_long, &[PathArgument])] = &[
    (libc::SYS_open, &[plain(Effect::Open, 0)]),
    (libc::SYS_creat, &[plain(Effect::Replace, 0)]),
    (libc::SYS_mkdir, &[plain(Effect::Create, 0)]),
    (libc::SYS_link, &[plain(Effect::Create, 1)]),
    (libc::SYS_symlink, &[plain(Effect::Create, 1)]),
    (libc::SYS_unlink, &[plain(Effect::Remove, 0)]),
    (libc::SYS_rmdir, &[plain(Effect::Remove, 0)]),
    (libc::SYS_chmod, &[plain(Effect::Change, 0)]),
    (libc::SYS_chown, &[plain(Effect::Change, 0)]),
    (libc::SYS_rename, &[plain(Effect::Remove, 0), plain(Effect::Replace, 1)]),
];
#[cfg(not(target_arch = "x86_64"))]
const OLD_CALLS: &[(c_long, &[PathArgument])] = &[];

pub(super) fn rules(reported: Reported) -> impl Iterator<Item = Rule> {
    let stores_data = |argument: &PathArgument| matches!(argument.effect, Effect::Open | Effect::Replace);
    let calls = CALLS
        .iter()
        .chain(OLD_CALLS)
        .filter(move |(_, arguments)| reported == Reported::Changes || arguments.iter().any(stores_data));
    calls.map(|&(number, arguments)| {
        let condition = match arguments[0] {
            PathArgument { effect: Effect::Open, position, .. } => {
                Condition::AnyBit(position + 1, WRITE_MODES | CREATE)
            }
            PathArgument { position, .. } => Condition::NotNull(position),
        };
        Rule { number, conditions: vec![condition] }
    })
}

impl Attempts {
    pub(crate) fn take(&self) -> BTreeMap<PathBuf, Intent> {
        std::mem::take(&mut self.0.locked())
    }
}

impl Notes {
    pub(super) fn new(dir: &Path, spared: Option<&Path>, attempts: Arc<Attempts>) -> io::Result<Notes> {
        // The harness must not access the mount itself.
        let dir = std::path::absolute(dir)?;
        let parent = dir.parent().unwrap_or(&dir).canonicalize()?;
        let spared = spared.map(Path::canonicalize).transpose()?;
        Ok(Notes { dir: parent.join(dir.file_name().unwrap_or_default()), spared, attempts })
    }

    pub(super) fn paths(&self) -> Vec<PathBuf> {
        self.attempts.0.locked().keys().cloned().collect()
    }

    fn spares(&self, path: &Path) -> bool {
        self.spared.as_ref().is_some_and(|spared| path.starts_with(spared))
    }
}

impl Device {
    /// Notes the paths of a call, and returns the answer if the call is one of this module's.
    pub(super) fn note_attempt(&self, call: &Notification) -> Option<Answer> {
        let (_, arguments) = CALLS.iter().chain(OLD_CALLS).find(|(number, _)| *number == call.number)?;
        let Some(notes @ Notes { dir, attempts, .. }) = self.outside.get() else {
            return Some(Answer::Continue);
        };
        for argument in *arguments {
            let follows = matches!(argument.effect, Effect::Open | Effect::Change | Effect::Connect);
            let path = argument.read(call).and_then(|path| self.resolve(notes, path, follows));
            let Some(path) = path.filter(|path| !path.starts_with(dir) && !notes.spares(path)) else {
                continue;
            };
            let kind = path.symlink_metadata().ok().map(|metadata| metadata.file_type());
            let Some(intent) = argument.intent(call, kind) else { continue };
            if intent == Intent::Create && !path.parent().is_some_and(Path::is_dir) {
                continue;
            }
            // Unlike an overlay, a read-only mount would pass these on to a real server.
            let reaches_server = intent == Intent::Connect || kind.is_some_and(|kind| kind.is_fifo());
            let is_refused =
                reaches_server && statvfs(&path).is_ok_and(|it| it.flags().contains(FsFlags::ST_RDONLY));
            let mut paths = attempts.0.locked();
            if paths.len() < PATHS_MAX {
                paths.entry(path).or_insert(intent);
            }
            if is_refused {
                return Some(Answer::Return(Err(Errno::EACCES)));
            }
        }
        Some(Answer::Continue)
    }

    /// Follows the links in an absolute path, the last one only if asked to. The harness must not access the disk's
    /// mount, so it asks the tree there.
    fn resolve(&self, notes: &Notes, mut rest: PathBuf, follows_last: bool) -> Option<PathBuf> {
        let mut done = PathBuf::new();
        let mut links = 0;
        loop {
            let mut parts = rest.components();
            let Some(part) = parts.next() else { return Some(done) };
            let mut after = parts.as_path().to_owned();
            match part {
                Component::ParentDir => _ = done.pop(),
                Component::CurDir => {}
                _ => done.push(part),
            }
            // The links there mean something else to the harness.
            if links > LINKS_MAX || done.starts_with("/proc") {
                return None;
            }
            if (follows_last || parts.next().is_some())
                && let Some(target) = self.link_target(notes, &done)
            {
                done.pop();
                after = target.join(after);
                links += 1;
            }
            rest = after;
        }
    }

    fn link_target(&self, notes: &Notes, path: &Path) -> Option<PathBuf> {
        let within = match path.strip_prefix(&notes.dir) {
            Ok(within) => within,
            Err(_) if notes.spares(path) => return None,
            Err(_) => return fs::read_link(path).ok(),
        };
        let tree = &self.state.locked().tree;
        let ino = within.iter().try_fold(ROOT, |dir, name| tree.lookup((dir, name))).ok()?;
        let link = tree.inode(ino).ok().filter(|inode| inode.kind() == libc::S_IFLNK)?;
        Some(OsString::from_vec(link.content()?.read(0, PATH_BYTES_MAX)).into())
    }
}

impl PathArgument {
    /// Reads the path from a waiting call, and makes it absolute.
    fn read(self, call: &Notification) -> Option<PathBuf> {
        let thread = call.thread;
        let position = usize::from(self.position);
        let mut bytes = vec![0; PATH_BYTES_MAX];
        let memory = File::open(format!("/proc/{thread}/mem")).ok()?;
        let length = memory.read_at(&mut bytes, call.arguments[position]).ok()?;
        bytes.truncate(length);
        if matches!(self.effect, Effect::Bind | Effect::Connect) {
            bytes.truncate(usize::try_from(self.next_integer(call)).ok()?);
            let family = libc::sa_family_t::try_from(libc::AF_UNIX).ok()?.to_ne_bytes();
            bytes = bytes.strip_prefix(&family)?.to_vec();
        }
        // An abstract socket has an empty path too.
        let text = bytes.split(|byte| *byte == 0).next().filter(|text| !text.is_empty())?;
        let path = PathBuf::from(OsString::from_vec(text.to_vec()));
        if path.is_absolute() {
            return Some(path);
        }
        let descriptor = self.has_dir.then(|| integer(call.arguments[position - 1]));
        let link = match descriptor.filter(|descriptor| *descriptor != libc::AT_FDCWD.cast_unsigned()) {
            Some(descriptor) => format!("/proc/{thread}/fd/{descriptor}"),
            None => format!("/proc/{thread}/cwd"),
        };
        Some(fs::read_link(link).ok()?.join(path))
    }

    /// Returns what a call would do, given the kind of file that is at its path.
    fn intent(self, call: &Notification, kind: Option<FileType>) -> Option<Intent> {
        let flags = self.next_integer(call);
        match (self.effect, kind) {
            (Effect::Open, None) if flags & CREATE != 0 => Some(Intent::Create),
            // `O_TMPFILE` names a directory, and `/dev/null` keeps nothing.
            (Effect::Open | Effect::Replace, Some(kind)) if kind.is_dir() || kind.is_char_device() => None,
            (Effect::Open, Some(_)) if flags & WRITE_MODES != 0 && flags & EXCLUSIVE == 0 => {
                Some(Intent::Change)
            }
            (Effect::Create | Effect::Replace | Effect::Bind, None) => Some(Intent::Create),
            (Effect::Change | Effect::Remove | Effect::Replace, Some(_)) => Some(Intent::Change),
            (Effect::Connect, Some(_)) => Some(Intent::Connect),
            _ => None,
        }
    }

    fn next_integer(self, call: &Notification) -> u32 {
        integer(call.arguments[usize::from(self.position) + 1])
    }
}

/// The upper half of an argument that is an `int` is undefined.
fn integer(argument: u64) -> u32 {
    u32::try_from(argument & u64::from(u32::MAX)).expect("masked to 32 bits")
}
