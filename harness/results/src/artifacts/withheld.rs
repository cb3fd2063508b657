//! Keeps the files that other programs have written out of a result if they hold secrets.
//!
//! Such a file is evidence, and is never edited. It moves to an *entry*, which is a directory in the owner's private
//! store, and `withheld.json` says so. A link beside the entry leads back to the result. The entry is deleted once the
//! result is gone: at once if Ordeal has deleted that, and otherwise when it is old, since the user may have moved it.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use ordeal_history::display::counted;
use ordeal_lab::directory::copy_tree;
use ordeal_lab::machine::unconfined;
use ordeal_lab::procfs::umask;
use ordeal_output::secrets;
use serde::{Deserialize, Serialize};

use super::RunDir;
use super::rundir::{read_json, write_json};

pub const FILE: &str = "withheld.json";
const VERSION: u32 = 1;
const LINK_ENDING: &str = "result";
/// How long an entry outlasts a result that is no longer in its place.
const ORPHAN_AGE_MAX: Duration = Duration::from_hours(30 * 24);
/// The first parts of a path, such as `nodes/n1`, are Ordeal's own.
const OWN_DEPTH: usize = 2;
/// The logs that Ordeal writes for other programs. Their rotated files and their times have further endings.
const LOGS: [&str; 4] = ["log", "client.log", "generator.log", "output"];
/// The endings of the files that Ordeal writes at the top of a run.
const OWN_ENDINGS: [&str; 7] = ["json", "jsonl", "toml", "html", "txt", "log", "old"];

/// The files that are missing from a result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld {
    version: u32,
    /// Where they are, under the same relative paths. It is absent if they could not be kept.
    pub dir: Option<PathBuf>,
    pub files: Vec<String>,
}

impl Withheld {
    pub fn read(result: &Path) -> Option<Withheld> {
        read_json(&result.join(FILE)).ok().filter(|withheld: &Withheld| withheld.version == VERSION)
    }

    pub fn sentence(&self) -> String {
        let files = counted(self.files.len(), "file");
        match &self.dir {
            Some(dir) => format!("{files} with secrets, moved to {}", dir.display()),
            None => format!("{files} with secrets, deleted because there was no other place for them"),
        }
    }

    /// Like [`Withheld::sentence`], for a line that has no room for the path.
    pub fn brief(&self) -> String {
        format!("{} with secrets; see {FILE}", counted(self.files.len(), "file"))
    }
}

impl RunDir {
    /// Lists the files that Ordeal has not written, and so has not masked, by their relative paths.
    pub fn foreign_files(&self) -> Vec<PathBuf> {
        let mut files = files_below(self.path());
        files.retain(|path| !is_own(path));
        files
    }
}

/// Lists the regular files of a result by their relative paths.
pub fn files_below(result: &Path) -> Vec<PathBuf> {
    secrets::files_in(result).filter_map(|path| Some(path.strip_prefix(result).ok()?.to_owned())).collect()
}

/// Returns whether a file of a result has a secret in its contents or in its name.
pub fn has_secret(result: &Path, file: &Path) -> bool {
    masked_name(file) != file.to_string_lossy() || secrets::is_in_file(&result.join(file))
}

/// Moves files out of a result, and notes that there.
pub fn withhold(result: &Path, files: &[PathBuf]) -> anyhow::Result<Option<Withheld>> {
    if files.is_empty() {
        return Ok(None);
    }
    // Only this thread sees the result's own files, and only an unconfined one can write to the private store.
    let gathered =
        tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir_in(result)?;
    for file in files {
        let target = gathered.path().join(file);
        fs::create_dir_all(target.with_file_name(""))?;
        remove_with(result, file, |path| fs::rename(path, target))?;
    }
    let dir = unconfined(|| keep(gathered.path(), result)).ok();
    let withheld =
        Withheld { version: VERSION, dir, files: files.iter().map(|file| masked_name(file)).collect() };
    write_json(&result.join(FILE), &withheld)?;
    Ok(Some(withheld))
}

/// Deletes a file of a result that is no evidence.
pub fn discard(result: &Path, file: &Path) -> anyhow::Result<()> {
    remove_with(result, file, |path| fs::remove_file(path))
}

/// Gives the directory of a result the mode of any other, once it has no secrets.
pub fn share(result: &Path) -> std::io::Result<()> {
    let mode = result.metadata()?.permissions().mode();
    fs::set_permissions(result, PermissionsExt::from_mode(mode | (0o777 & !umask())))
}

/// Tells the entry of a result, if it has one on this machine, where the result is going.
pub fn relocate(result: &Path, destination: &Path) {
    let name = Withheld::read(result).and_then(|withheld| Some(withheld.dir?.file_name()?.to_owned()));
    if let Some((store, name)) = store().ok().zip(name) {
        let link = store.join(name).with_added_extension(LINK_ENDING);
        // Without its link, an entry is kept for good.
        let _ = fs::remove_file(&link).and_then(|()| symlink(real_path(destination), &link));
    }
}

