//! Lets a kept image be rechecked although its files with secrets are withheld.
//!
//! The directory `masked` of a finding has a copy of each such file, with placeholders in its contents and in its name.
//! Its owner gets the exact bytes back from the vault. Anybody else supplies each secret by its name.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use ordeal_lab::directory::copy_tree;
use ordeal_output::secrets;
use ordeal_results::artifacts::withheld;
use tempfile::TempDir;

use super::IMAGE_PARTS;

pub const COPIES: &str = "masked";

/// Adds the copies to the directory of a finding.
pub fn add_copies(finding: &Path) -> anyhow::Result<()> {
    for file in withheld::files_below(finding) {
        let Some((part, inside)) =
            IMAGE_PARTS.iter().find_map(|part| Some((part, file.strip_prefix(part).ok()?)))
        else {
            continue;
        };
        let name = secrets::mask_setting(&inside.to_string_lossy());
        let has_secret_name = name != inside.to_string_lossy();
        if has_secret_name || secrets::is_in_file(&finding.join(&file)) {
            let place = if has_secret_name { Path::new(part).join(name) } else { file.clone() };
            let copy = finding.join(COPIES).join(place);
            copy_file(&finding.join(&file), &copy)?;
            rewrite(&copy, &secrets::mask_stored(&fs::read(&copy)?))?;
        }
    }
    Ok(())
}

/// Returns the relative paths of the files that have copies and are still there, as they are in a test that was killed.
pub fn originals(finding: &Path) -> Vec<PathBuf> {
    let files = withheld::files_below(&finding.join(COPIES)).into_iter().map(|copy| original_of(&copy));
    files.filter(|file| finding.join(file).exists()).collect()
}

/// Returns the names of the secrets that a recheck needs.
pub fn missing_secrets(finding: &Path) -> Vec<String> {
    let mut names = Vec::new();
    for path in IMAGE_PARTS.iter().chain(&[COPIES]).flat_map(|part| secrets::files_in(&finding.join(part))) {
        names.extend(names_in_file(&path));
        names.extend(secrets::names_in(path.as_os_str().as_bytes()));
    }
    names.sort();
    names.dedup();
    names
}

/// Returns a private directory with the whole image, unless the finding has that itself.
pub(super) fn restored(finding: &Path) -> anyhow::Result<Option<TempDir>> {
    if missing_secrets(finding).is_empty() {
        return Ok(None);
    }
    let whole = tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir()?;
    for part in IMAGE_PARTS.iter().filter(|part| finding.join(part).exists()) {
        copy_tree(&finding.join(part), &whole.path().join(part))?;
    }
    for file in withheld::files_below(&finding.join(COPIES)) {
        let original = original_of(&file);
        secrets::require(original.as_os_str().as_bytes()).with_context(|| finding.display().to_string())?;
        copy_file(&finding.join(COPIES).join(&file), &whole.path().join(original))?;
    }
    // An image may also have its placeholders in the files themselves.
    for path in secrets::files_in(whole.path()).filter(|path| !names_in_file(path).is_empty()) {
        let bytes = fs::read(&path)?;
        let bytes = secrets::restore_bytes(&bytes);
        secrets::require(&bytes).with_context(|| finding.display().to_string())?;
        rewrite(&path, &bytes)?;
    }
    Ok(Some(whole))
}

fn original_of(copy: &Path) -> PathBuf {
    OsStr::from_bytes(&secrets::restore_bytes(copy.as_os_str().as_bytes())).into()
}

fn names_in_file(path: &Path) -> Vec<String> {
    let mut names = Vec::new();
    // The file's real reader reports an error.
    let _ = secrets::for_each_chunk(path, |chunk| names.extend(secrets::names_in(chunk)));
    names
}

fn copy_file(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to.with_file_name(""))?;
    // An existing file may be read-only.
    let _ = fs::remove_file(to);
    copy_tree(from, to)
}

/// Replaces the contents of a file, even a read-only one. It keeps its mode and its time, on which a server may depend.
fn rewrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let before = path.metadata()?;
    fs::set_permissions(path, PermissionsExt::from_mode(0o600))?;
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.set_modified(before.modified()?)?;
    file.set_permissions(before.permissions())
}
