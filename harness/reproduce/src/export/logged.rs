//! Finds the credentials that only a log reveals, such as a password that a server has made up. An export is for
//! strangers, so it lacks those too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use aho_corasick::AhoCorasick;
use ordeal_output::secrets::{for_each_chunk, has_name, mark, names_in, scan};

/// A shorter value may be part of a binary file by chance.
const VALUE_BYTES_MIN: usize = 8;
/// A shorter value is no credential.
const REMOVED_BYTES_MIN: usize = 4;

/// The values that logs present as credentials, each with its name.
#[derive(Default)]
pub(super) struct Logged(BTreeMap<String, String>);

impl Logged {
    pub(super) fn add_line(&mut self, line: &str) {
        for credential in scan::credentials(line) {
            let value = &line[credential.range];
            // A word, as in `password: required`, comes from the text of a program, which would not survive its loss.
            let is_word =
                value.chars().skip(1).all(|letter| letter.is_ascii_lowercase() || "-_. ".contains(letter));
            if value.len() >= VALUE_BYTES_MIN
                && !is_word
                && value.parse::<u64>().is_err()
                && names_in(value.as_bytes()).is_empty()
            {
                self.0
                    .entry(value.to_owned())
                    .or_insert_with(|| credential.name.unwrap_or("password").to_owned());
            }
        }
    }

    pub(super) fn add_file(&mut self, log: &Path) {
        // The log's real reader reports an error.
        let bytes = std::fs::read(log).unwrap_or_default();
        for line in String::from_utf8_lossy(&bytes).lines() {
            self.add_line(line);
        }
    }

    /// Marks the values that one of the files holds as secrets.
    pub(super) fn mark_those_in(self, files: impl Iterator<Item = PathBuf>) -> anyhow::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let automaton = AhoCorasick::new(self.0.keys())?;
        let mut found = BTreeSet::new();
        for path in files {
            for_each_chunk(&path, |chunk| {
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
            mark(|marks| marks.secret(&unique, &value));
        }
        Ok(())
    }
}

/// Replaces what a line presents as a credential with `mark`.
pub(super) fn without_credentials(line: &str, mark: &str) -> String {
    let mut changed = String::new();
    let mut from = 0;
    for scan::Credential { range, is_password, .. } in scan::credentials(line) {
        let is_masked = !names_in(line[range.clone()].as_bytes()).is_empty();
        // In a log, a number is more likely a fencing token, which is evidence.
        let is_count = !is_password && line[range.clone()].parse::<u64>().is_ok();
        if range.start >= from && range.len() >= REMOVED_BYTES_MIN && !is_masked && !is_count {
            changed.extend([&line[from..range.start], mark]);
            from = range.end;
        }
    }
    changed + &line[from..]
}
