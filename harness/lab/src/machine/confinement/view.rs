//! Builds a mount namespace that shows the machine's files, and in which no change reaches them.
//!
//! An overlay shows one file system, so each mount gets its own. In a user namespace the kernel refuses an overlay on
//! a directory that has mounts below it, because that would reveal what they hide. Such a directory is replaced by a
//! *replica* with empty entries, each of which is then covered in turn. Whatever can have no overlay is read-only, and
//! whatever cannot even be that is left empty.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};

use anyhow::Context;
use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::{Mode, SFlag, mknod};
use ordeal_base::threads::concurrently;

use super::changes::Layer;
use crate::image;
use crate::machine::Mount;
use crate::machine::container::DEVICES;
use crate::machine::mounts::{
    Tree, change_root, make_read_only, mount_new, mount_table, protect_kernel_settings,
};

/// The mount namespaces of the main thread, which is never in a view, and of the calling thread.
const MAIN_NAMESPACE: &str = "/proc/self/ns/mnt";
const OWN_NAMESPACE: &str = "/proc/thread-self/ns/mnt";
/// The mount point of the file system in memory while the view is built. Nothing below it is needed meanwhile.
const STAGE: &str = "/proc/sys";
/// The room for changes. Opening a file for writing copies all of it.
const STAGE_OPTIONS: &str = "mode=755,size=1g";

/// The namespace, which lasts as long as this and any thread in it.
#[derive(Debug)]
pub(super) struct View {
    namespace: File,
    layers: Vec<Layer>,
    /// The paths of the layers lead through it, since the stage is no longer mounted anywhere.
    _stage: File,
}

struct Builder {
    /// The machine's mount points.
    mounts: BTreeSet<PathBuf>,
    /// The directories that programs are most likely to write to.
    usual_dirs: Vec<PathBuf>,
    stage: PathBuf,
    /// The future root.
    root: PathBuf,
    layers: Vec<Layer>,
    /// The number of directories that have been made in the stage.
    staged: usize,
}

impl View {
    /// Builds a view of the files that the main thread sees. `own` is mounted in it as the calling thread sees it.
    pub(super) fn build(own: &[Mount]) -> anyhow::Result<View> {
        on_new_thread(|| {
            let own = own.iter().map(Tree::take).collect::<anyhow::Result<Vec<_>>>()?;
            join(&File::open(MAIN_NAMESPACE)?)?;
            unshare(CloneFlags::CLONE_NEWNS).context("create a mount namespace")?;
            let mounts = BTreeSet::from_iter(mount_table()?.into_iter().map(|entry| entry.point));
            let proc = Tree::of("/proc", "/proc")?;
            mount_new("tmpfs", Path::new(STAGE), STAGE_OPTIONS).context("mount a tmpfs")?;
            let stage_file = File::open(STAGE)?;
            let stage = PathBuf::from(format!("/proc/self/fd/{}", stage_file.as_raw_fd()));
            let root = Path::new(STAGE).join("root");
            fs::create_dir(&root)?;
            let mut builder =
                Builder { mounts, usual_dirs: usual_dirs(), stage, root, layers: Vec::new(), staged: 0 };
            builder.cover_all()?;
            change_root(&builder.root)?;
            proc.attach()?;
            protect_kernel_settings()?;
            own.into_iter().try_for_each(Tree::attach)?;
            let namespace = File::open(OWN_NAMESPACE)?;
            Ok(View { namespace, layers: builder.layers, _stage: stage_file })
        })
    }

