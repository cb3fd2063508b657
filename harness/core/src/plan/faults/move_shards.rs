//! `move s3 +1`: migrates a shard to the next group.

use ordeal_client::wire::ShardId;
use rand::RngExt;

use crate::plan::kind::{Driver, Generator, Kind, Needs, Overlap, Syntax};
use crate::plan::slot::Slot;
use crate::plan::typed_fault::TypedFault;
use crate::plan::{Fault, FaultKind, SyntaxError, Words};

pub(super) static KIND: Kind = Kind {
    singular: "shard migration",
    plural: "shard migrations",
    syntax: &[Syntax { keyword: "move", read }],
    needs: Needs::Groups,
    driver: Driver::Admin,
    overlap: Overlap::Free,
    generator: Some(Generator::Shared(generate)),
    ..Kind::new("move-shards", FaultKind::MoveShards)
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

fn read(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
    let (shard, steps) = read_route(words)?;
    Ok(Fault::MoveShards { shard, steps }.into())
}

fn generate(mut slot: Slot<'_>) -> Fault {
    let (shard, steps) = draw_route(&mut slot);
    Fault::MoveShards { shard, steps }
}
