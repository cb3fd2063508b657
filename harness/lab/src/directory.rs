//! Replaces the contents of a directory. A node may recognise its files by their inodes, so both ways keep them
//! where they can.
//!
//! ```text
//!   lab-exec files overwrite FROM TO   writes into the files of TO, after moving back any that were displaced
//!   lab-exec files displace FROM TO    like `rsync -a --delete`, but hides the files that differ inside TO
//!   lab-exec files add FROM TO         like `overwrite`, but removes nothing
//!   lab-exec files pin DIR DIR         hides a second name of each file, so that `overwrite` can bring it back
//!   lab-exec files unpin DIR DIR       removes those names
//!   lab-exec files remove DIR NAME     removes one file, if it exists
//! ```
//!
//! The work runs in a child process, like every access to a simulated [`disk`](super::disk).

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use anyhow::{Context, bail};

use super::sandbox::command::run_lab_exec;

/// Holds the displaced files. A data directory may be a mount point, so they cannot leave it.
pub const DISPLACED: &str = ".ordeal-displaced";

/// Makes `to`, which is created if necessary, a durable copy of `from`. Files are overwritten in place.
pub fn overwrite(from: &Path, to: &Path) -> anyhow::Result<()> {
    run_lab_exec(["files".into(), "overwrite".into(), from.into(), to.into()]).map(drop)
}

/// Like [`overwrite`], but a file that differs is replaced by a new one. A later [`overwrite`] brings it back.
pub fn displace(from: &Path, to: &Path) -> anyhow::Result<()> {
    run_lab_exec(["files".into(), "displace".into(), from.into(), to.into()]).map(drop)
}

/// Like [`overwrite`], but keeps the files that `from` lacks.
pub fn add(from: &Path, to: &Path) -> anyhow::Result<()> {
    run_lab_exec(["files".into(), "add".into(), from.into(), to.into()]).map(drop)
}

/// Keeps the inodes of the files in `dir` for a later [`overwrite`], even if a node replaces or removes the files.
pub fn pin(dir: &Path) -> anyhow::Result<()> {
    run_lab_exec(["files".into(), "pin".into(), dir.into(), dir.into()]).map(drop)
}

/// Undoes [`pin`].
pub fn unpin(dir: &Path) -> anyhow::Result<()> {
    run_lab_exec(["files".into(), "unpin".into(), dir.into(), dir.into()]).map(drop)
}

/// Removes the file `name` from `dir`, if it exists.
pub fn remove(dir: &Path, name: &str) -> anyhow::Result<()> {
    run_lab_exec(["files".into(), "remove".into(), dir.into(), name.into()]).map(drop)
}

/// The entry point of the child process.
pub(crate) fn main(args: &[OsString]) -> anyhow::Result<()> {
    let [verb, from, to] = args else { bail!("expected a verb and two paths") };
    let (from, to) = (Path::new(from), Path::new(to));
    if verb == "remove" {
        let removed = fs::remove_file(from.join(to));
        return removed.or_else(|error| {
            if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error.into()) }
        });
    }
    if verb == "add" {
        return copy(from, to, true).with_context(|| format!("copy {} to {}", from.display(), to.display()));
    }
    let hidden = to.join(DISPLACED);
    // Files that an earlier call hid are outdated by now.
    if verb != "overwrite" && hidden.exists() {
        fs::remove_dir_all(&hidden)?;
    }
    let prepared = match verb.to_str() {
        Some("pin") => return Ok(link(to, &hidden)?),
        Some("unpin") => return Ok(()),
        Some("displace") => hide(to, from, &hidden),
        _ if hidden.exists() => unhide(&hidden, to),
        _ => fs::create_dir_all(to),
    };
    let copied = prepared.and_then(|()| remove_extra(to, from)).and_then(|()| copy(from, to, false));
    copied.with_context(|| format!("copy {} to {}", from.display(), to.display()))
}

/// Returns the entries of a directory, without the displaced files.
pub(crate) fn entries(dir: &Path) -> io::Result<Vec<fs::DirEntry>> {
    let mut entries = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| entry.file_name() != DISPLACED);
    Ok(entries)
}

/// Moves the files of `dir` that differ from their counterparts in `model` to `hidden`.
fn hide(dir: &Path, model: &Path, hidden: &Path) -> io::Result<()> {
    fs::create_dir(hidden)?;
    for entry in entries(dir)? {
        let (counterpart, target) = (model.join(entry.file_name()), hidden.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            hide(&entry.path(), &counterpart, &target)?;
        } else if entry.file_type()?.is_file() && !is_same(&entry.path(), &counterpart) {
            fs::rename(entry.path(), target)?;
        }
    }
    File::open(hidden)?.sync_all()
}

