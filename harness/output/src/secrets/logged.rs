//! Finds the credentials that only a log reveals, such as a password that a server has made up, in other files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use aho_corasick::AhoCorasick;

use super::files::for_each_chunk;
use super::{Lifetime, has_name, mark, placeholder, rules, scan};

/// A shorter value may be part of a binary file by chance.
const VALUE_BYTES_MIN: usize = 8;

/// The values that logs present as credentials, each with its name.
#[derive(Default)]
pub struct Logged(BTreeMap<String, String>);

impl Logged {
    pub fn add_line(&mut self, line: &str) {
        for credential in scan::credentials(line) {
            let value = &line[credential.range];
            // A word, as in `password: required`, comes from the text of a program, which would not survive its loss.
            let is_word =
                value.chars().skip(1).all(|letter| letter.is_ascii_lowercase() || "-_. ".contains(letter));
            if value.len() >= VALUE_BYTES_MIN
                && !is_word
                && !rules::is_number(value)
                && !placeholder::is_in(value)
            {
                self.0
                    .entry(value.to_owned())
                    .or_insert_with(|| credential.name.unwrap_or("password").to_owned());
            }
        }
    }

    pub fn add_file(&mut self, log: &Path) {
        // The log's real reader reports an error.
        let bytes = std::fs::read(log).unwrap_or_default();
        for line in String::from_utf8_lossy(&bytes).lines() {
            self.add_line(line);
        }
    }

    /// Marks the values that one of the files holds as secrets.
    pub fn mark_those_in(self, files: impl Iterator<Item = PathBuf>) -> anyhow::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let automaton = AhoCorasick::new(self.0.keys())?;
        let mut found = BTreeSet::new();
        for path in files {
            for_each_chunk(&path, automaton.max_pattern_len(), |_, chunk| {
                found.extend(automaton.find_overlapping_iter(chunk).map(|it| it.pattern().as_usize()));
            })?;
        }
        for (_, (value, name)) in self.0.into_iter().enumerate().filter(|(index, _)| found.contains(index)) {
            // A reader supplies each value under a name of its own.
            let (mut unique, mut number) = (name.clone(), 1);
            while has_name(&unique) {
                number += 1;
                unique = format!("logged_{number}_{name}");
            }
            mark(|marks| marks.secret(&unique, &value, Lifetime::Kept));
        }
        Ok(())
    }
}
