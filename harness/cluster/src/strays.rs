//! Finds the data that a node keeps beyond the reach of a power loss.
//!
//! A *stray* is a file outside the simulated disk that a node has changed while it served. It holds data if the next
//! start reads or maps it before writing it. A log is only written, and a pid file or a generated configuration changes only
//! during a start, so none of those counts.
//!
//! The node's disk learns which files it opens for writing. The node's own directory and the root of its image are listed.

use std::collections::BTreeMap;
use std::fs;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ordeal_client::wire::NodeId;
use ordeal_lab::machine::{Root, is_runtime_cache};
use ordeal_system::System;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};
use wildmatch::WildMatch;

/// The harness's own entries in the directory of a node, with or without an extension.
const OWN_NAMES: [&str; 5] = ["data", "log", "output", "captured", ROOT];
const ROOT: &str = "machine";
/// The user's watches are limited, and a few strays prove as much as many.
const WATCHES_MAX: usize = 256;

/// The strays of a cluster.
#[derive(Debug, Default)]
pub struct Strays {
    /// A file that was last changed before this holds none of the workload's data.
    workload_began: Option<SystemTime>,
    /// Created for the first stray.
    events: Option<OwnedFd>,
    /// By their watch.
    watched: BTreeMap<i32, Stray>,
    read: Vec<Stray>,
}

#[derive(Debug)]
struct Stray {
    /// The path at which the harness reaches it.
    path: PathBuf,
    /// The path at which the node does.
    name: PathBuf,
    inode: u64,
}

impl Strays {
    pub fn begin_workload(&mut self) {
        self.workload_began = Some(SystemTime::now());
    }

    /// Watches the strays of a node that is down, or about to stop. `dir` holds the directory of each node, and the node has
    /// opened the files `written` elsewhere.
    pub fn watch(
        &mut self,
        system: &dyn System,
        dir: &Path,
        node: NodeId,
        written: Vec<PathBuf>,
        serving_since: SystemTime,
    ) {
        self.poll();
        let logs = log_patterns(system, node);
        let since = self.workload_began.map_or(serving_since, |began| began.max(serving_since));
        for (path, name) in candidates(&dir.join(node.to_string()), written) {
            let Some(file) = path.metadata().ok().filter(fs::Metadata::is_file) else { continue };
            let is_log = logs.iter().any(|pattern| pattern.matches(&path.to_string_lossy()));
            if file.modified().is_ok_and(|modified| modified > since)
                && !is_log
                && !is_runtime_cache(&name)
                && self.watched.len() < WATCHES_MAX
            {
                self.add(Stray { path, name, inode: file.ino() });
            }
        }
    }

    pub fn is_watching(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Counts as read the strays that a process has mapped, of which the kernel sends no event.
    pub fn note_mappings(&mut self, pid: i32) {
        self.poll();
        let maps = fs::read_to_string(format!("/proc/{pid}/maps")).unwrap_or_default();
        let is_mapped = |stray: &Stray| {
            let inode = format!(" {} ", stray.inode);
            let name = stray.name.to_string_lossy();
            maps.lines().any(|line| line.contains(&inode) && line.ends_with(&*name))
        };
        self.read.extend(self.watched.extract_if(.., |_, stray| is_mapped(stray)).map(|(_, stray)| stray));
    }

    /// Returns a stray that a later start has read.
    pub fn data_file(&mut self) -> Option<PathBuf> {
        self.poll();
        self.read.first().map(|stray| stray.name.clone())
    }

    /// Waits for the first use of a file. That fails only at the user's limits on inotify.
    fn add(&mut self, stray: Stray) {
        if self.events.is_none() {
            self.events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        }
        let flags = WatchFlags::ACCESS | WatchFlags::MODIFY | WatchFlags::ONESHOT;
        if let Some(events) = &self.events
            && let Ok(watch) = inotify::add_watch(events, &stray.path, flags)
        {
            self.watched.insert(watch, stray);
        }
    }

    fn poll(&mut self) {
        let Some(events) = &self.events else { return };
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut reader = Reader::new(events, &mut buffer);
        while let Ok(event) = reader.next() {
            if let Some(stray) = self.watched.remove(&event.wd())
                && event.events().contains(ReadFlags::ACCESS)
            {
                self.read.push(stray);
            }
        }
    }
}

/// Returns the path and the name of each file that could be a stray.
fn candidates(node_dir: &Path, mut files: Vec<PathBuf>) -> Vec<(PathBuf, PathBuf)> {
    // The harness must not touch the mount of the disk, not even to ask for its type.
    for entry in fs::read_dir(node_dir).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if !OWN_NAMES.contains(&name.split('.').next().unwrap_or_default()) {
            list_files(&std::path::absolute(entry.path()).unwrap_or_default(), &mut files);
        }
    }
    let mut candidates = Vec::from_iter(files.into_iter().map(|path| (path.clone(), path)));
    let (changed_dir, seen_dir) = Root::changed_and_seen(&node_dir.join(ROOT));
    let mut changed = Vec::new();
    list_files(&changed_dir, &mut changed);
    for within in changed.iter().filter_map(|path| path.strip_prefix(&changed_dir).ok()) {
        candidates.push((seen_dir.join(within), Path::new("/").join(within)));
    }
    candidates
}

/// Returns the patterns of the logs that the harness itself reads, also after their rotation.
fn log_patterns(system: &dyn System, node: NodeId) -> Vec<WildMatch> {
    let Some(provisioning) = system.provisioning() else { return Vec::new() };
    let paths = provisioning.place_of(node).and_then(|place| system.hosting().log_paths(&place));
    let pattern = |path| WildMatch::new(&format!("{}*", path_clean::clean(path).display()));
    paths.unwrap_or_default().into_iter().map(pattern).collect()
}

/// Adds the regular files at or below a path, without following links.
fn list_files(path: &Path, files: &mut Vec<PathBuf>) {
    let Ok(metadata) = path.symlink_metadata() else { return };
    if metadata.is_file() {
        files.push(path.to_owned());
    } else if metadata.is_dir() {
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            list_files(&entry.path(), files);
        }
    }
}
