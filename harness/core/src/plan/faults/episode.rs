//! `episode figure-8 seed 7`: one episode of the aimed nemesis, which owns their catalogue.
//!
//! Without a time, an episode follows the previous one if the run has time left. A stored schedule gives each
//! episode the start and duration that it had; such an episode always runs, and not before that start.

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

/// Whether a schedule has episodes rather than timed faults.
pub fn has_episodes(faults: &[PlannedFault]) -> bool {
    faults.iter().any(|planned| planned.fault.kind() == FaultKind::Episode)
}

impl PlannedFault {
    pub(crate) fn untimed(fault: Fault) -> PlannedFault {
        PlannedFault { at_ms: 0, for_ms: 0, anchor: None, fault }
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
