//! Intervals that drawings show above the operations: faults and episodes.

use std::collections::HashMap;

use ordeal_base::text::head;
use ordeal_history::formats::FaultNote;
use ordeal_results::artifacts::{Coverage, FaultSpan};

/// The number of bands that a drawing names individually.
pub(super) const BANDS_MAX: usize = 2_000;
const NAME_CHARS: usize = 96;
const NOTE_CHARS: usize = 1_000;

/// A fault, or an episode that groups several.
pub struct Band {
    pub kind: String,
    /// Its place among those of its kind, from 1.
    pub number: usize,
    pub name: String,
    pub from_ns: u64,
    pub until_ns: Option<u64>,
    /// Only faults are shaded.
    pub is_fault: bool,
}

/// Finds the bands of an operation without a look at each of them.
pub(super) struct Overlaps<'a> {
    /// In the order in which they began.
    pub bands: Vec<&'a Band>,
    /// For each, the latest end among those up to it.
    latest_ends_ns: Vec<u64>,
}

impl Band {
    pub fn of_spans(spans: &[FaultSpan]) -> Vec<Band> {
        let band = |span: &FaultSpan| Band {
            kind: span.kind.category().to_string(),
            number: 0,
            name: span.name.clone(),
            // As in the headline and the logs: a fault can take effect before it counts as applied.
            from_ns: span.asked_ns(),
            until_ns: span.undone_ns(),
            is_fault: true,
        };
        numbered(spans.iter().map(band).collect())
    }

    pub(super) fn of_episodes(coverage: &Coverage) -> impl Iterator<Item = Band> {
        (1..).zip(&coverage.episodes).map(|(number, episode)| Band {
            kind: "episode".to_owned(),
            number,
            name: episode.name.clone(),
            from_ns: episode.from_ns,
            until_ns: Some(episode.until_ns),
            is_fault: false,
        })
    }

    /// Pairs the entries of a Jepsen nemesis: `:start-x` with `:stop-x`, `:kill` with `:start`, and `:pause`
    /// with `:resume`. Any other entry is an instant.
    pub fn of_notes(notes: &[FaultNote]) -> Vec<Band> {
        let mut bands: Vec<Band> = Vec::new();
        for note in notes {
            let description = note.what.trim_start_matches(':');
            let named = |rest: &str| match rest.trim_start_matches(['-', ' ']) {
                "" => "fault".to_owned(),
                kind => head(kind, NAME_CHARS),
            };
            let was = |kind: &str| bands.iter().any(|band| band.kind == kind);
            let (kind, is_start, is_stop) =
                match (description.strip_prefix("start"), description.strip_prefix("stop")) {
                    // Each entry appears twice, as an invocation and as a completion.
                    (Some(""), _) if was("kill") => ("kill".to_owned(), false, true),
                    (Some(rest), _) => (named(rest), true, false),
                    (None, Some(rest)) => (named(rest), false, true),
                    (None, None) if description == "resume" && was("pause") => {
                        ("pause".to_owned(), false, true)
                    }
                    (None, None) => {
                        (head(description, NAME_CHARS), ["kill", "pause"].contains(&description), false)
                    }
                };
            let open = bands.iter_mut().rev().find(|band| band.kind == kind && band.until_ns.is_none());
            let name = name_of_note(&kind, &note.value);
            match open {
                Some(open) if is_stop => open.until_ns = Some(note.time_ns),
                Some(open) if note.value != "nil" => open.name = name,
                Some(_) => {}
                None if is_stop => {}
                None => {
                    let until_ns = (!is_start).then_some(note.time_ns);
                    bands.push(Band {
                        kind,
                        number: 0,
                        name,
                        from_ns: note.time_ns,
                        until_ns,
                        is_fault: true,
                    });
                }
            }
        }
        numbered(bands)
    }

    /// Returns the name by which a filter selects it alone, such as `partition#2`.
    pub fn id(&self) -> String {
        format!("{}#{}", self.kind, self.number)
    }

    /// Whether it lasted into the time of an operation. One that never returned has no end.
    pub fn overlaps(&self, invoked_ns: u64, returned_ns: Option<u64>) -> bool {
        returned_ns.is_none_or(|ns| self.from_ns <= ns) && self.until_ns.is_none_or(|ns| ns >= invoked_ns)
    }

