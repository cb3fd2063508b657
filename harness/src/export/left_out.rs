//! Tells the reader of an export which secrets it lacks, and how to supply each.

use std::collections::BTreeSet;
use std::path::Path;

use ordeal_output::secrets;

use super::bundle::REPRODUCE;

/// Describes the secrets that are missing from files which Ordeal reads, and so can complete. `names` are files and
/// directories in `out`.
pub(super) fn of_settings(out: &Path, names: &[&str]) -> Vec<String> {
    let note = |name| {
        format!("The secret {name} was left out: set the environment variable {name} for ./{REPRODUCE}.")
    };
    missing(out, names).into_iter().map(note).collect()
}

/// Like [`of_settings`], for disk images, whose other bytes may depend on a secret.
pub(super) fn of_images(out: &Path, names: &[&str]) -> Vec<String> {
    let note = |name| {
        format!(
            "The disk image lacks a secret: the environment variable {name} must have its original value."
        )
    };
    missing(out, names).into_iter().map(note).collect()
}

/// Describes the secrets that are missing from a copy of one of the user's files.
pub(super) fn of_copy(shown: &Path, contents: &[u8]) -> Option<String> {
    let names = Vec::from_iter(BTreeSet::from_iter(secrets::names_in(contents))).join(", ");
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

fn missing(out: &Path, names: &[&str]) -> BTreeSet<String> {
    let paths = names.iter().flat_map(|name| secrets::files_in(&out.join(name)));
    paths.flat_map(|path| secrets::names_in_file(&path)).collect()
}
