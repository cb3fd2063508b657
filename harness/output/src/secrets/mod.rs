//! Keeps secrets out of results, which are meant to be shared. `docs/systems.md` is the user's view.
//!
//! A value is *marked* as a secret because of where it came from (`sources`). The marks belong to the process, as its
//! environment does. *Foreign* text, which is what other programs print or return and what the user has written, has
//! each secret replaced with a *placeholder* where it enters a result, before anything shortens or rewrites it. So no
//! writer of results masks, and Ordeal's own text is never searched.
//!
//! A placeholder stands for the exact bytes that it has replaced. The programs under test need the real settings, so a
//! reader of stored ones calls [`restore`], which finds them in the owner's *vault* or under their names.

mod files;
mod foreign;
mod json;
mod matcher;
mod placeholder;
mod registry;
mod rules;
pub mod scan;
mod sources;
mod spellings;
mod vault;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex};

use ordeal_base::threads::Lock;

pub use self::files::{files_in, for_each_chunk, is_in_file};
pub use self::foreign::{Foreign, Stream, capture, mask_error};
pub use self::json::{mask_json, restore_json};
use self::matcher::Matcher;
pub use self::matcher::{SECRET_BYTES_MAX, Secret};
use self::registry::Registry;
pub use self::sources::{Marks, is_script};
pub use self::vault::{id as id_of, state_dir};

static REGISTRY: LazyLock<Mutex<Registry>> = LazyLock::new(|| {
    let mut marks = Marks::default();
    marks.environment();
    let mut registry = Registry::default();
    registry.add(marks);
    Mutex::new(registry)
});

/// Adds the secrets that `find` comes across.
pub fn mark(find: impl FnOnce(&mut Marks)) {
    let mut marks = Marks::default();
    marks.declared.clone_from(&REGISTRY.locked().marks.declared);
    find(&mut marks);
    REGISTRY.locked().add(marks);
}

/// Reads the value of a flag or of a schedule's setting: restores its placeholders and marks its secrets.
pub fn parse_flag(text: &str) -> Result<String, !> {
    let text = restore(text).into_owned();
    mark(|marks| marks.argument(&text));
    Ok(text)
}

/// Returns whether a secret of this name has been marked.
pub fn has_name(name: &str) -> bool {
    let name = placeholder::variable_name(name);
    REGISTRY.locked().marks.secrets.iter().any(|secret| secret.name == name)
}

/// Returns whether a file is a secret as a whole, by its own signs or because a system has said so.
pub fn is_private(path: &Path) -> bool {
    let is_marked = |path| REGISTRY.locked().marks.private_files.contains(&path);
    sources::is_private_file(path) || path.canonicalize().is_ok_and(is_marked)
}

/// Replaces each secret in a foreign text, however it is escaped there.
pub fn mask(text: &str) -> Cow<'_, str> {
    mask_if(text, |_| true)
}

/// Like [`mask`], for the secrets that `hides` selects among those in the text.
pub fn mask_if(text: &str, hides: impl FnMut(&Secret) -> bool) -> Cow<'_, str> {
    as_text(text, replace(text.as_bytes(), hides))
}

/// Like [`mask`], for output that may not be text.
pub fn mask_bytes(bytes: &[u8]) -> Cow<'_, [u8]> {
    replace(bytes, |_| true)
}

/// Masks what a later process must restore. The vault gets the values.
pub fn mask_stored(bytes: &[u8]) -> Cow<'_, [u8]> {
    let masked = mask_bytes(bytes);
    for found in placeholder::find(&masked) {
        let value = REGISTRY.locked().replaced.get(found.id).cloned();
        if let Some(value) = value {
            vault::keep(found.id, &value);
        }
    }
    masked
}

/// Like [`mask_stored`], for a setting that has not been quoted yet.
pub fn mask_setting(text: &str) -> String {
    as_text(text, mask_stored(text.as_bytes())).into_owned()
}

/// Masks the value of `NAME=VALUE`.
pub fn mask_assignment(assignment: &str) -> String {
    match assignment.split_once('=') {
        Some((name, value)) => format!("{name}={}", mask_setting(value)),
        None => mask_setting(assignment),
    }
}

/// Replaces each placeholder whose value is known, and marks that value. The others stay, for [`require`] to report.
pub fn restore(text: &str) -> Cow<'_, str> {
    as_text(text, restore_bytes(text.as_bytes()))
}

pub fn restore_bytes(bytes: &[u8]) -> Cow<'_, [u8]> {
    let replacements = placeholder::find(bytes).filter_map(|found| {
        let value = REGISTRY.locked().restore(&found)?;
        Some((found.range, value))
    });
    matcher::splice(bytes, replacements)
}

/// Gives each placeholder whose value is known here the id that it has on this machine.
pub fn renew(text: &str) -> String {
    let renewed = placeholder::find(text.as_bytes()).map(|found| {
        let placeholder = &text[found.range.clone()];
        (found.range, mask_setting(&restore(placeholder)).into_bytes())
    });
    as_text(text, matcher::splice(text.as_bytes(), renewed)).into_owned()
}

/// Fails if a restored setting or file still lacks a secret.
pub fn require(text: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let names = Vec::from_iter(names_in(text.as_ref()));
    let Some(first) = names.first() else { return Ok(()) };
    anyhow::bail!(
        "it lacks secrets that were left out when it was stored: {}\n\
         hint: set an environment variable of each name, as in `export {first}=VALUE`",
        names.join(", ")
    )
}

/// Returns the names in the placeholders of a text.
pub fn names_in(bytes: &[u8]) -> BTreeSet<String> {
    placeholder::find(bytes).map(|found| found.name.to_owned()).collect()
}

/// Returns the class of a node's path, if that has a secret. A class lacks the digits, so it could not be masked.
pub fn path_class(path: &str) -> Option<String> {
    let masked = mask(path);
    (masked != path).then(|| ordeal_base::mask::path(&masked))
}

/// Replaces each placeholder with a number, which a signature leaves out.
pub(crate) fn as_numbers(text: &str) -> Cow<'_, str> {
    let numbers = placeholder::find(text.as_bytes()).map(|found| (found.range, b"0".to_vec()));
    as_text(text, matcher::splice(text.as_bytes(), numbers))
}

fn replace(bytes: &[u8], mut hides: impl FnMut(&Secret) -> bool) -> Cow<'_, [u8]> {
    let matcher = matcher();
    let hidden = matcher.find(bytes).into_iter().filter(|(_, secret)| hides(secret));
    let replacements = hidden.map(|(range, secret)| {
        let id = vault::id(&bytes[range.clone()]);
        REGISTRY.locked().replaced.insert(id.clone(), bytes[range.clone()].to_vec());
        (range, placeholder::text(&secret.name, &id).into_bytes())
    });
    matcher::splice(bytes, replacements)
}

fn matcher() -> Arc<Matcher> {
    REGISTRY.locked().matcher()
}

fn as_text<'a>(original: &'a str, changed: Cow<'_, [u8]>) -> Cow<'a, str> {
    match changed {
        Cow::Borrowed(_) => Cow::Borrowed(original),
        Cow::Owned(bytes) => Cow::Owned(String::from_utf8_lossy_owned(bytes)),
    }
}

#[cfg(test)]
mod tests;