    /// Calls `work` on a thread in the view.
    pub(super) fn enter<T: Send>(
        &self,
        work: impl FnOnce() -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<T> {
        on_new_thread(|| join(&self.namespace).and_then(|()| work()))
    }

    pub(super) fn layers(&self) -> &[Layer] {
        &self.layers
    }

    /// Returns whether an overlay has taken a path over from the machine.
    pub(super) fn has_copy(&self, path: &Path) -> bool {
        // Inner layers come later.
        let upper = self.layers.iter().rev().find_map(|layer| layer.upper_path(path));
        upper.is_some_and(|upper| upper.symlink_metadata().is_ok())
    }
}

impl Builder {
    fn cover_all(&mut self) -> anyhow::Result<()> {
        let root = Path::new("/");
        self.cover_dir(root, &root.metadata()?)?;
        // The overlays allow no devices, so that a real disk is out of reach.
        for name in DEVICES.into_iter().chain(["fuse"]) {
            self.bind_read_only(&Path::new("/dev").join(name))?;
        }
        let terminals = self.target(Path::new("/dev/pts"));
        if terminals.is_dir() && mount_new("devpts", &terminals, "newinstance,ptmxmode=666").is_ok() {
            let multiplexer = self.target(Path::new("/dev/ptmx"));
            if !multiplexer.is_symlink() {
                // Few programs need a terminal.
                let _ = bind(&terminals.join("ptmx"), &multiplexer);
            }
        }
        // A container's root is an overlay too, and the kernel stacks only two.
        if let Some(images) = image::cache_dir().and_then(|dir| dir.join("images").canonicalize().ok()) {
            self.bind_read_only(&images)?;
        }
        Ok(())
    }

    /// Shows the machine's `path` at the mount point that the view has for it.
    fn cover(&mut self, path: &Path) -> anyhow::Result<()> {
        // It may have vanished, or be closed to this user.
        let Ok(metadata) = path.symlink_metadata() else { return Ok(()) };
        if path == Path::new("/proc") {
            Ok(())
        } else if metadata.is_file() || path == Path::new("/sys") {
            self.bind_read_only(path)
        } else if metadata.is_dir() && self.target(path).is_dir() {
            self.cover_dir(path, &metadata)
        } else {
            Ok(())
        }
    }

    fn cover_dir(&mut self, dir: &Path, metadata: &Metadata) -> anyhow::Result<()> {
        let mut inner = self.outermost_mounts_below(dir);
        if let Err(error) = self.overlay(dir, metadata, dir, &inner) {
            let entries = fs::read_dir(dir).ok().filter(|_| !inner.is_empty());
            let Some(entries) = entries else {
                return if dir.parent().is_some() { self.bind_read_only(dir) } else { Err(error.into()) };
            };
            let replica = self.new_dir()?;
            inner = entries.flatten().map(|entry| entry.path()).collect();
            inner.retain(|path| replicate(path, &replica).is_ok());
            self.overlay(dir, metadata, &replica, &inner)
                .with_context(|| format!("mount an overlay on {}", dir.display()))?;
        }
        inner.iter().try_for_each(|path| self.cover(path))
    }

