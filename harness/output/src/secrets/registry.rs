//! The secrets that a process knows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::matcher::Matcher;
use super::placeholder::Found;
use super::sources::Marks;
use super::{names_in, rules, vault};

#[derive(Default)]
pub(super) struct Registry {
    pub(super) marks: Marks,
    /// The bytes behind each placeholder that this process has made, by its id.
    pub(super) replaced: BTreeMap<String, Vec<u8>>,
    /// Built when it is needed.
    matcher: Option<Arc<Matcher>>,
}

impl Registry {
    pub(super) fn add(&mut self, new: Marks) {
        let marks = &mut self.marks;
        let before = marks.secrets.len() + marks.public_words.len();
        for secret in new.secrets {
            if !marks.secrets.contains(&secret) {
                marks.secrets.push(secret);
            }
        }
        marks.declared.extend(new.declared);
        marks.private_files.extend(new.private_files);
        marks.public_words.extend(new.public_words);
        if marks.secrets.len() + marks.public_words.len() > before {
            self.matcher = None;
        }
    }

    pub(super) fn matcher(&mut self) -> Arc<Matcher> {
        let build = || {
            let parts = self.marks.secrets.iter().flat_map(rules::parts_of);
            let mut secrets = Vec::from_iter(self.marks.secrets.iter().cloned().chain(parts));
            // Of two names for one value, the first is shown.
            let mut seen = BTreeSet::new();
            secrets.retain(|secret| {
                rules::can_be_hidden(&secret.value, &self.marks.public_words)
                    && seen.insert(secret.value.clone())
            });
            Arc::new(Matcher::new(secrets))
        };
        Arc::clone(self.matcher.get_or_insert_with(build))
    }

    /// Finds the value of a placeholder and marks it: the very value if it is known, or else the last of that name.
    pub(super) fn restore(&mut self, found: &Found<'_>) -> Option<Vec<u8>> {
        if let Some(value) = self.replaced.get(found.id) {
            return Some(value.clone());
        }
        let mut named = self.marks.secrets.iter().rev().filter(|secret| secret.name == found.name);
        let same = named.clone().find(|secret| vault::id(&secret.value) == found.id);
        let value = (same.map(|secret| secret.value.clone()))
            .or_else(|| vault::read(found.id))
            .or_else(|| named.next().map(|secret| secret.value.clone()))
            .or_else(|| Some(std::env::var_os(found.name)?.into_encoded_bytes()))
            .filter(|value| names_in(value).is_empty())?;
        let mut marks = Marks::default();
        marks.secret(found.name, &value);
        self.add(marks);
        Some(value)
    }
}
