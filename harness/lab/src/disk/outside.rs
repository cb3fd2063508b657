//! Notices the regular files that a program writes outside its disk, which no crash state would include.
//!
//! [Seccomp](crate::seccomp) reports each call that opens a path for writing, truncates it or renames a file to it.
//! The path is noted with the state of its file. It counts if it later names a file in another state.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use nix::libc::{self, c_long};

use super::device::Device;
use super::tree::ROOT;
use crate::seccomp::{Condition, Notification, Rule};
use crate::threads::Lock;

const WRITE_MODES: u32 = (libc::O_WRONLY | libc::O_RDWR).cast_unsigned();
const PATH_BYTES_MAX: usize = 4096;
const LINKS_MAX: usize = 40;
/// Later paths are not noted.
const PATHS_MAX: usize = 100_000;
/// These hold no data, and their links mean something else to the harness.
const VIRTUAL_DIRS: [&str; 3] = ["/proc", "/sys", "/dev"];
/// Runtimes keep caches in directories whose names begin like this.
const CACHE_PREFIXES: [&str; 2] = ["__pycache__", "hsperfdata_"];

/// A system call, and the positions of its arguments.
struct PathCall {
    number: c_long,
    /// Whether a directory's descriptor precedes the path.
    has_dir: bool,
    path: usize,
    flags: Option<u8>,
}

const CALLS: &[PathCall] = &[
    PathCall { number: libc::SYS_openat, has_dir: true, path: 1, flags: Some(2) },
    PathCall { number: libc::SYS_openat2, has_dir: true, path: 1, flags: None },
    PathCall { number: libc::SYS_truncate, has_dir: false, path: 0, flags: None },
    PathCall { number: libc::SYS_linkat, has_dir: true, path: 3, flags: None },
    PathCall { number: libc::SYS_renameat2, has_dir: true, path: 3, flags: None },
    // The libc crate has no name for it on aarch64.
    PathCall {
        number: if cfg!(target_arch = "aarch64") { 38 } else { 264 },
        has_dir: true,
        path: 3,
        flags: None,
    },
    #[cfg(target_arch = "x86_64")]
    PathCall { number: libc::SYS_open, has_dir: false, path: 0, flags: Some(1) },
    #[cfg(target_arch = "x86_64")]
    PathCall { number: libc::SYS_creat, has_dir: false, path: 0, flags: None },
    #[cfg(target_arch = "x86_64")]
    PathCall { number: libc::SYS_link, has_dir: false, path: 1, flags: None },
    #[cfg(target_arch = "x86_64")]
    PathCall { number: libc::SYS_rename, has_dir: false, path: 1, flags: None },
];

/// The paths outside a disk that may have been written, with the state that each had before.
#[derive(Debug, Default)]
pub(super) struct Outside(BTreeMap<PathBuf, Option<FileState>>);

#[derive(Debug, PartialEq, Eq)]
struct FileState {
    ino: u64,
    size: u64,
    changed: (i64, i64),
}

pub(super) fn rules() -> impl Iterator<Item = Rule> {
    CALLS.iter().map(|call| Rule {
        number: call.number,
        conditions: call.flags.map(|argument| Condition::AnyBit(argument, WRITE_MODES)).into_iter().collect(),
    })
}

impl Outside {
    pub(super) fn written_files(&self) -> Vec<PathBuf> {
        let has_changed = |path: &Path, before: Option<&FileState>| {
            FileState::of(path).is_some_and(|now| before != Some(&now))
        };
        self.0
            .iter()
            .filter(|(path, before)| has_changed(path, before.as_ref()))
            .map(|(path, _)| path.clone())
            .collect()
    }
}

impl FileState {
    fn of(path: &Path) -> Option<FileState> {
        let metadata = fs::symlink_metadata(path).ok().filter(fs::Metadata::is_file)?;
        Some(FileState {
            ino: metadata.ino(),
            size: metadata.len(),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        })
    }
}

impl Device {
    /// Notes the path of a call. Returns whether the call is one of this module's.
    pub(super) fn note_path(&self, call: &Notification) -> bool {
        let Some(known) = CALLS.iter().find(|known| known.number == call.number) else { return false };
        if let Some(path) = path_of(call, known).and_then(|path| self.resolve(path))
            && !path.starts_with(&self.dir)
            && !path
                .iter()
                .any(|name| CACHE_PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)))
        {
            let paths = &mut self.outside.locked().0;
            if paths.len() < PATHS_MAX {
                paths.entry(path).or_insert_with_key(|path| FileState::of(path));
            }
        }
        true
    }

    /// Follows the links in an absolute path. The harness must not access the mount, so it asks the tree there.
    fn resolve(&self, mut rest: PathBuf) -> Option<PathBuf> {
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
            if links > LINKS_MAX || VIRTUAL_DIRS.iter().any(|dir| done.starts_with(dir)) {
                return None;
            }
            if let Some(target) = self.link_target(&done) {
                done.pop();
                after = target.join(after);
                links += 1;
            }
            rest = after;
        }
    }

    fn link_target(&self, path: &Path) -> Option<PathBuf> {
        let Ok(within) = path.strip_prefix(&self.dir) else { return fs::read_link(path).ok() };
        let tree = &self.state.locked().tree;
        let ino = within.iter().try_fold(ROOT, |dir, name| tree.lookup((dir, name))).ok()?;
        let link = tree.inode(ino).ok().filter(|inode| inode.kind() == libc::S_IFLNK)?;
        Some(OsString::from_vec(link.content()?.read(0, PATH_BYTES_MAX)).into())
    }
}

/// Reads the path that a waiting call names, and makes it absolute.
fn path_of(call: &Notification, known: &PathCall) -> Option<PathBuf> {
    let thread = call.thread;
    let mut bytes = vec![0; PATH_BYTES_MAX];
    let length = File::open(format!("/proc/{thread}/mem"))
        .ok()?
        .read_at(&mut bytes, call.arguments[known.path])
        .ok()?;
    bytes.truncate(bytes[..length].iter().position(|byte| *byte == 0)?);
    let path = PathBuf::from(OsString::from_vec(bytes));
    if path.is_absolute() {
        return Some(path);
    }
    // The argument is an `int`, whose upper half is undefined.
    let descriptor = known.has_dir.then(|| call.arguments[known.path - 1] & u64::from(u32::MAX));
    let link = match descriptor.filter(|descriptor| *descriptor != u64::from(libc::AT_FDCWD.cast_unsigned()))
    {
        Some(descriptor) => format!("/proc/{thread}/fd/{descriptor}"),
        None => format!("/proc/{thread}/cwd"),
    };
    Some(fs::read_link(link).ok()?.join(path))
}
