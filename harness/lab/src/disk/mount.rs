//! Mounts a node's simulated disk, remounts it after a power loss, and finally saves it as plain files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::{Context, bail};
use fuser::{BackgroundSession, Config, MountOption, Session};
use nix::errno::Errno;
use nix::mount::umount;
use ordeal_base::threads::Lock;

use super::call::Watcher;
use super::device::Device;
use super::marks::{Marks, Tracker};
use super::outside::{Attempts, Notes};
use super::serve::FuseDisk;
use super::state::{Selector, Sink, State};
use super::tree::Tree;
use super::{DiskFault, DiskModel, DiskView, Loss, LossReport};
use crate::sandbox::command::{sandbox_command, stdout_of};
use crate::seccomp::{Handler, Server};
use crate::{Choice, LabKind, is_inside};

/// The name under which the disks appear among the mounts.
pub(crate) const SOURCE: &str = "ordeal";
const DEVICE: &str = "/dev/fuse";
/// Some threads answer while others wait in slow or held calls.
pub(super) const THREADS: usize = 4;
/// A dying process lets go of its files only after it has vanished from view.
const BUSY_TIME_MAX: Duration = Duration::from_secs(5);
const BUSY_POLL: Duration = Duration::from_millis(2);

/// Returns why simulated disks are unavailable, if they are. Tries to mount one.
#[must_use]
pub fn refused(lab: LabKind) -> Option<String> {
    if lab != LabKind::Kernel {
        return Some(format!("the {lab} backend has no mount namespace"));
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
    let choice = Choice { kind: LabKind::Kernel, why: String::new(), pids: false, impairment_obstacle: None };
    let words = ["lab-exec".into(), "disk".into(), "mount".into(), dir.path().into()];
    stdout_of(&mut sandbox_command(&choice, &words)?).map(drop)
}

/// The disk of one node.
#[derive(Debug)]
pub struct Disk {
    device: Arc<Device>,
    interceptor: Server,
    threads: usize,
    /// `None` while the disk is unmounted.
    session: Mutex<Option<BackgroundSession>>,
}

impl Disk {
    /// Mounts a disk with the contents of `dir` over `dir`.
    ///
    /// # Errors
    /// If the mount fails, or outside the sandbox, where a mount could outlive the harness.
    pub fn open(dir: &Path) -> anyhow::Result<Disk> {
        Disk::with_model(dir, DiskModel::Strict)
    }

    pub fn with_model(dir: &Path, model: DiskModel) -> anyhow::Result<Disk> {
        let tree = Tree::load(dir, model).with_context(|| format!("read {}", dir.display()))?;
        Disk::of_tree(dir, tree, THREADS)
    }

    pub(super) fn of_tree(dir: &Path, tree: Tree, threads: usize) -> anyhow::Result<Disk> {
        if !is_inside() {
            bail!("a simulated disk can only be mounted inside the harness's sandbox");
        }
        Disk::mount_tree(dir, tree, threads)
    }

    pub(super) fn mount_tree(dir: &Path, tree: Tree, threads: usize) -> anyhow::Result<Disk> {
        let device = Arc::new(Device::new(dir.to_owned(), State::new(tree)));
        let interceptor = Server::start(device.clone()).context("listen for syncs")?;
        let disk = Disk { device, interceptor, threads, session: Mutex::new(None) };
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&self) -> anyhow::Result<()> {
        let mut config = Config::default();
        config.mount_options =
            vec![MountOption::FSName(SOURCE.to_owned()), MountOption::NoAtime, MountOption::NoDev];
        config.n_threads = Some(self.threads);
        config.clone_fd = true;
        self.device.is_served.store(true, Ordering::Relaxed);
        let filesystem = FuseDisk(Arc::clone(&self.device));
        let session = Session::new(filesystem, &self.device.dir, &config).and_then(Session::spawn);
        let session = session.with_context(|| format!("mount a disk over {}", self.device.dir.display()))?;
        self.device.page_cache.set_notifier(Some(session.notifier()));
        *self.session.locked() = Some(session);
        Ok(())
    }

    pub fn view(&self) -> DiskView {
        let dir = std::path::absolute(&self.device.dir).unwrap_or_else(|_| self.device.dir.clone());
        DiskView { dir, device: Arc::clone(&self.device) }
    }

    /// The kernel writes back its dirty pages first.
    pub fn unmount(&self) -> anyhow::Result<()> {
        let Some(session) = self.session.locked().take() else { return Ok(()) };
        self.device.stop_write_back();
        let since = Instant::now();
        while umount(&self.device.dir) == Err(Errno::EBUSY) && since.elapsed() < BUSY_TIME_MAX {
            std::thread::sleep(BUSY_POLL);
        }
        // A process that has entered a container keeps its mounts until it has seen the container end.
        while self.device.is_served.load(Ordering::Relaxed) && since.elapsed() < BUSY_TIME_MAX {
            std::thread::sleep(BUSY_POLL);
        }
        let ended = session.umount_and_join();
        ended.with_context(|| format!("unmount {}: a file may still be open", self.device.dir.display()))
    }

    /// Simulates a power loss. The node must have exited.
    ///
    /// # Errors
    /// If the disk is in use or cannot be remounted.
    pub fn lose_power(&self, loss: &Loss) -> anyhow::Result<LossReport> {
        self.unmount()?;
        let lost = self.device.state.locked().lose_power(loss);
        self.mount()?;
        Ok(lost)
    }

    /// Unmounts the disk and writes its contents to the mount point.
    ///
    /// # Errors
    /// If the disk is in use or the files cannot be written.
    pub fn close(&self) -> anyhow::Result<()> {
        if self.session.locked().is_none() {
            return Ok(());
        }
        self.unmount()?;
        self.replace().with_context(|| format!("write {}", self.device.dir.display()))
    }

    /// Writes to a sibling directory first, so that a complete copy always exists.
    fn replace(&self) -> io::Result<()> {
        let new = self.device.dir.with_extension("new");
        if new.exists() {
            fs::remove_dir_all(&new)?;
        }
        fs::create_dir(&new)?;
        self.device.state.locked().tree.save(&new)?;
        fs::remove_dir_all(&self.device.dir)?;
        fs::rename(&new, &self.device.dir)
    }

    /// Passes each later change to `sink`, in order and before its caller continues.
    pub fn record(&self, sink: Sink) {
        self.device.state.locked().sink = Some(sink);
    }

    pub(super) fn tree(&self) -> Tree {
        self.device.state.locked().tree.clone()
    }

    pub fn watch(&self, watcher: Watcher) {
        self.device.state.locked().watcher = Some(Arc::new(watcher));
    }

    /// Reports when marks that are written from now on become durable.
    pub fn track(&self, marks: Box<dyn Marks>) {
        self.device.state.locked().tracker = Some(Tracker::new(marks));
    }

    pub fn set_latency(&self, latency: Duration) {
        self.device.state.locked().latency = latency;
    }

    pub fn set_model(&self, model: DiskModel) {
        self.device.state.locked().tree.model = model;
    }

    /// Returns whether a power loss has lost something that ext4 might have kept.
    pub fn has_lost_beyond_ext4(&self) -> bool {
        self.device.state.locked().beyond_ext4
    }

    /// Returns the name by which a process that is being launched sends its syncs here.
    pub fn socket(&self) -> &str {
        &self.interceptor.name
    }

    /// Returns the handler of those calls, for a process whose listener another server has.
    pub fn handler(&self) -> Arc<dyn Handler> {
        self.device.clone()
    }

    /// Makes the kernel write back all that has been written to mappings so far. Returns whether that succeeded.
    pub fn write_back(&self) -> bool {
        self.device.write_back()
    }

    /// Returns the calls that were refused although ext4 supports them.
    pub fn unsupported(&self) -> BTreeSet<&'static str> {
        self.device.state.locked().unsupported.clone()
    }

    /// Returns whether `sync` and `syncfs` have no effect here, because the kernel refused to intercept them.
    pub fn misses_syncs(&self) -> bool {
        self.device.state.locked().misses_syncs
    }

    /// Notes what the programs that are launched to report their writes try to change elsewhere.
    pub(crate) fn note_attempts_in(&self, attempts: Arc<Attempts>) -> io::Result<()> {
        let notes = Notes::new(&self.device.dir, None, attempts)?;
        self.device.outside.get_or_init(|| notes);
        Ok(())
    }

    /// Notes the files that such programs open for writing elsewhere, except below `spared`.
    pub fn note_files_outside(&self, spared: &Path) -> io::Result<()> {
        let notes = Notes::new(&self.device.dir, Some(spared), Arc::default())?;
        self.device.outside.get_or_init(|| notes);
        Ok(())
    }

    /// Returns the files that it has noted.
    #[must_use]
    pub fn files_outside(&self) -> Vec<PathBuf> {
        self.device.outside.get().map(Notes::paths).unwrap_or_default()
    }

    /// Returns whether it notes any.
    #[must_use]
    pub fn notes_files_outside(&self) -> bool {
        self.device.outside.get().is_some()
    }

    /// Fails the first call that `selects` accepts. It sees the changes of a disk that is being recorded.
    pub fn fail_once(&self, selects: Selector) {
        self.device.state.locked().fails_once = Some(selects);
    }

    /// Makes everything on the disk durable.
    pub fn sync_all(&self) {
        let State { tree, tracker, .. } = &mut *self.device.state.locked();
        tree.sync_all();
        tracker.iter_mut().for_each(|tracker| tracker.settle_all(tree));
    }

    /// Injects a fault, which lasts until [`clear_faults`](Self::clear_faults).
    pub fn inject(&self, fault: DiskFault) {
        self.device.state.locked().inject(fault);
    }

    /// Clears all faults and releases held syncs.
    pub fn clear_faults(&self) {
        self.device.state.locked().clear_faults();
    }

    /// Blocks syncs from the `count`th next one on, or releases them with `None`.
    pub fn hold(&self, count: Option<u64>) {
        self.device.state.locked().hold(count);
    }

    /// Returns whether a caller is blocked on a held sync.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.device.state.locked().holding
    }

    /// Returns the number of failed syncs.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.device.state.locked().failed
    }

    /// Returns the number of completed syncs of files and directories.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.device.state.locked().syncs
    }

    /// Returns the number of changes that a lack of space has refused.
    #[must_use]
    pub fn refusals(&self) -> u64 {
        self.device.state.locked().refusals
    }
}
