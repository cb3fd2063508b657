//! Lists what a trial has changed, by comparing the upper directory of each overlay with the machine's files.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The root of the main thread, which is never in a view.
const MACHINE_ROOT: &str = "/proc/self/root";
/// Marks a directory that has replaced the machine's.
const OPAQUE: &str = "user.overlay.opaque";

/// One overlay.
#[derive(Debug)]
pub(super) struct Layer {
    /// The directory that it covers.
    pub(super) dir: PathBuf,
    /// The directory that receives its changes.
    pub(super) upper: PathBuf,
    /// The metadata of `dir` when the overlay was mounted. Other programs may change or remove it meanwhile.
    pub(super) original: Metadata,
}

/// A path that the view no longer shares with the machine.
pub(super) struct Change {
    pub(super) path: PathBuf,
    /// Whether the machine has nothing there.
    pub(super) is_new: bool,
    /// False for a file that was merely opened for writing.
    pub(super) differs: bool,
    pub(super) is_socket: bool,
}

impl Layer {
    /// Returns where the copy of `path` would be, if this layer covers it.
    pub(super) fn upper_path(&self, path: &Path) -> Option<PathBuf> {
        Some(self.upper.join(path.strip_prefix(&self.dir).ok()?))
    }
}

impl Change {
    /// Removes a new file or an empty directory. The calling thread must be in the view.
    pub(super) fn remove(&self) -> io::Result<()> {
        fs::remove_file(&self.path).or_else(|_| fs::remove_dir(&self.path))
    }
}

/// Returns the changes, each directory before its entries.
pub(super) fn list(layers: &[Layer], is_exempt: &dyn Fn(&Path) -> bool) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut pending =
        Vec::from_iter(layers.iter().map(|layer| (layer, layer.dir.clone(), layer.upper.clone())));
    while let Some((layer, path, upper)) = pending.pop() {
        // A process that outlives its trial may have removed it.
        let Ok(copy) = upper.symlink_metadata() else { continue };
        if is_exempt(&path) {
            continue;
        }
        if copy.is_dir() {
            for entry in fs::read_dir(&upper).into_iter().flatten().flatten() {
                let name = entry.file_name();
                pending.push((layer, path.join(&name), upper.join(name)));
            }
        }
        let real = if path == layer.dir {
            Some(layer.original.clone())
        } else {
            Path::new(MACHINE_ROOT).join(path.strip_prefix("/").unwrap_or(&path)).symlink_metadata().ok()
        };
        let differs = real.as_ref().is_none_or(|real| differs(real, &copy, &upper));
        // A directory is also copied when something in it changes.
        if differs || !copy.is_dir() {
            changes.push(Change {
                path,
                is_new: real.is_none(),
                differs,
                is_socket: copy.file_type().is_socket(),
            });
        }
    }
    changes
}

/// A removed entry is a device in the upper directory, so its mode differs too.
fn differs(real: &Metadata, copy: &Metadata, upper: &Path) -> bool {
    if copy.is_dir() {
        let mut value = [0];
        let is_replaced = rustix::fs::lgetxattr(upper, OPAQUE, &mut value[..]).is_ok() && value == *b"y";
        // The root of a user namespace owns the copies of the directories of other users.
        return is_replaced || real.mode() != copy.mode() || (real.uid() != copy.uid() && copy.uid() != 0);
    }
    let state = |file: &Metadata| (file.mode(), file.uid(), file.gid(), file.len(), file.modified().ok());
    state(real) != state(copy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_covered_directory_that_another_program_removes_is_no_change() {
        let (dir, upper) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let original = dir.path().metadata().unwrap();
        let layers = [Layer { dir: dir.path().to_owned(), upper: upper.path().to_owned(), original }];
        drop(dir);
        fs::write(upper.path().join("new"), "").unwrap();
        let paths = Vec::from_iter(list(&layers, &|_| false).into_iter().map(|change| change.path));
        assert_eq!(paths, [layers[0].dir.join("new")]);
    }
}
