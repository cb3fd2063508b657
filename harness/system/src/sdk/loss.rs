//! Notes the signs that an SDK has lost lines before they could be read. A failed assertion may have been among them.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_base::text::printable;

use super::Source;
use super::line::Language;

/// The C library writes a full buffer as a multiple of this.
const BUFFER_BYTES: u64 = 4_096;

/// The outlets that show a sign.
#[derive(Debug, Default)]
pub(super) struct Losses {
    /// By the group of the outlets, and their sign.
    found: BTreeMap<(String, Sign), Tally>,
    /// The groups in which a Go SDK before 0.8 has written to a plain file. It leaves that empty if it has nothing to report.
    go_groups: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sign {
    /// Every other SDK introduces itself at once, so that line was still in a buffer.
    Empty,
    /// The C++ SDK has written full buffers, and not the last one.
    Unflushed,
    /// A second program has truncated a plain file.
    Shared,
    /// A Go SDK before 0.8 introduces itself just before its first assertion, and has then failed to encode that.
    Dropped,
}

#[derive(Debug)]
struct Tally {
    count: u64,
    first_source: String,
}

impl Losses {
    /// Looks at an outlet that has been read to its end. `writers` counts the opens of a plain file.
    pub(super) fn examine(&mut self, source: &Source, is_append_only: bool, writers: u64) {
        if source.announced_assertions > 0 && !is_append_only {
            self.go_groups.insert(source.group.clone());
        }
        let length = source.sdk_file().length();
        let has_buffer = source.language == Some(Language::Cpp) && !is_append_only;
        // The Java SDK opens its file for each line, and a script introduces no SDK. Both append.
        let truncates = source.language.map_or(length == Some(0), |language| language != Language::Java);
        let sign = match length {
            _ if source.sdk_file().was_rewritten() || (truncates && writers > 1) => Sign::Shared,
            _ if source.announced_assertions > source.assertion_lines => Sign::Dropped,
            Some(0) => Sign::Empty,
            Some(length) if has_buffer && length.is_multiple_of(BUFFER_BYTES) => Sign::Unflushed,
            _ => return,
        };
        let tally = self.found.entry((source.group.clone(), sign));
        tally.or_insert_with(|| Tally { count: 0, first_source: source.name.clone() }).count += 1;
    }

    /// Returns the number of outlets with a sign, and describes one of them.
    pub(super) fn summary(&self) -> (u64, Option<String>) {
        let mut count = 0;
        let mut example = None;
        for ((group, sign), tally) in &self.found {
            let text = match sign {
                Sign::Empty if self.go_groups.contains(group) => continue,
                Sign::Empty => "opened the SDK's file and wrote nothing",
                Sign::Unflushed => "did not flush the SDK's file",
                Sign::Shared => "ran programs that overwrite each other's lines",
                Sign::Dropped => "evaluated a Go assertion whose details are no JSON",
            };
            count += tally.count;
            example.get_or_insert_with(|| printable(&format!("{} {text}", tally.first_source)));
        }
        (count, example)
    }
}
