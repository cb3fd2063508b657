//! `move s3 +1`: migrates a shard to the next group.

use ordeal_client::wire::ShardId;
use rand::RngExt;

use crate::definition::{Definition, Generator, Syntax};
use crate::slot::Slot;
use crate::{AdminChange, Fault, SyntaxError, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "move", read }],
    generator: Some(Generator::Shared(generate)),
    ..Definition::NONE
};

/// Parses a shard and the distance to its new group: `s3 +1`.
pub(super) fn read_route(words: &mut Words<'_>) -> Result<(u32, u32), SyntaxError> {
    let ShardId(shard) = words.read("a shard like s3")?;
    let distance = |word: &str| word.strip_prefix('+')?.parse().ok().filter(|&steps: &u32| steps > 0);
    Ok((shard, words.parse("a distance in groups, like +1", distance)?))
}

pub(super) fn draw_route(slot: &mut Slot<'_>) -> (u32, u32) {
    (slot.rng.random_range(0..slot.settings.shards), slot.rng.random_range(1..slot.settings.groups.max(2)))
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let (shard, steps) = read_route(words)?;
    Ok(Fault::admin(AdminChange::MoveShard { shard, steps }))
}

fn generate(mut slot: Slot<'_>) -> Fault {
    let (shard, steps) = draw_route(&mut slot);
    Fault::admin(AdminChange::MoveShard { shard, steps })
}
