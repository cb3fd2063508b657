//! The events of a run as lines of text, for reading them beside the logs of the nodes.

use ordeal_plan::FaultKind;
use serde::{Deserialize, Serialize};

use super::{Event, RunDir, spans};

/// Starts the description of an action or a recovery that failed.
const FAILED_ACTION: &str = "failed: ";

/// One thing that happened to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The time, in nanoseconds of the run.
    pub at_ns: u64,
    /// The kind.
    pub kind: IncidentKind,
    /// A description, such as `fault: kill n1`.
    pub text: String,
    /// When a fault ended, or `u64::MAX` if it never did. For anything else it equals `at_ns`.
    #[serde(skip)]
    pub until_ns: u64,
}

/// The kinds of incidents, those that explain most first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum IncidentKind {
    /// A node exited unexpectedly or did not recover, or an action or an assertion failed.
    Failure,
    /// A fault that stops nodes or may cost them data.
    Crash,
    /// A new leader was seen.
    Election,
    /// Any other fault began.
    Fault,
    /// Nodes were started again after a fault.
    Restart,
    /// An episode began.
    Episode,
    /// Any other fault ended.
    Healing,
    /// A phase of the run began.
    Phase,
}

impl Incident {
    fn new(at_ns: u64, kind: IncidentKind, text: String) -> Incident {
        Incident { at_ns, kind, text, until_ns: at_ns }
    }

    /// Returns whether a failure ends with a program's words, as a crash and an assertion do.
    pub(super) fn has_user_text(&self) -> bool {
        !self.text.starts_with(FAILED_ACTION)
    }
}

impl RunDir {
    /// Returns the incidents in the order of their times. Files that are missing or damaged contribute none.
    #[must_use]
    pub fn incidents(&self) -> Vec<Incident> {
        use IncidentKind::{Crash, Election, Episode, Failure, Fault, Healing, Phase, Restart};
        let (events, mut all) = (self.read_events().unwrap_or_default(), Vec::new());
        let coverage = self.read_coverage().unwrap_or_default();
        for (assertion, failure) in coverage.assertions.failures() {
            let text = format!("failed assertion in {}: {}", failure.source, assertion.message);
            all.push(Incident::new(failure.at_ns, Failure, text));
        }
        for episode in coverage.episodes {
            all.push(Incident::new(episode.from_ns, Episode, format!("episode: {}", episode.name)));
        }
        for span in spans(&events) {
            let (name, stops) = (&span.name, span.stops_nodes());
            let kind = if stops || span.kind.category() == FaultKind::Disk { Crash } else { Fault };
            // A node may log its reaction before the fault counts as applied.
            let began = Incident::new(span.asked_ns(), kind, format!("fault: {name}"));
            all.push(Incident { until_ns: span.undone_ns().unwrap_or(u64::MAX), ..began });
            let (kind, verb) = if stops { (Restart, "restart after") } else { (Healing, "healed") };
            let ended_ns = span.undone.iter().map(|evidence| evidence.asked_ns).min();
            all.extend(ended_ns.map(|at_ns| Incident::new(at_ns, kind, format!("{verb}: {name}"))));
        }
        let has_groups =
            events.iter().any(|event| matches!(event, Event::Leader { group, .. } if *group != 1));
        all.extend(events.iter().filter_map(|event| {
            let (at_ns, kind, text) = match event {
                Event::Phase { at_ns, phase } => (at_ns, Phase, format!("phase: {phase}")),
                Event::Leader { at_ns, group, term, node } => {
                    let group = if has_groups { format!(" of g{group}") } else { String::new() };
                    let term = if *term > 0 { format!(", term {term}") } else { String::new() };
                    (at_ns, Election, format!("leader{group}: {node}{term}"))
                }
                Event::Crashed { at_ns, node, how: cause, .. } => {
                    (at_ns, Failure, format!("crash of {node}: {cause}"))
                }
                Event::NotVerified { at_ns, action, reason, .. } => (
                    at_ns,
                    Failure,
                    format!("{FAILED_ACTION}{action}: {}", reason.lines().next().unwrap_or_default()),
                ),
                Event::NotRecovered { at_ns, reason, .. } => {
                    (at_ns, Failure, format!("{FAILED_ACTION}{}", reason.lines().next().unwrap_or_default()))
                }
                _ => return None,
            };
            Some(Incident::new(*at_ns, kind, text))
        }));
        all.sort_by_key(|incident| incident.at_ns);
        all
    }
}
