//! Chooses the events of a run that bear on a failure: its suspect faults, and what else happened in its window.

use super::unsynced;
use crate::artifacts::{Diagnosis, FaultSpan, Incident, IncidentKind, RunDir, Stall, spans};
use crate::verdict::stalls;

const INCIDENTS_MAX: usize = 8;
/// The shortest window. The cause of a stale read, such as an election, may precede the write that it misses.
const WINDOW_NS_MIN: u64 = 1_000_000_000;

/// The events of a whole run.
pub(super) struct Surroundings {
    faults: Vec<FaultSpan>,
    incidents: Vec<Incident>,
    stalls: Vec<Stall>,
}

impl Surroundings {
    pub(super) fn read(dir: &RunDir) -> Surroundings {
        let faults = spans(&dir.read_events().unwrap_or_default());
        Surroundings { faults, incidents: dir.incidents(), stalls: dir.read_stalls().collect() }
    }

    /// Adds those of a diagnosis's window. Its suspect faults come before any other incident.
    pub(super) fn add_to(&self, diagnosis: &mut Diagnosis) {
        let until_ns = diagnosis.until_ns;
        let from_ns = diagnosis.from_ns.min(until_ns.saturating_sub(WINDOW_NS_MIN));
        diagnosis.unsynced = unsynced::of_suspects(&self.faults, &diagnosis.suspects_ns);
        let mut incidents = Vec::from_iter(&self.incidents);
        incidents.retain(|incident| {
            // A crash or an election has lasting effects. Other faults that ended before the write only distract.
            let is_brief = matches!(incident.kind, IncidentKind::Fault | IncidentKind::Healing);
            let start_ns =
                if is_brief && !diagnosis.observations.is_empty() { diagnosis.from_ns } else { from_ns };
            let is_in_window = incident.at_ns <= until_ns && incident.until_ns >= start_ns;
            diagnosis.is_suspect(incident) || (is_in_window && incident.kind != IncidentKind::Phase)
        });
        // In a long window, the cause is most likely near the write or near the failure.
        incidents.sort_by_key(|incident| {
            let distance_ns =
                incident.at_ns.abs_diff(diagnosis.from_ns).min(incident.at_ns.abs_diff(until_ns));
            (!diagnosis.is_suspect(incident), incident.kind, distance_ns)
        });
        diagnosis.incidents_omitted = incidents.len().saturating_sub(INCIDENTS_MAX);
        incidents.truncate(INCIDENTS_MAX);
        incidents.sort_by_key(|incident| incident.at_ns);
        diagnosis.incidents = incidents.into_iter().cloned().collect();
        diagnosis.stalls = stalls::suspects(self.stalls.iter().cloned(), from_ns, until_ns);
    }
}
