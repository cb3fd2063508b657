//! Tells the reader of an export which secrets it lacks, and how to supply each.

use std::collections::BTreeSet;
use std::path::Path;

use ordeal_crash::masked_image;
use ordeal_output::secrets;
use ordeal_results::artifacts::withheld;

use super::bundle::REPRODUCE;

/// Describes the secrets that are missing from files which Ordeal reads, and so can complete. `names` are files in `out`.
pub(super) fn of_settings(out: &Path, names: &[&str]) -> Vec<String> {
    let note = |name| {
        format!("The secret {name} was left out: set the environment variable {name} for ./{REPRODUCE}.")
    };
    let files = names.iter().filter_map(|name| std::fs::read(out.join(name)).ok());
    BTreeSet::from_iter(files.flat_map(|bytes| secrets::names_in(&bytes))).into_iter().map(note).collect()
}

/// Takes the files with secrets out of the disk images, and describes what a recheck then needs. Other bytes may depend
/// on a secret, so no other value will do.
pub(super) fn of_images(out: &Path) -> anyhow::Result<Vec<String>> {
    masked_image::add_copies(out)?;
    for file in masked_image::originals(out) {
        withheld::discard(out, &file)?;
    }
    let note = |name| {
        format!(
            "The disk image lacks a secret: the environment variable {name} must have its original value."
        )
    };
    Ok(masked_image::missing_secrets(out).into_iter().map(note).collect())
}

/// Describes the secrets that are missing from a copy of one of the user's files.
pub(super) fn of_copy(shown: &Path, contents: &[u8]) -> Option<String> {
    let names = Vec::from_iter(secrets::names_in(contents)).join(", ");
    let shown = shown.display();
    (!names.is_empty()).then(|| {
        format!("{shown} lacks the value of {names}: replace each word that begins with ORDEAL_SECRET there.")
    })
}

/// Describes a file that is left out whole.
pub(super) fn of_file(shown: &Path) -> String {
    format!(
        "{} was left out, because it is private or has a secret: put your own file there.",
        shown.display()
    )
}

/// Returns whether a file must be left out whole. A program would not survive a change of its bytes.
pub(super) fn is_withheld(path: &Path, contents: &[u8]) -> bool {
    secrets::is_private(path)
        || (str::from_utf8(contents).is_err() && secrets::mask_bytes(contents) != contents)
}

pub(super) fn is_binary(path: &Path) -> bool {
    std::fs::read(path).is_ok_and(|contents| str::from_utf8(&contents).is_err())
}
