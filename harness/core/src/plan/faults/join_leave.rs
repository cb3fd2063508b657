//! `leave g1`: a group gives up all its shards, and rejoins when the fault ends.

use ordeal_client::wire::GroupId;
use rand::RngExt;

use crate::plan::kind::{Driver, Generator, Kind, Needs, Overlap, Syntax};
use crate::plan::typed_fault::TypedFault;
use crate::plan::{Fault, FaultKind, SyntaxError, Words};

pub(super) static KIND: Kind = Kind {
    singular: "group departure",
    plural: "group departures",
    syntax: &[Syntax { keyword: "leave", read }],
    needs: Needs::Groups,
    driver: Driver::Admin,
    overlap: Overlap::Free,
    generator: Some(Generator::Shared(|slot| Fault::JoinLeave {
        group: slot.rng.random_range(1..=slot.settings.groups),
    })),
    ..Kind::new("join-leave", FaultKind::JoinLeave)
};

fn read(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
    let GroupId(group) = words.read("a group like g1")?;
    Ok(Fault::JoinLeave { group }.into())
}