    /// Returns its name as a page has it.
    pub(super) fn label(&self) -> String {
        head(&self.name, NAME_CHARS)
    }

    /// Whether it is a fault that has this id, or this text in its kind or name. `text` is in lower case.
    pub(super) fn is_named(&self, text: &str) -> bool {
        let searched = format!("{} {}", self.kind, self.label()).to_lowercase();
        self.is_fault && (searched.contains(text) || self.id().to_lowercase() == text)
    }

    /// Returns the name of the band's colour in `style.css`.
    pub(super) fn color(&self) -> &'static str {
        match self.kind.as_str() {
            "partition" | "packets" => "partition",
            "pause" | "clocks" | "resources" | "episode" => "pause",
            "members" | "move-shards" | "join-leave" => "members",
            "transfer" => "transfer",
            _ => "fault",
        }
    }
}

impl<'a> Overlaps<'a> {
    pub(super) fn new(bands: impl Iterator<Item = &'a Band>) -> Self {
        let mut bands = Vec::from_iter(bands);
        bands.sort_by_key(|band| band.from_ns);
        let mut latest_ends_ns = Vec::new();
        let mut latest_ns = 0;
        for band in &bands {
            latest_ns = band.until_ns.unwrap_or(u64::MAX).max(latest_ns);
            latest_ends_ns.push(latest_ns);
        }
        Overlaps { bands, latest_ends_ns }
    }

    /// Returns the positions in `bands` of those that lasted into the time of an operation.
    pub(super) fn of(&self, invoked_ns: u64, returned_ns: Option<u64>) -> impl Iterator<Item = usize> {
        let first = self.latest_ends_ns.partition_point(|&end_ns| end_ns < invoked_ns);
        let begun = self.bands.partition_point(|band| band.from_ns <= returned_ns.unwrap_or(u64::MAX));
        (first..begun).filter(move |&position| self.bands[position].overlaps(invoked_ns, returned_ns))
    }
}

fn numbered(mut bands: Vec<Band>) -> Vec<Band> {
    let mut counts = HashMap::<String, usize>::new();
    for band in &mut bands {
        let count = counts.entry(band.kind.clone()).or_default();
        *count += 1;
        band.number = *count;
    }
    bands
}

/// Puts the kind first, because the value of a partition goes on to list every link.
fn name_of_note(kind: &str, value: &str) -> String {
    let plain = value.replace(['"', '\\'], "");
    match kind {
        _ if value == "nil" => kind.to_owned(),
        "fault" => {
            let inner = plain.strip_circumfix('[', ']').unwrap_or(&plain);
            head(inner.trim_start_matches(':'), NOTE_CHARS)
        }
        _ => head(&format!("{kind} {plain}"), NOTE_CHARS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bands(entries: &[(u64, &str)]) -> Vec<(String, Option<u64>)> {
        let note = |&(time_ns, description): &(u64, &str)| FaultNote {
            time_ns,
            process: ":nemesis".to_owned(),
            what: description.to_owned(),
            value: "nil".to_owned(),
        };
        let bands = Band::of_notes(&Vec::from_iter(entries.iter().map(note)));
        let out = |band: &Band| (band.kind.clone(), band.until_ns);
        bands.iter().map(out).collect()
    }

    #[test]
    fn a_name_begins_with_what_happened() {
        assert_eq!(name_of_note("fault", r#"[:isolated {"n1" #{"n2"}}]"#), "isolated {n1 #{n2}}");
        assert_eq!(name_of_note("partition", r#""split n1""#), "partition split n1");
    }

    #[test]
    fn processes_are_killed_until_they_start() {
        let killed = bands(&[(1, ":kill"), (2, ":kill"), (5, ":start"), (6, ":start")]);
        assert_eq!(killed, [("kill".to_owned(), Some(5))]);
        let paused = bands(&[(1, ":pause"), (2, ":pause"), (5, ":resume"), (6, ":resume")]);
        assert_eq!(paused, [("pause".to_owned(), Some(5))]);
        assert_eq!(bands(&[(1, ":start"), (2, ":start"), (5, ":stop")]), [("fault".to_owned(), Some(5))]);
        assert_eq!(bands(&[(1, ":kill")]), [("kill".to_owned(), None)]);
    }
}