/// Deletes the entries whose results were in the directory `deleted`.
pub fn forget(deleted: &Path) {
    let deleted = real_path(deleted);
    delete_orphans(|result| result.starts_with(&deleted));
}

/// Makes an entry of the gathered files. Without a private store, as under a read-only home, it is a temporary directory.
fn keep(gathered: &Path, result: &Path) -> anyhow::Result<PathBuf> {
    delete_orphans(|_| false);
    let prefix = format!("{}-", result.file_name().unwrap_or_default().display());
    let mut builder = tempfile::Builder::new();
    builder.prefix(&prefix).permissions(PermissionsExt::from_mode(0o700));
    let in_store = store().and_then(|store| {
        DirBuilder::new().recursive(true).mode(0o700).create(&store)?;
        let entry = builder.tempdir_in(store)?;
        symlink(real_path(result), entry.path().with_added_extension(LINK_ENDING))?;
        Ok(entry)
    });
    let entry = in_store.or_else(|_| builder.tempdir())?;
    if fs::rename(gathered, &entry).is_err() {
        copy_tree(&gathered.join("."), entry.path())?;
    }
    Ok(entry.keep())
}

/// Deletes the entries without a result, if they are old or `is_deleted` says that their results will not come back.
fn delete_orphans(is_deleted: impl Fn(&Path) -> bool) {
    for link in store().and_then(fs::read_dir).into_iter().flatten().flatten() {
        let Ok(result) = fs::read_link(link.path()) else { continue };
        let age = link.metadata().ok().and_then(|metadata| metadata.modified().ok()?.elapsed().ok());
        if (is_deleted(&result) || age > Some(ORPHAN_AGE_MAX)) && !result.join(FILE).exists() {
            // A later call tries again.
            let _ = fs::remove_dir_all(link.path().with_extension(""))
                .and_then(|()| fs::remove_file(link.path()));
        }
    }
}

/// Takes a file out of its directory, which may be read-only, or have a secret as its name.
fn remove_with(
    result: &Path,
    file: &Path,
    remove: impl FnOnce(&Path) -> std::io::Result<()>,
) -> anyhow::Result<()> {
    let path = result.join(file);
    let dir = path.with_file_name("");
    let before = dir.metadata()?.permissions();
    fs::set_permissions(&dir, PermissionsExt::from_mode(before.mode() | 0o700))?;
    remove(&path).with_context(|| format!("remove {}, which has a secret", masked_name(file)))?;
    fs::set_permissions(&dir, before)?;
    for dir in file.ancestors().skip(1).take_while(|dir| masked_name(dir) != dir.to_string_lossy()) {
        // It fails until the last file is gone.
        let _ = fs::remove_dir(result.join(dir));
    }
    Ok(())
}

/// Returns the relative path of a file without the secrets in the names that another program has chosen.
pub fn masked_name(file: &Path) -> String {
    let names = file.iter().map(OsStr::to_string_lossy).enumerate();
    let masked = names.map(|(depth, name)| secrets::mask_if(&name, |_| depth >= OWN_DEPTH).into_owned());
    Vec::from_iter(masked).join("/")
}

fn is_own(file: &Path) -> bool {
    let is_log = |name: &str| LOGS.contains(&name.trim_suffix(".times").trim_suffix(".old"));
    let names = Vec::from_iter(file.iter().map(|name| name.to_str().unwrap_or_default()));
    match names[..] {
        ["schedule"] | ["stopped", _] => true,
        [name] | [RunDir::CRASH_STATE, name] => {
            name.rsplit_once('.').is_some_and(|(_, ending)| OWN_ENDINGS.contains(&ending))
        }
        [_, name] | [_, _, name] | [_, "jobs", _, name] => is_log(name),
        _ => false,
    }
}

fn store() -> std::io::Result<PathBuf> {
    Ok(secrets::state_dir()?.join("withheld"))
}

/// Resolves the links in the path of a directory that need not exist.
fn real_path(dir: &Path) -> PathBuf {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let parent = dir.parent().and_then(|parent| parent.canonicalize().ok());
    parent.zip(dir.file_name()).map_or_else(|| dir.clone(), |(parent, name)| parent.join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_that_ordeal_has_masked_are_its_own() {
        for own in
            ["verdict.json", "schedule", "nodes/n1/log.old.times", "nodes/client.log", "nodes/jobs/n4/output"]
        {
            assert!(is_own(Path::new(own)), "{own}");
        }
        for foreign in [
            "packets.pcap",
            "nodes/n1/data/log",
            "nodes/n1/a.json",
            "crash-state/n1/data/log",
            "nodes/shared/a/log",
        ] {
            assert!(!is_own(Path::new(foreign)), "{foreign}");
        }
    }
}
