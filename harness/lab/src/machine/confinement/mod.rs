//! Keeps the programs of a test from changing anything outside the test's own directories.
//!
//! A *trial* is a piece of work that starts programs. It runs on a thread in the mount namespace of a `view`, which
//! everything that it starts inherits. A view shows the machine's files through overlays, so a change ends up in
//! memory, and a socket or a named pipe leads nowhere. After the trial, its `changes` are named and discarded.
//!
//! A few changes are refused instead, such as those below a directory of another user. They leave no trace in an
//! overlay, and are named if the simulated disk has noted them as [`Attempts`].
//!
//! This guards against mistakes. A program that is out to escape has the privileges to do so.

mod changes;
mod view;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::{anyhow, ensure};
use nix::libc;
use ordeal_base::threads::Lock;

use self::changes::Change;
use self::view::View;
pub use self::view::unconfined;
use super::Mount;
use crate::disk::{Attempts, Disk, Intent};
use crate::is_inside;

/// Later paths are not named.
const PATHS_MAX: usize = 1_000;
/// Runtimes keep caches in directories whose names begin like this. They are not named, and outlast a trial in memory,
/// because each start would otherwise have to fill them again.
const CACHE_PREFIXES: [&str; 2] = ["__pycache__", "hsperfdata_"];

/// Runs one trial after another.
#[derive(Debug)]
pub struct Confinement {
    own: Vec<Mount>,
    outside: Outside,
    attempts: Arc<Attempts>,
    /// Building a view takes longer than many a trial, so it is kept for as long as it is unchanged.
    view: Mutex<Option<View>>,
}

/// The paths outside a test that its programs have tried to change or to connect to. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Outside(Arc<Mutex<BTreeMap<PathBuf, Kind>>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A file or a directory that would have outlasted a crash.
    Lasting,
    /// A socket, or something below `/dev`.
    Volatile,
}

impl Confinement {
    /// Creates a confinement in which nothing real can be changed. It adds to `outside`.
    #[must_use]
    pub fn new(outside: &Outside) -> Confinement {
        Confinement {
            own: Vec::new(),
            outside: outside.clone(),
            attempts: Arc::default(),
            view: Mutex::default(),
        }
    }

    /// Adds a directory of the test, in which changes are real.
    pub fn with_own_dir(mut self, dir: &Path) -> anyhow::Result<Confinement> {
        let dir = dir.canonicalize()?;
        self.own.push(Mount { source: Some(dir.clone()), target: dir, is_read_only: false });
        Ok(self)
    }

    /// Adds an empty directory for a simulated disk. The machine need not have its absolute path.
    #[must_use]
    pub fn with_mount_point(mut self, dir: &Path) -> Confinement {
        self.own.push(Mount { source: None, target: dir.to_owned(), is_read_only: false });
        self
    }

    /// Names the refused calls of the programs that are launched to report their writes to a disk of the current trial.
    pub fn watch(&self, disk: &Disk) -> anyhow::Result<()> {
        Ok(disk.note_attempts_in(Arc::clone(&self.attempts))?)
    }

    /// Runs a trial, unless it cannot be confined. It must unmount what it mounts.
    pub fn run<T: Send>(&self, trial: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        ensure!(is_inside(), "programs can only be confined inside the harness's sandbox");
        // A descriptor from the caller's shell would lead to a real file.
        close_fds::set_fds_cloexec_threadsafe(libc::STDERR_FILENO + 1, &[]);
        let mut kept = self.view.locked();
        let view = match kept.take() {
            Some(view) => view,
            None => View::build(&self.own).map_err(|error| {
                anyhow!(
                    "the test cannot be kept from changing your files, so nothing was started: {error:#}\n\
                     hint: a crash test needs Linux 5.11 or later, and the permission to mount overlays"
                )
            })?,
        };
        let result = view.enter(trial);
        self.name_refusals(&view);
        if self.discard_changes(&view)? {
            *kept = Some(view);
        }
        result
    }

    fn name_refusals(&self, view: &View) {
        for (path, intent) in self.attempts.take() {
            // An overlay has a copy of whatever was changed, and of each directory in which something was created.
            let copied = if intent == Intent::Create { path.parent().unwrap_or(&path) } else { &path };
            if !self.is_exempt(&path) && !view.has_copy(copied) {
                self.outside.add(path, intent == Intent::Connect);
            }
        }
    }

    /// Names the changes, and returns whether the view is as new again.
    fn discard_changes(&self, view: &View) -> anyhow::Result<bool> {
        let list = || changes::list(view.layers(), &|path| self.is_exempt(path));
        let changes = list();
        for Change { path, is_socket, .. } in changes.iter().filter(|change| change.differs) {
            self.outside.add(path.clone(), *is_socket);
        }
        if changes.is_empty() || changes.iter().any(|change| !change.is_new) {
            return Ok(changes.is_empty());
        }
        // Temporary files are common, and removing them is much faster than building another view.
        let remove = || Ok(changes.iter().rev().all(|change| change.remove().is_ok()));
        Ok(view.enter(remove)? && list().is_empty())
    }

    fn is_exempt(&self, path: &Path) -> bool {
        self.own.iter().any(|mount| path.starts_with(&mount.target)) || is_runtime_cache(path)
    }
}

impl Outside {
    /// Returns all paths.
    #[must_use]
    pub fn paths(&self) -> Vec<String> {
        self.list(|_| true)
    }

    /// Returns the paths at which a program may have meant to keep data.
    #[must_use]
    pub fn lasting_paths(&self) -> Vec<String> {
        self.list(|kind| kind == Kind::Lasting)
    }

    /// Leaves out a directory if something in it is named.
    fn list(&self, is_wanted: impl Fn(Kind) -> bool) -> Vec<String> {
        let all = self.0.locked();
        let mut entries = all.iter().peekable();
        let mut paths = Vec::new();
        while let Some((path, kind)) = entries.next() {
            if is_wanted(*kind) && !entries.peek().is_some_and(|(next, _)| next.starts_with(path)) {
                paths.push(path.display().to_string());
            }
        }
        paths
    }

    fn add(&self, path: PathBuf, is_socket: bool) {
        let kind = if is_socket || path.starts_with("/dev") { Kind::Volatile } else { Kind::Lasting };
        let mut all = self.0.locked();
        if all.len() < PATHS_MAX {
            all.entry(path).or_insert(kind);
        }
    }
}

/// Returns whether a path lies in a directory that a language's runtime keeps for itself.
#[must_use]
pub fn is_runtime_cache(path: &Path) -> bool {
    path.iter().any(|name| CACHE_PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)))
}
