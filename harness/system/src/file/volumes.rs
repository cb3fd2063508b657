//! The volumes of the nodes that run an image.
//!
//! A volume of one node is a directory on that node's disk, under its path in the container. One that several nodes
//! mount is a plain directory, which no fault reaches. Either starts as a copy, so a run never writes to the user's files.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use ordeal_client::wire::NodeId;
use ordeal_lab::machine::{Mount, resolve_within};

use super::images::Images;
use super::inline_files;
use super::roles::Layout;

/// The most that is copied from the host into one volume.
const COPY_BYTES_MAX: u64 = 256 << 20;
/// Docker's options that mean nothing here.
const IGNORED_MODES: [&str; 12] = [
    "rw",
    "z",
    "Z",
    "cached",
    "delegated",
    "consistent",
    "private",
    "rprivate",
    "shared",
    "rshared",
    "slave",
    "rslave",
];
const MODES: [&str; 3] = ["ro", "nocopy", "optional"];

/// An entry of `volumes`, or one of the image.
#[derive(Debug, Clone, Default)]
pub(crate) struct Volume {
    source: Source,
    target: PathBuf,
    is_read_only: bool,
    /// Whether it starts with the files that the image has at its target.
    copies_image: bool,
    /// Whether a read-only source on the host may be missing. The volume is then an empty directory.
    is_optional: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum Source {
    #[default]
    Anonymous,
    Named(String),
    Host(PathBuf),
}

/// Where the files of a volume are.
enum Storage {
    Host(PathBuf),
    /// At this path on the disk of a node or a job.
    Disk(NodeId, PathBuf),
    Shared(String),
}

impl Volume {
    /// Parses `TARGET`, `SOURCE:TARGET` or `SOURCE:TARGET:ro`.
    pub(super) fn parse(text: &str, here: &Path) -> anyhow::Result<Volume> {
        let (source, target, modes) = match Vec::from_iter(text.split(':'))[..] {
            [target] => ("", target, "rw"),
            [target, modes @ ("ro" | "rw")] => ("", target, modes),
            [source, target] => (source, target, "rw"),
            [source, target, modes] => (source, target, modes),
            _ => bail!("{text:?} is not TARGET, SOURCE:TARGET or SOURCE:TARGET:ro"),
        };
        if let Some(mode) =
            modes.split(',').find(|mode| !MODES.contains(mode) && !IGNORED_MODES.contains(mode))
        {
            bail!("{text:?} has the unsupported option {mode:?}");
        }
        Volume::check_target(target)?;
        let source = match source {
            "" => Source::Anonymous,
            path if path.starts_with('.') || path.contains('/') => {
                Source::Host(here.join(path).components().collect())
            }
            name => Source::Named(name.to_owned()),
        };
        let has = |wanted| modes.split(',').any(|mode| mode == wanted);
        Ok(Volume {
            source,
            target: target.into(),
            is_read_only: has("ro"),
            copies_image: !has("nocopy"),
            is_optional: has("optional"),
        })
    }

    pub(super) fn check_target(text: &str) -> anyhow::Result<()> {
        let path = Path::new(text);
        let is_plain = path.components().all(|part| part != Component::ParentDir);
        ensure!(
            path.is_absolute() && path.parent().is_some() && is_plain,
            "{text:?} is not an absolute path below `/`"
        );
        Ok(())
    }

    fn is_file(&self) -> bool {
        matches!(&self.source, Source::Host(path) if path.is_file())
    }
}

/// Decides where the files of each volume are, and fills it.
#[derive(Clone, Copy)]
pub(super) struct Volumes<'a> {
    pub(super) layout: &'a Layout,
    pub(super) images: Images<'a>,
}

