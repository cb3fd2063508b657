//! `kill-mover source s3 +1 frozen`: starts a migration and kills a leader involved in it at a given stage.

use std::fmt;

use ordeal_base::text::write_name;
use serde::{Deserialize, Serialize};

use crate::definition::{Definition, Generator, Syntax};
use crate::slot::Slot;
use crate::{AdminChange, Fault, SyntaxError, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "kill-mover", read }],
    generator: Some(Generator::Shared(generate)),
    ..Definition::NONE
};

const PARTS: [Part; 3] = [Part::Source, Part::Recipient, Part::Controller];
const MOMENTS: [Moment; 4] = [Moment::Opened, Moment::Copied, Moment::Frozen, Moment::Over];

/// A leader that is involved in a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// The leader of the donor group.
    Source,
    /// The leader of the recipient group.
    Recipient,
    /// The leader of the controller.
    Controller,
}

/// A stage of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Moment {
    /// The controller has started the migration.
    Opened,
    /// The shard is being copied.
    Copied,
    /// The shard is frozen.
    Frozen,
    /// The shard is served again.
    Over,
}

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
pub fn targets() -> Vec<(Part, Moment)> {
    PARTS.into_iter().flat_map(|part| MOMENTS.map(|moment| (part, moment))).collect()
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let part = words.one_of(&PARTS)?;
    let (shard, steps) = super::move_shards::read_route(words)?;
    Ok(Fault::admin(AdminChange::KillMover { shard, steps, part, moment: words.one_of(&MOMENTS)? }))
}

fn generate(mut slot: Slot<'_>) -> Fault {
    let (part, moment) = slot.movers[slot.index % slot.movers.len()];
    let (shard, steps) = super::move_shards::draw_route(&mut slot);
    Fault::admin(AdminChange::KillMover { shard, steps, part, moment })
}
