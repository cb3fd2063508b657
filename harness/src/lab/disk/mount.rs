//! The disk of one node over its data directory: mounted, without power, mounted anew, and written there at the end.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::SystemTime;

use anyhow::{Context, bail};
use fuser::{BackgroundSession, Config, MountOption, Session};

use super::serve::Served;
use super::state::State;
use super::tree::Tree;
use super::{DiskModel, Loss, Lost, Trouble};
use crate::lab::sandbox::enter::entering;
use crate::lab::sandbox::exec;
use crate::lab::{Choice, LabKind, is_inside};

const DEVICE: &str = "/dev/fuse";
/// One answers while another waits for a slow sync, or copies a megabyte.
const THREADS: usize = 2;

/// Why there can be no such disks in this lab, if there cannot.
#[must_use]
pub fn refused(lab: LabKind) -> Option<String> {
    if lab == LabKind::Proxy {
        return Some("the proxy lab has no mount namespace of its own".to_owned());
    }
    if let Err(error) = fs::OpenOptions::new().read(true).write(true).open(DEVICE) {
        return Some(format!("{DEVICE} cannot be opened: {error}"));
    }
    // A security module or a container may allow opening the device and still forbid the mount.
    static REFUSED: OnceLock<Option<String>> = OnceLock::new();
    REFUSED
        .get_or_init(|| try_mount().err().map(|error| format!("FUSE cannot be mounted: {error:#}")))
        .clone()
}

/// Mounts and unmounts a disk in a throwaway namespace.
fn try_mount() -> anyhow::Result<()> {
    let dir = tempfile::tempdir().context("create a mount point")?;
    let choice = Choice { kind: LabKind::Kernel, why: String::new(), pids: false, untreated: None };
    let words = ["lab-exec".into(), "disk".into(), "mount".into(), dir.path().into()];
    exec::stdout_of(&mut entering(&choice, &words)?).map(drop)
}

/// The disk of one node.
#[derive(Debug)]
pub struct Disk {
    dir: PathBuf,
    state: Arc<Mutex<State>>,
    /// Absent while there is no power, and after the end.
    session: Mutex<Option<BackgroundSession>>,
}

impl Disk {
    /// Mounts it over a directory, with what is in there. Only in a mount namespace of the harness's own, as whatever becomes of the
    /// harness nothing may be left mounted.
    ///
    /// # Errors
    /// When not in such a namespace, or the kernel refuses it.
    pub fn open(dir: &Path) -> anyhow::Result<Disk> {
        Disk::with_model(dir, DiskModel::Strict)
    }

    pub(crate) fn with_model(dir: &Path, model: DiskModel) -> anyhow::Result<Disk> {
        if !is_inside() {
            bail!("a disk is only mounted in namespaces of the harness's own, never among the host's");
        }
        let tree = Tree::read(dir, model).with_context(|| format!("read {}", dir.display()))?;
        let disk = Disk {
            dir: dir.to_owned(),
            state: Arc::new(Mutex::new(State::new(tree))),
            session: Mutex::new(None),
        };
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&self) -> anyhow::Result<()> {
        let mut config = Config::default();
        config.mount_options =
            vec![MountOption::FSName("ordeal".to_owned()), MountOption::NoAtime, MountOption::NoDev];
        config.n_threads = Some(THREADS);
        config.clone_fd = true;
        let served = Served { state: Arc::clone(&self.state), since: SystemTime::now() };
        let session = Session::new(served, &self.dir, &config).and_then(Session::spawn);
        let session = session.with_context(|| format!("mount a disk over {}", self.dir.display()))?;
        *self.session() = Some(session);
        Ok(())
    }

    /// Whatever the kernel still has to write comes before the end.
    pub(super) fn unmount(&self) -> anyhow::Result<()> {
        let Some(session) = self.session().take() else { return Ok(()) };
        let ended = session.umount_and_join();
        ended.with_context(|| format!("unmount {}: who has a file there open?", self.dir.display()))
    }

    /// The power fails and comes back. The node's process must have ended before.
    ///
    /// # Errors
    /// When somebody still uses it, or it cannot be mounted anew.
    pub fn lose_power(&self, loss: &Loss) -> anyhow::Result<Lost> {
        self.unmount()?;
        let lost = self.state().lose_power(loss);
        self.mount()?;
        Ok(lost)
    }

    /// Unmounts it, and writes what it holds as plain files to where it was mounted.
    ///
    /// # Errors
    /// When somebody still uses it, or the disk below refuses it.
    pub fn close(&self) -> anyhow::Result<()> {
        if self.session().is_none() {
            return Ok(());
        }
        self.unmount()?;
        self.replace().with_context(|| format!("write {}", self.dir.display()))
    }

    /// In a directory beside it, so that there is a whole one at any time.
    fn replace(&self) -> io::Result<()> {
        let new = self.dir.with_extension("new");
        if new.exists() {
            fs::remove_dir_all(&new)?;
        }
        fs::create_dir(&new)?;
        self.state().tree.write(&new)?;
        fs::remove_dir_all(&self.dir)?;
        fs::rename(&new, &self.dir)
    }

    /// Makes everything on the disk durable.
    pub(crate) fn sync_all(&self) {
        self.state().tree.sync_all();
    }

    /// Something is wrong with it, until it is mended.
    pub fn spoil(&self, trouble: Trouble) {
        self.state().spoil(trouble);
    }

    /// It is as good as new, and what it lost stays lost.
    pub fn mend(&self) {
        self.state().mend();
    }

    /// Keeps this sync waiting, counted from 1 and from now on, and all behind it; `None`: they go on.
    pub fn hold(&self, count: Option<u64>) {
        self.state().hold(count);
    }

    /// Whether somebody waits for a sync that is held.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.state().holding
    }

    /// Syncs that were answered with an error.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.state().failed
    }

    /// Syncs that were answered, of files and of directories.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.state().syncs
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn session(&self) -> MutexGuard<'_, Option<BackgroundSession>> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
