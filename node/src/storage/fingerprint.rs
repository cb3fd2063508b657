//! Identifies files, as opposed to their contents, by properties that no file copy preserves.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use rustix::fs::{major, minor};
use serde::{Deserialize, Serialize};

use super::StorageError;
use super::error::io_error;

/// A file's inode and creation time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub(super) inode: u64,
    /// 0 if the file system does not record it.
    pub(super) created_ns: u128,
}

/// A segment of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Segment {
    /// Later segments have greater names.
    pub(super) name: String,
    pub(super) file: Fingerprint,
}

/// How a file relates to an earlier fingerprint, from the most to the least alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Similarity {
    Same,
    /// It has the same inode number, but was created at another time.
    Recreated,
    Different,
}

impl Fingerprint {
    pub(super) fn of(path: &Path) -> Result<Fingerprint, StorageError> {
        path.metadata().map(|file| Fingerprint::from(&file)).map_err(io_error("stat", path))
    }

    /// Creation times count only if both are known, since a kernel or sandbox may hide them.
    pub(super) fn compare(self, other: Fingerprint) -> Similarity {
        let is_timed = self.created_ns > 0 && other.created_ns > 0;
        if self.inode != other.inode {
            Similarity::Different
        } else if is_timed && self.created_ns != other.created_ns {
            Similarity::Recreated
        } else {
            Similarity::Same
        }
    }
}

impl From<&Metadata> for Fingerprint {
    fn from(file: &Metadata) -> Fingerprint {
        let created = file.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        Fingerprint { inode: file.ino(), created_ns: created.unwrap_or_default().as_nanos() }
    }
}

impl Segment {
    /// The newest segment in a data directory.
    pub(super) fn newest(dir: &Path) -> Result<Option<Segment>, StorageError> {
        let log = dir.join("wal");
        let names: io::Result<Vec<_>> =
            fs::read_dir(&log).and_then(|items| items.map(|item| Ok(item?.file_name())).collect());
        let names = match names {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            names => names.map_err(io_error("list", &log))?,
        };
        let segments =
            names.iter().filter(|name| Path::new(name).extension().is_some_and(|end| end == "wal"));
        let Some(name) = segments.filter_map(|name| name.to_str()).max() else { return Ok(None) };
        Ok(Some(Segment { name: name.to_owned(), file: Fingerprint::of(&log.join(name))? }))
    }

    /// Compares it with the file that now has its name. The log deletes old segments, so a missing one passes.
    pub(super) fn compare(&self, dir: &Path) -> Similarity {
        let found = Fingerprint::of(&dir.join("wal").join(&self.name));
        found.map_or(Similarity::Same, |found| self.file.compare(found))
    }
}

/// A checksum of the layers of the overlayfs mount that holds `dir`; `None` on any other file system.
pub(super) fn overlay_layers(dir: &Path) -> Option<u32> {
    layers_of(&mount_of(dir)?)
}

/// The type of the file system that holds `dir`, if it may number its inodes anew at each mount.
pub(super) fn unstable_file_system(dir: &Path) -> Option<String> {
    unstable_type_of(&mount_of(dir)?).map(str::to_owned)
}

/// The line of `mountinfo` for the file system that holds `dir`.
fn mount_of(dir: &Path) -> Option<String> {
    let device = dir.metadata().ok()?.dev();
    let device = format!("{}:{}", major(device), minor(device));
    let mounts = fs::read("/proc/self/mountinfo").ok()?;
    String::from_utf8_lossy(&mounts)
        .lines()
        .find(|line| line.split(' ').nth(2) == Some(&device))
        .map(str::to_owned)
}

fn unstable_type_of(mount: &str) -> Option<&str> {
    let mut fields = mount.split_once(" - ")?.1.split(' ');
    let (name, source, options) = (fields.next()?, fields.next()?, fields.next()?);
    let is_unstable = match name.split('.').next()? {
        // It depends on the driver. The harness's simulated disk is known to keep its numbers.
        "fuse" | "fuseblk" => source != "ordeal",
        "cifs" | "smb3" => !options.split(',').any(|option| option == "serverino"),
        "vfat" | "msdos" | "exfat" | "vboxsf" | "9p" | "virtiofs" | "aufs" => true,
        _ => false,
    };
    is_unstable.then_some(name)
}

fn layers_of(mount: &str) -> Option<u32> {
    let options = mount.split_once(" - overlay ")?.1.split([' ', ',']);
    let layers: String =
        options.filter(|option| option.starts_with("lowerdir") || option.starts_with("upperdir")).collect();
    Some(crc32fast::hash(layers.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unstable_inode_numbers_are_known_from_the_type_and_options() {
        for (mount, expected) in [
            ("ext4 /dev/vda rw", None),
            ("fuse.sshfs host:/data rw", Some("fuse.sshfs")),
            ("exfat /dev/sdb1 rw", Some("exfat")),
            ("cifs //host/data rw,serverino", None),
            ("cifs //host/data rw", Some("cifs")),
        ] {
            assert_eq!(unstable_type_of(&format!("60 25 0:41 / /a rw shared:1 - {mount}")), expected);
        }
    }

    #[test]
    fn overlay_mounts_differ_only_by_their_layers() {
        let mounts = "\
            25 1 254:0 / / rw - ext4 /dev/vda rw\n\
            60 25 0:41 / /a rw - overlay overlay rw,lowerdir=/l,upperdir=/u,workdir=/w\n\
            61 25 0:42 / /b rw shared:1 - overlay none rw,lowerdir=/l,upperdir=/u,workdir=/x,xino=on\n\
            62 25 0:43 / /c rw - overlay overlay rw,lowerdir=/m:/l,upperdir=/u,workdir=/w\n";
        let [plain, first, again, restacked] =
            std::array::from_fn(|at| layers_of(mounts.lines().nth(at).unwrap()));
        assert!(plain.is_none() && first.is_some() && restacked.is_some());
        assert_eq!(first, again);
        assert_ne!(first, restacked);
    }
}
