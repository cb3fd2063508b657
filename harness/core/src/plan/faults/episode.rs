//! `episode figure-8 seed 7`: one episode of the aimed nemesis, which owns their catalogue.
//!
//! Without a time, an episode follows the previous one if the run has time left. A stored schedule gives each
//! episode the start and duration that it had; such an episode always runs, and not before that start.

use std::time::Duration;

use super::{Descriptor, Generator, Needs};
use crate::plan::{Fault, FaultKind, PlannedFault, Sequence, SyntaxError, Words};

pub(super) const DESCRIPTOR: Descriptor = Descriptor {
    name: "episode",
    noun: ("episode", "episodes"),
    needs: Needs::Nothing,
    is_admin: false,
    // Uniform plans have no episodes.
    generator: Generator::Own(|_, _| Vec::new()),
    syntax: &[("episode", read)],
};

/// An episode of a plan. The released [`Fault::Episode`] has its name and its sequence in one string.
pub(crate) struct PlannedEpisode {
    pub(crate) name: String,
    pub(crate) sequence: Sequence,
    pub(crate) seed: u64,
    /// The start and the duration that it had when its schedule was stored.
    pub(crate) start: Option<Duration>,
    pub(crate) recorded: Duration,
}

/// Returns an episode that keeps its conditions, but chooses its own events and faults.
pub fn without_steps(planned: &PlannedFault) -> PlannedFault {
    let Some(PlannedEpisode { name, sequence, seed, .. }) = planned.episode() else { return planned.clone() };
    let sequence = Sequence { conditions: sequence.conditions, ..Sequence::default() };
    PlannedFault { fault: Fault::Episode { name: format!("{name}{sequence}"), seed }, ..planned.clone() }
}

/// Whether a schedule has episodes rather than timed faults.
pub fn has_episodes(faults: &[PlannedFault]) -> bool {
    faults.iter().any(|planned| planned.fault.kind() == FaultKind::Episode)
}

impl PlannedFault {
    pub(crate) fn untimed(fault: Fault) -> PlannedFault {
        PlannedFault { at_ms: 0, for_ms: 0, anchor: None, fault }
    }

    pub(crate) fn episode(&self) -> Option<PlannedEpisode> {
        let (Fault::Episode { name, seed }, FaultKind::Episode) = (&self.fault, self.fault.kind()) else {
            return None;
        };
        let (name, sequence) = name.split_once(' ').unwrap_or((name, ""));
        Some(PlannedEpisode {
            name: name.to_owned(),
            sequence: Sequence::of(sequence),
            seed: *seed,
            start: (!self.is_untimed_episode()).then(|| Duration::from_millis(self.at_ms)),
            recorded: Duration::from_millis(self.for_ms),
        })
    }

    pub(crate) fn is_untimed_episode(&self) -> bool {
        self.fault.kind() == FaultKind::Episode && self.until_ms() == 0 && self.anchor.is_none()
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let name = words.next("an episode like figure-8")?.to_owned() + &Sequence::read(words)?.to_string();
    let seed = if words.take("seed") { words.read("a number like 7")? } else { 0 };
    Ok(Fault::Episode { name, seed })
}
