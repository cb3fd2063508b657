//! Puts into words what the suspect power losses of a failure have undone.

use ordeal_base::text::head;
use ordeal_history::display::{moment, printable};
use ordeal_results::artifacts::{Diagnosis, UnsyncedLoss};

/// The label of its rows.
pub(super) const LABEL: &str = "not synced";
/// The changes of one disk that are listed.
const CHANGES_MAX: usize = 5;

/// Returns one line for each change of a disk: `n1 lost the rename of a to b`.
pub(super) fn lines(loss: &UnsyncedLoss) -> Vec<String> {
    let node = &loss.node;
    let listed = loss.changes.iter().take(CHANGES_MAX);
    let mut lines = Vec::from_iter(listed.map(|change| printable(&format!("{node} lost {change}"))));
    let further = loss.changes.len() - lines.len() + loss.omitted;
    if further > 0 {
        lines.push(printable(&format!("{node} lost {further} more")));
    }
    lines
}

/// Returns the lines of all disks, with their times.
pub fn timed_lines(diagnosis: &Diagnosis) -> Vec<String> {
    let mut timed = Vec::new();
    for loss in &diagnosis.unsynced {
        timed.extend(lines(loss).iter().map(|line| format!("{}  {line}", moment(loss.at_ns))));
    }
    timed
}

/// Returns the first change and the number of the others, for the default summary. If that is longer than `chars_max`, its
/// paths lose their directories.
pub(super) fn first_line(diagnosis: &Diagnosis, chars_max: usize) -> Option<String> {
    let mut line = lines(diagnosis.unsynced.first()?).into_iter().next()?;
    let count: usize = diagnosis.unsynced.iter().map(|loss| loss.changes.len() + loss.omitted).sum();
    if count > 1 {
        line += &format!(", and {} more", count - 1);
    }
    if line.chars().count() > chars_max {
        line = Vec::from_iter(line.split(' ').map(without_directory)).join(" ");
    }
    Some(head(&line, chars_max))
}

fn without_directory(word: &str) -> String {
    match word.trim_end_matches('/').rsplit_once('/') {
        Some((_, name)) => format!("…/{name}"),
        None => word.to_owned(),
    }
}
