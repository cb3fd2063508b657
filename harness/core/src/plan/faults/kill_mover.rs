//! `kill-mover source s3 +1 frozen`: starts a migration and kills a leader involved in it at a given stage.

use std::fmt;

use crate::plan::kind::{Driver, Generator, Kind, Needs, Overlap, Syntax};
use crate::plan::slot::Slot;
use crate::plan::typed_fault::TypedFault;
use crate::plan::{Fault, FaultKind, Moment, Part, SyntaxError, Words};
use crate::text::write_name;

pub(super) static KIND: Kind = Kind {
    singular: "kill during a migration",
    plural: "kills during a migration",
    syntax: &[Syntax { keyword: "kill-mover", read }],
    needs: Needs::Groups,
    driver: Driver::Admin,
    overlap: Overlap::Free,
    generator: Some(Generator::Shared(generate)),
    ..Kind::new("kill-mover", FaultKind::KillMover)
};

const PARTS: [Part; 3] = [Part::Source, Part::Recipient, Part::Controller];
const MOMENTS: [Moment; 4] = [Moment::Opened, Moment::Copied, Moment::Frozen, Moment::Over];

impl Moment {
    /// Describes the stage, for use in a sentence.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Moment::Opened => "at the start of the migration",
            Moment::Copied => "while the shard is copied",
            Moment::Frozen => "while the shard is frozen",
            Moment::Over => "as soon as the shard is served again",
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(self, f)
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(self, f)
    }
}

/// Every combination of leader and stage.
pub(crate) fn targets() -> Vec<(Part, Moment)> {
    PARTS.into_iter().flat_map(|part| MOMENTS.map(|moment| (part, moment))).collect()
}

fn read(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
    let part = words.one_of(&PARTS)?;
    let (shard, steps) = super::move_shards::read_route(words)?;
    Ok(Fault::KillMover { shard, steps, part, moment: words.one_of(&MOMENTS)? }.into())
}

fn generate(mut slot: Slot<'_>) -> Fault {
    let (part, moment) = slot.movers[slot.index % slot.movers.len()];
    let (shard, steps) = super::move_shards::draw_route(&mut slot);
    Fault::KillMover { shard, steps, part, moment }
}
