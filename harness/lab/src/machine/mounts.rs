//! Builds the mount namespace of one process.
//!
//! Sources are first taken as detached trees, and attached only once the root has changed. A link in an image can then
//! lead nowhere but into that image.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

use anyhow::Context;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{AccessFlags, access};
use rustix::fs::CWD;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use super::{Machine, Mount};
use crate::disk::SOURCE;

const LINKS_MAX: usize = 40;

/// A mount whose source has been taken.
pub(super) struct Tree {
    /// The source, and whether it is a directory.
    source: Option<(OwnedFd, bool)>,
    target: PathBuf,
    is_read_only: bool,
}

/// A line of the table of mounts.
pub(super) struct MountEntry {
    pub(super) point: PathBuf,
    is_simulated_disk: bool,
}

impl Tree {
    pub(super) fn take(Mount { source, target, is_read_only }: &Mount) -> anyhow::Result<Tree> {
        let take = |path: &PathBuf| {
            let flags = OpenTreeFlags::OPEN_TREE_CLONE
                | OpenTreeFlags::OPEN_TREE_CLOEXEC
                | OpenTreeFlags::AT_RECURSIVE;
            let tree = open_tree(CWD, path, flags).with_context(|| format!("mount {}", path.display()))?;
            anyhow::Ok((tree, path.is_dir()))
        };
        Ok(Tree {
            source: source.as_ref().map(take).transpose()?,
            target: target.clone(),
            is_read_only: *is_read_only,
        })
    }

    pub(super) fn of(source: impl Into<PathBuf>, target: impl Into<PathBuf>) -> anyhow::Result<Tree> {
        Tree::take(&Mount { source: Some(source.into()), target: target.into(), is_read_only: false })
    }

    pub(super) fn read_only(self) -> Tree {
        Tree { is_read_only: true, ..self }
    }

    /// Mounts it, and creates the mount point if necessary.
    pub(super) fn attach(self) -> anyhow::Result<()> {
        let attach = || {
            let target = resolve_within(Path::new("/"), &self.target)?;
            if self.source.as_ref().is_none_or(|(_, is_dir)| *is_dir) {
                fs::create_dir_all(&target)?;
            } else if !target.exists() {
                fs::create_dir_all(target.parent().unwrap_or(&target))?;
                File::create(&target)?;
            }
            match &self.source {
                Some((tree, _)) => {
                    move_mount(tree, "", CWD, &target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
                }
                None => mount_new("tmpfs", &target, "mode=1777")?,
            }
            if self.is_read_only { make_read_only(&target) } else { Ok(()) }
        };
        attach().with_context(|| format!("mount on {}", self.target.display()))
    }
}

/// Enters new mount and UTS namespaces, which have the machine's name and only the disks that it uses.
pub(super) fn isolate(machine: &Machine) -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS).context("create a mount namespace")?;
    nix::unistd::sethostname(&machine.hostname).context("set the host name")?;
    let own = machine.disk.parent().unwrap_or(&machine.disk).canonicalize()?;
    let sources =
        Vec::from_iter(machine.mounts.iter().filter_map(|it| it.source.as_ref()?.canonicalize().ok()));
    for MountEntry { point: path, is_simulated_disk } in mount_table()? {
        let is_used = path.starts_with(&own) || sources.iter().any(|source| source.starts_with(&path));
        if is_simulated_disk && !is_used {
            // A mount that another one hides cannot be reached. It belongs to a cluster that has stopped.
            let _ = umount2(&path, MntFlags::MNT_DETACH);
        }
    }
    Ok(())
}

/// Returns the mounts that this thread sees.
pub(super) fn mount_table() -> io::Result<Vec<MountEntry>> {
    let (table, disk) = (fs::read("/proc/thread-self/mountinfo")?, format!(" - fuse {SOURCE} "));
    let entry = |line: &[u8]| {
        let point = unescape(line.split(|byte| *byte == b' ').nth(4)?);
        Some(MountEntry { point, is_simulated_disk: String::from_utf8_lossy(line).contains(&disk) })
    };
    Ok(table.split(|byte| *byte == b'\n').filter_map(entry).collect())
}

