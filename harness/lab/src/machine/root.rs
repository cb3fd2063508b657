//! The root file system of a node that runs an image: an overlay whose changes are kept in memory.
//!
//! It outlasts restarts and power losses, as the writable layer of a Docker container does.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::is_inside;

/// The names in the directory of a root: the overlay, and a mount point for each container's private files.
pub(super) const MERGED: &str = "root";
pub(super) const STAGE: &str = "stage";
/// The directory that receives the overlay's changes.
const UPPER: &str = "upper";

/// A mounted root. Dropping it discards the changes.
#[derive(Debug)]
pub struct Root {
    dir: PathBuf,
    image: PathBuf,
}

impl Root {
    /// Mounts a root in `dir`, on top of the files of an image.
    pub fn mount(dir: &Path, image: &Path) -> anyhow::Result<Root> {
        ensure!(is_inside(), "an image can only be mounted inside the harness's sandbox");
        fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
        mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), None::<&str>).context("mount a tmpfs")?;
        let root = Root { dir: dir.to_owned(), image: image.to_owned() };
        [UPPER, "work", MERGED, STAGE].iter().try_for_each(|name| fs::create_dir(dir.join(name)))?;
        // A path could contain the separators of the options.
        let (lower, own) = (File::open(image)?, File::open(dir)?);
        let [lower, own] = [&lower, &own].map(|it| format!("/proc/thread-self/fd/{}", it.as_raw_fd()));
        let options = format!("lowerdir={lower},upperdir={own}/{UPPER},workdir={own}/work,userxattr");
        mount(Some("overlay"), &dir.join(MERGED), Some("overlay"), MsFlags::empty(), Some(&*options))
            .context("mount the image as an overlay\nhint: images need Linux 5.11 or later")?;
        Ok(root)
    }

    /// Returns the directory with the changed files of the root in `dir`, and the one in which programs see them.
    #[must_use]
    pub fn changed_and_seen(dir: &Path) -> (PathBuf, PathBuf) {
        (dir.join(UPPER), dir.join(MERGED))
    }

    pub fn is_of(&self, image: &Path) -> bool {
        self.image == image
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        // Whatever is left goes with the sandbox.
        let _ = umount2(&self.dir, MntFlags::MNT_DETACH);
        let _ = fs::remove_dir(&self.dir);
    }
}