    /// Mounts an overlay that shows `lower` at `dir`. Other mounts will cover the paths in `inner`.
    fn overlay(
        &mut self,
        dir: &Path,
        metadata: &Metadata,
        lower: &Path,
        inner: &[PathBuf],
    ) -> io::Result<()> {
        let layer = Layer { dir: dir.to_owned(), upper: self.new_dir()?, original: metadata.clone() };
        let work = self.new_dir()?;
        copy_attributes(metadata, &layer.upper)?;
        // In a user namespace, an overlay cannot copy a directory of another user, and so change nothing below it.
        for usual in self.usual_dirs.iter().filter(|usual| !inner.iter().any(|path| usual.starts_with(path)))
        {
            for parent in Vec::from_iter(usual.ancestors()).into_iter().rev() {
                if let Some(copy) = layer.upper_path(parent).filter(|copy| !copy.exists()) {
                    fs::create_dir(&copy)?;
                    copy_attributes(&parent.metadata()?, &copy)?;
                }
            }
        }
        // A path could contain the separators of the options.
        let lower: OwnedFd = open(lower, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?;
        let options = format!(
            "lowerdir=/proc/self/fd/{},upperdir={},workdir={},userxattr,index=off",
            lower.as_raw_fd(),
            layer.upper.display(),
            work.display()
        );
        mount(Some("overlay"), &self.target(dir), Some("overlay"), MsFlags::MS_NODEV, Some(&*options))?;
        self.layers.push(layer);
        Ok(())
    }

    /// Shows `path` and the mounts below it read-only, if it can be mounted at all.
    fn bind_read_only(&self, path: &Path) -> anyhow::Result<()> {
        if bind(path, &self.target(path)).is_err() {
            return Ok(());
        }
        for point in self.mounts_below(path).chain([path]) {
            match make_read_only(&self.target(point)) {
                // No path leads to a mount that another one hides, or that is closed to this user.
                Err(error) if point != path && is_out_of_reach(&error) => {}
                made => made.with_context(|| format!("make {} read-only", point.display()))?,
            }
        }
        Ok(())
    }

    fn mounts_below(&self, dir: &Path) -> impl Iterator<Item = &Path> {
        self.mounts.iter().map(PathBuf::as_path).filter(move |point| point.starts_with(dir) && *point != dir)
    }

    fn outermost_mounts_below(&self, dir: &Path) -> Vec<PathBuf> {
        let mut points = Vec::from_iter(self.mounts_below(dir).map(Path::to_owned));
        points.dedup_by(|later, earlier| later.starts_with(earlier));
        points
    }

    fn new_dir(&mut self) -> io::Result<PathBuf> {
        self.staged += 1;
        let dir = self.stage.join(self.staged.to_string());
        fs::create_dir(&dir).map(|()| dir)
    }

    /// Returns where the machine's `path` is while the view is built.
    fn target(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }
}

/// Calls `work` on the machine's real files, even during a trial. It is for the files that Ordeal keeps for itself.
pub fn unconfined<T: Send>(work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    if fs::read_link(OWN_NAMESPACE).ok() == fs::read_link(MAIN_NAMESPACE).ok() {
        return work();
    }
    on_new_thread(|| join(&File::open(MAIN_NAMESPACE)?).and_then(|()| work()))
}

/// Namespaces are per thread, so the caller's are unaffected.
fn on_new_thread<T: Send>(work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    Ok(concurrently([work], |work| work())?.remove(0))
}

/// Moves this thread into a mount namespace, at the same working directory.
fn join(namespace: &File) -> anyhow::Result<()> {
    let dir = std::env::current_dir();
    unshare(CloneFlags::CLONE_FS).context("get a root of its own for a thread")?;
    setns(namespace, CloneFlags::CLONE_NEWNS).context("enter a mount namespace")?;
    // If it is gone or closed to this user, no relative path is in use.
    let _ = dir.and_then(std::env::set_current_dir);
    Ok(())
}

fn usual_dirs() -> Vec<PathBuf> {
    let mut dirs =
        vec![".".into(), "/tmp".into(), "/var/tmp".into(), "/run/lock".into(), std::env::temp_dir()];
    dirs.extend(std::env::home_dir());
    dirs.iter().filter_map(|dir| dir.canonicalize().ok()).filter(|dir| dir.is_dir()).collect()
}

/// Creates an entry in `replica` that stands for `path`.
fn replicate(path: &Path, replica: &Path) -> io::Result<()> {
    let (kind, copy) =
        (path.symlink_metadata()?.file_type(), replica.join(path.file_name().unwrap_or_default()));
    if kind.is_dir() {
        fs::create_dir(copy)
    } else if kind.is_symlink() {
        symlink(fs::read_link(path)?, copy)
    } else {
        // A device becomes a socket too, so that nobody can open it.
        let kind = match kind {
            _ if kind.is_file() => SFlag::S_IFREG,
            _ if kind.is_fifo() => SFlag::S_IFIFO,
            _ => SFlag::S_IFSOCK,
        };
        Ok(mknod(&copy, kind, Mode::S_IRUSR | Mode::S_IWUSR, 0)?)
    }
}

fn copy_attributes(metadata: &Metadata, dir: &Path) -> io::Result<()> {
    // A user namespace has only one user.
    let _ = chown(dir, Some(metadata.uid()), Some(metadata.gid()));
    fs::set_permissions(dir, metadata.permissions())
}

fn bind(source: &Path, target: &Path) -> nix::Result<()> {
    mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)
}

fn is_out_of_reach(error: &io::Error) -> bool {
    use nix::libc::{EACCES, EINVAL, ENOENT, ENOTDIR};
    matches!(error.raw_os_error(), Some(EACCES | EINVAL | ENOENT | ENOTDIR))
}