impl Volumes<'_> {
    /// Returns the mounts of a node or a job, the outer ones first. `cluster` is the directory of the nodes.
    pub(super) fn mounts(&self, node: NodeId, cluster: &Path) -> Vec<Mount> {
        let mount = |source, target: &str| Mount { source, target: target.into(), is_read_only: false };
        let data_dir = self.layout.nodes[&node].data_dir.iter();
        let mut mounts =
            Vec::from_iter(data_dir.map(|path| mount(Some(self.layout.data_dir(node, cluster)), path)));
        mounts.extend(self.layout.file_of(node).tmpfs.iter().map(|path| mount(None, path)));
        mounts.extend(self.volumes(node).into_iter().map(|volume| {
            let source = match self.storage(node, &volume) {
                Storage::Host(path) => path,
                Storage::Disk(owner, path) => self.layout.data_dir(owner, cluster).join(path),
                Storage::Shared(name) => cluster.join("shared").join(name),
            };
            Mount { source: Some(source), target: volume.target, is_read_only: volume.is_read_only }
        }));
        mounts.extend(inline_files::inline_mounts(self.layout, node, cluster));
        mounts.sort_by_key(|mount| mount.target.components().count());
        mounts
    }

    /// Fills the volumes of a new node, whose disk will be a copy of `dir`.
    pub(super) fn fill_volumes(&self, node: NodeId, dir: &Path, cluster: &Path) -> anyhow::Result<()> {
        for volume in self.volumes(node) {
            let to = match self.storage(node, &volume) {
                Storage::Disk(owner, path) if owner == node => dir.join(path),
                Storage::Shared(name) if !cluster.join("shared").join(&name).exists() => {
                    cluster.join("shared").join(name)
                }
                Storage::Host(path) => {
                    ensure!(
                        path.exists(),
                        "the volume {} does not exist\nhint: create it, or check `volumes`",
                        path.display()
                    );
                    continue;
                }
                Storage::Disk(..) | Storage::Shared(_) => continue,
            };
            let (from, mut budget) = match (&volume.source, self.images.image_of(node)) {
                (Source::Host(path), _) => {
                    (path.canonicalize().unwrap_or_else(|_| path.clone()), COPY_BYTES_MAX)
                }
                (_, Some(image)) => (resolve_within(&image.root, &volume.target)?, u64::MAX),
                (_, None) => continue,
            };
            let has_files =
                from.exists() && (volume.copies_image || matches!(volume.source, Source::Host(_)));
            let fill = |budget| {
                // An outer volume may have put anything there, even a link.
                let base = if to.starts_with(dir) { dir } else { cluster };
                let mut inner = to.ancestors().take_while(|it| *it != base);
                ensure!(!inner.any(Path::is_symlink), "its path leads through a link in another volume");
                let _ = fs::remove_dir_all(&to).or_else(|_| fs::remove_file(&to));
                fs::create_dir_all(if has_files { to.parent().unwrap_or(dir) } else { &to })?;
                let outside = cluster.canonicalize()?;
                if has_files { copy(&from, &to, &outside, budget) } else { Ok(()) }
            };
            fill(&mut budget).with_context(|| {
                format!("fill the volume {} from {}", volume.target.display(), from.display())
            })?;
        }
        Ok(())
    }

    /// Returns whether a node can have files on its disk. The volumes of its image are unknown until that is loaded.
    pub(super) fn has_disk(&self, node: NodeId) -> bool {
        let is_on_disk =
            |volume: &Volume| !volume.is_file() && matches!(self.storage(node, volume), Storage::Disk(..));
        self.images.image_of(node).is_none()
            || self.layout.nodes[&node].data_dir.is_some()
            || self.volumes(node).iter().any(is_on_disk)
    }

    /// Returns where the harness finds a file that the container of a node has at its first start.
    pub(super) fn initial_file(&self, node: NodeId, path: &Path) -> Option<PathBuf> {
        let image = self.images.image_of(node)?;
        let in_volume = self.volumes(node).into_iter().rev().find_map(|volume| match volume.source {
            Source::Host(source) => {
                Some(source.join(path.strip_prefix(&volume.target).ok()?).components().collect())
            }
            Source::Anonymous | Source::Named(_) => None,
        });
        in_volume.or_else(|| resolve_within(&image.root, path).ok())
    }

    /// Returns the entries that a node's volumes add to a directory of its container.
    pub(super) fn mount_points_in(&self, node: NodeId, dir: &Path) -> Vec<OsString> {
        let name = |volume: &Volume| Some(volume.target.strip_prefix(dir).ok()?.iter().next()?.to_owned());
        self.layout.nodes[&node].volumes.iter().filter_map(name).collect()
    }

    /// Returns whether a node can write to a volume that is on no disk.
    pub(super) fn writes_shared_volume(&self, node: NodeId) -> bool {
        self.volumes(node)
            .iter()
            .any(|it| !it.is_read_only && matches!(self.storage(node, it), Storage::Shared(_)))
    }

    /// Returns a node's own volumes, and those of its image that nothing replaces.
    fn volumes(&self, node: NodeId) -> Vec<Volume> {
        let (own, mut volumes) = (&self.layout.nodes[&node], self.layout.nodes[&node].volumes.clone());
        for (path, _) in self.images.image_of(node).iter().flat_map(|image| &image.config.volumes).flatten() {
            let target = Path::new(path);
            let is_replaced = volumes.iter().any(|volume| volume.target == target)
                || own.data_dir.iter().any(|dir| target.starts_with(dir))
                || self.layout.file_of(node).tmpfs.iter().any(|dir| target == Path::new(dir));
            if !is_replaced && Volume::check_target(path).is_ok() {
                volumes.push(Volume { target: target.to_owned(), copies_image: true, ..Volume::default() });
            }
        }
        volumes.sort_by_key(|volume| volume.target.components().count());
        volumes
    }

    fn storage(&self, node: NodeId, volume: &Volume) -> Storage {
        let on_disk =
            |owner, volume: &Volume| Storage::Disk(owner, volume.target.components().skip(1).collect());
        let all =
            self.layout.samples().flat_map(|(id, node)| node.volumes.iter().map(move |volume| (id, volume)));
        let users = Vec::from_iter(all.filter(|(_, other)| other.source == volume.source));
        // A job has ended before the first fault, so it can use the disk of a node.
        let lasting = Vec::from_iter(users.iter().filter(|(id, _)| !self.layout.table(*id).is_job));
        let is_written =
            !volume.is_read_only || (!volume.is_file() && users.iter().any(|(_, it)| !it.is_read_only));
        let name = match (&volume.source, &lasting[..]) {
            (Source::Host(path), _) if !is_written && volume.is_optional && !path.exists() => host_name(path),
            (Source::Host(path), _) if !is_written => return Storage::Host(path.clone()),
            _ if volume.is_file() || users.len() <= 1 => return on_disk(node, volume),
            (Source::Anonymous, _) => return on_disk(node, volume),
            (_, [(owner, volume)]) => return on_disk(*owner, volume),
            (Source::Named(name), _) => name.clone(),
            (Source::Host(path), _) => host_name(path),
        };
        Storage::Shared(name)
    }
}

/// Returns the name of the shared directory that stands for a path of the host.
fn host_name(path: &Path) -> String {
    format!("host-{:08x}", crc32fast::hash(path.as_os_str().as_encoded_bytes()))
}

/// Copies a file or a directory, without following links and without the directories around `outside`.
fn copy(from: &Path, to: &Path, outside: &Path, budget: &mut u64) -> anyhow::Result<()> {
    let file = from.symlink_metadata()?;
    *budget = budget.checked_sub(file.len()).with_context(|| {
        format!("it holds over {} MiB\nhint: add `:ro` to a volume that is only read", COPY_BYTES_MAX >> 20)
    })?;
    if file.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            if !outside.starts_with(entry.path()) {
                copy(&entry.path(), &to.join(entry.file_name()), outside, budget)?;
            }
        }
        let mode = std::os::unix::fs::MetadataExt::mode(&file) | 0o700;
        fs::set_permissions(to, std::os::unix::fs::PermissionsExt::from_mode(mode))?;
    } else if file.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else {
        ensure!(file.is_file(), "{} is a socket or a device\nhint: remove it from `volumes`", from.display());
        fs::copy(from, to)?;
    }
    Ok(())
}
