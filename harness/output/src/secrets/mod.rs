//! Keeps secrets out of results, which are meant to be shared. `docs/systems.md` is the user's view.
//!
//! ```text
//!   environment, flags, system files ─▶ sources ─▶ registry ─▶ matcher ─▶ files, stdout, stderr
//!                                  (rules, scan)       ▲          │ placeholder
//!                                                      └─ vault ◀─┘
//! ```
//!
//! A value is *marked* where it enters the process. From then on, [`mask`] and [`write()`] replace it with a
//! *placeholder*, and [`mask_tree`] does the same in the files that other programs have written. Settings in memory
//! always hold the real values. A reader of stored settings calls [`restore`], which finds each value in the owner's
//! *vault* outside the results, or else under its name among the flags and the environment.
//!
//! The marks belong to the process, as its environment does. Code that rewrites foreign text, such as a signature that
//! drops numbers, must mask it first, because the rest of a secret could no longer be found.

mod files;
mod logged;
mod matcher;
mod placeholder;
mod registry;
mod rules;
mod scan;
mod sources;
mod tables;
mod vault;

use std::borrow::Cow;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex};

use ordeal_base::threads::Lock;

pub use self::files::{
    change_history_line, files_in, mask_image, mask_tree, names_in_file, note_unmasked, require_masked,
    with_restored_image, write,
};
pub use self::logged::Logged;
use self::matcher::{Matcher, Precision};
pub use self::registry::Lifetime;
use self::registry::Registry;
pub use self::sources::{Marks, is_script};
pub use self::tables::{mask_table, restore_table};

/// Stands for a credential in a log that never entered Ordeal, and so has no name.
const UNNAMED: &str = "REMOVED";

static REGISTRY: LazyLock<Mutex<Registry>> = LazyLock::new(|| {
    let mut marks = Marks::default();
    marks.environment();
    Mutex::new(Registry::of(marks))
});

/// Adds the secrets that `find` comes across.
pub fn mark(find: impl FnOnce(&mut Marks)) {
    let mut marks = Marks::default();
    find(&mut marks);
    REGISTRY.locked().add(marks);
}

/// Reads the value of a flag or of a schedule's setting: restores its placeholders and marks its secrets.
pub fn parse_flag(text: &str) -> Result<String, !> {
    let text = restore(text).into_owned();
    mark(|marks| marks.argument(&text));
    Ok(text)
}

/// Like [`parse_flag`], for a shell command, whose secrets are marked once its directory is known.
pub fn parse_command(text: &str) -> Result<String, !> {
    Ok(restore(text).into_owned())
}

/// Returns a name for some bytes, against which other users cannot test a guess of them.
pub fn id_of(bytes: &[u8]) -> String {
    vault::id(bytes)
}

/// Returns whether a secret of this name has been marked.
pub fn has_name(name: &str) -> bool {
    REGISTRY.locked().has_name(&placeholder::variable_name(name))
}

/// Returns whether a file is a secret as a whole, by its own signs or because a system has said so.
pub fn is_private(path: &Path) -> bool {
    sources::is_private_file(path) || path.canonicalize().is_ok_and(|path| REGISTRY.locked().has_file(&path))
}

/// Replaces each secret in a text, however it is escaped there.
pub fn mask(text: &str) -> Cow<'_, str> {
    as_text(text, mask_bytes(text.as_bytes()))
}

/// Like [`mask`], for output that may not be text.
pub fn mask_bytes(bytes: &[u8]) -> Cow<'_, [u8]> {
    matcher().replace(bytes, Precision::Value)
}

/// Masks one setting before it is encoded, such that [`restore`] returns exactly this text.
pub fn mask_setting(text: &str) -> String {
    as_text(text, matcher().replace(text.as_bytes(), Precision::Exact)).into_owned()
}

/// Also removes what a line of a log presents as a credential, such as a password that a server has made up.
pub fn mask_log_line(line: &str) -> String {
    let line = mask(line);
    let mut masked = String::new();
    let mut from = 0;
    for credential in scan::credentials(&line) {
        let value = &line[credential.range.clone()];
        if credential.range.start >= from && rules::is_searchable(value) && !placeholder::is_in(value) {
            masked.extend([&line[from..credential.range.start], UNNAMED]);
            from = credential.range.end;
        }
    }
    masked + &line[from..]
}

/// Replaces each placeholder whose value is known, and marks that value. The others stay, for [`require`] to report.
pub fn restore(text: &str) -> Cow<'_, str> {
    as_text(text, restore_bytes(text.as_bytes()))
}

/// Fails if a restored setting still lacks a secret.
pub fn require(text: &str) -> anyhow::Result<()> {
    require_bytes(text.as_bytes())
}

/// Returns the name of each secret that has been left out of a file.
pub fn names_in(bytes: &[u8]) -> impl Iterator<Item = String> {
    placeholder::find(bytes).map(|found| found.name.to_owned())
}

fn restore_bytes(bytes: &[u8]) -> Cow<'_, [u8]> {
    let replacements = placeholder::find(bytes).filter_map(|found| {
        let value = REGISTRY.locked().restore(&found)?;
        Some((found.range, value))
    });
    matcher::splice(bytes, replacements)
}

fn require_bytes(bytes: &[u8]) -> anyhow::Result<()> {
    let names = Vec::from_iter(std::collections::BTreeSet::from_iter(names_in(bytes)));
    let Some(first) = names.first() else { return Ok(()) };
    anyhow::bail!(
        "it lacks secrets that were left out when it was stored: {}\n\
         hint: set an environment variable of each name, as in `export {first}=VALUE`",
        names.join(", ")
    )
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