/// Makes the mount at `dir` the root, and detaches the old one.
pub(super) fn change_root(dir: &Path) -> anyhow::Result<()> {
    std::env::set_current_dir(dir)?;
    nix::unistd::pivot_root(".", ".").context("change the root")?;
    umount2(".", MntFlags::MNT_DETACH).context("detach the old root")?;
    Ok(std::env::set_current_dir("/")?)
}

/// Makes `/proc/sys` read-only, except for the settings of the network, which is the sandbox's own.
pub(crate) fn protect_kernel_settings() -> anyhow::Result<()> {
    // Only the host's root can change them, and a covered part would keep a nested sandbox from mounting `/proc`.
    if access("/proc/sys/kernel/core_pattern", AccessFlags::W_OK).is_err() {
        return Ok(());
    }
    let network = Tree::of("/proc/sys/net", "/proc/sys/net")?;
    Tree::of("/proc/sys", "/proc/sys")?.read_only().attach()?;
    network.attach()
}

/// Mounts a new file system of this kind.
pub(super) fn mount_new(kind: &str, dir: &Path, options: &str) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    Ok(mount(Some(kind), dir, Some(kind), MsFlags::MS_NOSUID, Some(options))?)
}

/// Follows the links in `path` as if `root` were the root. Returns a path below `root`, which need not exist.
pub fn resolve_within(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let (mut done, mut rest, mut links) = (PathBuf::new(), path.to_owned(), 0);
    loop {
        let mut parts = rest.components();
        let Some(part) = parts.next() else { return Ok(root.join(done)) };
        let mut after = parts.as_path().to_owned();
        match part {
            Component::RootDir => done.clear(),
            Component::ParentDir => _ = done.pop(),
            Component::Normal(name) => match fs::read_link(root.join(&done).join(name)) {
                Ok(_) if links == LINKS_MAX => return Err(nix::errno::Errno::ELOOP.into()),
                Ok(target) => (after, links) = (target.join(after), links + 1),
                Err(_) => done.push(name),
            },
            Component::CurDir | Component::Prefix(_) => {}
        }
        rest = after;
    }
}

/// In a user namespace, a remount must repeat the flags that the host has set.
pub(super) fn make_read_only(path: &Path) -> io::Result<()> {
    let kept = [
        (FsFlags::ST_NOSUID, MsFlags::MS_NOSUID),
        (FsFlags::ST_NODEV, MsFlags::MS_NODEV),
        (FsFlags::ST_NOEXEC, MsFlags::MS_NOEXEC),
    ];
    let current = statvfs(path)?.flags();
    let flags = kept.into_iter().filter(|(flag, _)| current.contains(*flag)).map(|(_, flag)| flag);
    let flags = flags.chain([MsFlags::MS_REMOUNT, MsFlags::MS_BIND, MsFlags::MS_RDONLY]).collect();
    Ok(mount(None::<&str>, path, None::<&str>, flags, None::<&str>)?)
}

/// The table of mounts writes spaces and backslashes as three octal digits.
fn unescape(mut text: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let [first, rest @ ..] = text {
        let octal = rest.get(..3).and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        let escaped = octal.filter(|_| *first == b'\\');
        bytes.push(escaped.unwrap_or(*first));
        text = &rest[if escaped.is_some() { 3 } else { 0 }..];
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_stay_within_the_root() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("var")).unwrap();
        for (target, link) in [("/run", "var/run"), ("../../../../etc", "var/up"), ("loop", "loop")] {
            symlink(target, root.path().join(link)).unwrap();
        }
        let resolve = |path: &str| resolve_within(root.path(), Path::new(path)).ok();
        assert_eq!(resolve("/var/run/db"), Some(root.path().join("run/db")));
        assert_eq!(resolve("/var/up/passwd"), Some(root.path().join("etc/passwd")));
        assert_eq!(resolve("/loop/x"), None);
        assert_eq!(unescape(br"/a\040b\134123"), Path::new(r"/a b\123"));
    }
}
