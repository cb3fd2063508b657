//! The secrets that a process knows.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::matcher::Matcher;
use super::placeholder::{self, Found};
use super::sources::Marks;
use super::{rules, vault};

#[derive(Debug, Clone)]
pub(super) struct Secret {
    /// The variable with which a reader supplies it.
    pub(super) name: String,
    pub(super) value: Vec<u8>,
    pub(super) lifetime: Lifetime,
}

/// Whether the vault gets a secret whenever it is masked. It always gets what an exact copy needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lifetime {
    /// No stored setting is expected to hold it, so its masks are for good.
    Process,
    Kept,
}

#[derive(Default)]
pub(super) struct Registry {
    /// In the order of their entry. Of two names for one value, the first is shown.
    secrets: Vec<Secret>,
    private_files: BTreeSet<PathBuf>,
    public_words: BTreeSet<String>,
    public_paths: BTreeSet<String>,
    /// Built when it is needed.
    matcher: Option<Arc<Matcher>>,
}

impl Registry {
    pub(super) fn of(marks: Marks) -> Registry {
        let mut registry = Registry::default();
        registry.add(marks);
        registry
    }

    pub(super) fn add(&mut self, marks: Marks) {
        for secret in marks.secrets {
            let is_known = self.secrets.iter().any(|known| {
                known.value == secret.value && known.name == secret.name && known.lifetime >= secret.lifetime
            });
            if !is_known {
                self.secrets.push(secret);
                self.matcher = None;
            }
        }
        self.private_files.extend(marks.private_files);
        let before = self.public_words.len() + self.public_paths.len();
        self.public_words.extend(marks.public_words);
        self.public_paths.extend(marks.public_paths);
        if self.public_words.len() + self.public_paths.len() > before {
            self.matcher = None;
        }
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        self.secrets.iter().any(|secret| secret.name == name)
    }

    pub(super) fn has_file(&self, path: &Path) -> bool {
        self.private_files.contains(path)
    }

    pub(super) fn matcher(&mut self) -> Arc<Matcher> {
        let matcher = self.matcher.take().unwrap_or_else(|| Arc::new(Matcher::new(self.hidden())));
        Arc::clone(self.matcher.insert(matcher))
    }

    /// Finds the value of a placeholder and marks it: the very value if it is known, or else the last of that name.
    pub(super) fn restore(&mut self, found: &Found<'_>) -> Option<Vec<u8>> {
        let mut named = self.secrets.iter().rev().filter(|secret| secret.name == found.name);
        if let Some(secret) = named.clone().find(|secret| vault::id(&secret.value) == found.id) {
            return Some(secret.value.clone());
        }
        let value = vault::read(found.id)
            .or_else(|| named.next().map(|secret| secret.value.clone()))
            .or_else(|| Some(std::env::var_os(found.name)?.into_encoded_bytes()))
            .filter(|value| placeholder::find(value).next().is_none())?;
        let mut marks = Marks::default();
        marks.secret(found.name, &value, Lifetime::Kept);
        self.add(marks);
        Some(value)
    }

    /// Returns each value that can be hidden, once.
    fn hidden(&self) -> Vec<Secret> {
        let mut hidden: Vec<Secret> = Vec::new();
        for secret in self.secrets.iter().filter(|secret| rules::is_searchable(&secret.value)) {
            if let Some(same) = hidden.iter_mut().find(|other| other.value == secret.value) {
                same.lifetime = same.lifetime.max(secret.lifetime);
            } else if !str::from_utf8(&secret.value).is_ok_and(|text| self.is_public(text)) {
                hidden.push(secret.clone());
            }
        }
        hidden
    }

    fn is_public(&self, value: &str) -> bool {
        (self.public_words.contains(value) && !rules::is_token(value))
            || self.public_paths.iter().any(|path| path.contains(value))
            || rules::is_common(value)
    }
}
