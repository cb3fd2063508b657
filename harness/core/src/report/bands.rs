//! Intervals that drawings show above the operations: faults, episodes and terms of leadership.

use ordeal_history::formats::FaultNote;

use super::escape::{head, tail};
use crate::artifacts::{Coverage, Event, FaultSpan};

/// The number of bands that a drawing names individually.
pub(super) const BANDS_MAX: usize = 2_000;
const NAME_CHARS: usize = 96;

/// A fault, or an episode that groups several.
pub(super) struct Band {
    pub kind: String,
    pub name: String,
    pub from_ns: u64,
    pub until_ns: Option<u64>,
    /// Only faults are shaded.
    pub is_fault: bool,
}

impl Band {
    pub fn of_span(span: &FaultSpan) -> Band {
        Band {
            kind: span.kind.to_string(),
            name: head(&span.name, NAME_CHARS),
            // As in the headline and the logs: a fault can take effect before it counts as applied.
            from_ns: span.asked_ns(),
            until_ns: span.undone_ns(),
            is_fault: true,
        }
    }

    pub fn of_episodes(coverage: &Coverage) -> impl Iterator<Item = Band> {
        coverage.episodes.iter().map(|episode| Band {
            kind: "episode".to_owned(),
            name: head(&episode.name, NAME_CHARS),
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
                kind => tail(kind, NAME_CHARS),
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
                        (tail(description, NAME_CHARS), ["kill", "pause"].contains(&description), false)
                    }
                };
            let open = bands.iter_mut().rev().find(|band| band.kind == kind && band.until_ns.is_none());
            let name = if note.value == "nil" { kind.clone() } else { tail(&note.value, NAME_CHARS) };
            match open {
                Some(open) if is_stop => open.until_ns = Some(note.time_ns),
                Some(open) if note.value != "nil" => open.name = name,
                Some(_) => {}
                None if is_stop => {}
                None => {
                    let until_ns = (!is_start).then_some(note.time_ns);
                    bands.push(Band { kind, name, from_ns: note.time_ns, until_ns, is_fault: true });
                }
            }
        }
        bands
    }

    /// Returns the name of the band's colour in `style.css`.
    pub fn color(&self) -> &'static str {
        match self.kind.as_str() {
            "partition" | "packets" => "partition",
            "pause" | "clocks" | "resources" | "episode" => "pause",
            "members" | "move-shards" | "join-leave" => "members",
            "transfer" => "transfer",
            _ => "fault",
        }
    }
}

/// The time from seeing a leader of a group until seeing the next one.
pub(super) struct Leadership {
    pub group: u32,
    pub node: String,
    pub term: u64,
    pub from_ns: u64,
    pub until_ns: Option<u64>,
}

impl Leadership {
    pub fn of_events(events: &[Event]) -> Vec<Leadership> {
        let mut terms: Vec<Leadership> = Vec::new();
        for event in events {
            let &Event::Leader { at_ns, group, term, node } = event else { continue };
            if let Some(previous) = terms.iter_mut().rfind(|previous| previous.group == group) {
                previous.until_ns = Some(at_ns);
            }
            terms.push(Leadership { group, node: node.to_string(), term, from_ns: at_ns, until_ns: None });
        }
        terms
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
    fn processes_are_killed_until_they_start() {
        let killed = bands(&[(1, ":kill"), (2, ":kill"), (5, ":start"), (6, ":start")]);
        assert_eq!(killed, [("kill".to_owned(), Some(5))]);
        let paused = bands(&[(1, ":pause"), (2, ":pause"), (5, ":resume"), (6, ":resume")]);
        assert_eq!(paused, [("pause".to_owned(), Some(5))]);
        assert_eq!(bands(&[(1, ":start"), (2, ":start"), (5, ":stop")]), [("fault".to_owned(), Some(5))]);
        assert_eq!(bands(&[(1, ":kill")]), [("kill".to_owned(), None)]);
    }
}