fn link(dir: &Path, hidden: &Path) -> io::Result<()> {
    fs::create_dir(hidden)?;
    for entry in entries(dir)? {
        if entry.file_type()?.is_dir() {
            link(&entry.path(), &hidden.join(entry.file_name()))?;
        } else if entry.file_type()?.is_file() {
            fs::hard_link(entry.path(), hidden.join(entry.file_name()))?;
        }
    }
    Ok(())
}

fn unhide(hidden: &Path, dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    for entry in entries(hidden)? {
        let target = dir.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            unhide(&entry.path(), &target)?;
        } else {
            fs::rename(entry.path(), target)?;
        }
    }
    // A rename between two names of one file leaves both.
    fs::remove_dir_all(hidden)
}

fn is_same(one: &Path, other: &Path) -> bool {
    fs::read(one).is_ok_and(|bytes| fs::read(other).is_ok_and(|others| bytes == others))
}

/// Copies a file or directory with its links, holes, times and attributes, on all of which a disk image may depend.
pub fn copy_tree(from: &Path, to: &Path) -> anyhow::Result<()> {
    let output =
        std::process::Command::new("cp").args(["-a", "--"]).args([from, to]).output().context("start cp")?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim_end());
    Ok(())
}

/// Removes whatever is in `dir` and cannot be overwritten by its counterpart in `model`.
fn remove_extra(dir: &Path, model: &Path) -> io::Result<()> {
    for entry in entries(dir)? {
        let (kind, counterpart) = (entry.file_type()?, model.join(entry.file_name()));
        let is_alike = counterpart.symlink_metadata().is_ok_and(|meta| meta.file_type() == kind);
        match (kind.is_dir(), is_alike) {
            (true, true) => remove_extra(&entry.path(), &counterpart)?,
            (true, false) => fs::remove_dir_all(entry.path())?,
            (false, true) if kind.is_file() && !entry.metadata()?.permissions().readonly() => {}
            (false, _) => fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}

/// Copies a directory durably, since a power loss may follow. With `keeps_modes`, existing directories keep theirs.
fn copy(from: &Path, to: &Path, keeps_modes: bool) -> io::Result<()> {
    for entry in entries(from)? {
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            let keeps_mode = keeps_modes && target.exists();
            fs::create_dir_all(&target)?;
            copy(&entry.path(), &target, keeps_modes)?;
            if !keeps_mode {
                fs::set_permissions(&target, entry.metadata()?.permissions())?;
            }
        } else if kind.is_symlink() {
            std::os::unix::fs::symlink(fs::read_link(entry.path())?, &target)?;
        } else if kind.is_file() {
            if !is_same(&entry.path(), &target) {
                fs::copy(entry.path(), &target)?;
            }
            File::open(target)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn displaced_and_pinned_files_come_back_with_their_inodes() {
        let root = tempfile::tempdir().unwrap();
        let [data, older, newest] = ["data", "older", "newest"].map(|name| root.path().join(name));
        let run = |verb: &str, from: &Path, to: &Path| main(&[verb.into(), from.into(), to.into()]).unwrap();
        let state =
            |name| Some((fs::read_to_string(data.join(name)).ok()?, data.join(name).metadata().ok()?.ino()));
        fs::create_dir_all(data.join("log")).unwrap();
        fs::write(data.join("id"), "n1").unwrap();
        fs::write(data.join("log/1"), "a").unwrap();
        run("overwrite", &data, &older);
        fs::write(data.join("log/1"), "ab").unwrap();
        fs::write(data.join("log/2"), "c").unwrap();
        run("overwrite", &data, &newest);
        let before = ["id", "log/1", "log/2", "later"].map(state);

        run("displace", &older, &data);
        assert_eq!(
            (state("id"), state("log/1").unwrap().0, state("log/2")),
            (before[0].clone(), "a".to_owned(), None)
        );
        fs::write(data.join("later"), "").unwrap();
        run("overwrite", &newest, &data);
        assert_eq!(["id", "log/1", "log/2", "later"].map(state), before);
        assert!(!data.join(DISPLACED).exists());

        run("pin", &data, &data);
        fs::write(data.join("later"), "replaced").unwrap();
        fs::rename(data.join("later"), data.join("id")).unwrap();
        fs::remove_file(data.join("log/2")).unwrap();
        run("overwrite", &newest, &data);
        assert_eq!(["id", "log/1", "log/2", "later"].map(state), before);
        assert!(!data.join(DISPLACED).exists());
    }
}
