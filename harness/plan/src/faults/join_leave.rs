//! `leave g1`: a group gives up all its shards, and rejoins when the fault ends.

use ordeal_client::wire::GroupId;
use rand::RngExt;

use crate::definition::{Definition, Generator, Syntax};
use crate::{AdminChange, Fault, SyntaxError, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "leave", read }],
    generator: Some(Generator::Shared(|slot| {
        Fault::admin(AdminChange::Leave { group: slot.rng.random_range(1..=slot.settings.groups) })
    })),
    ..Definition::NONE
};

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let GroupId(group) = words.read("a group like g1")?;
    Ok(Fault::admin(AdminChange::Leave { group }))
}
