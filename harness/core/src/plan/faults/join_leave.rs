//! `leave g1`: a group gives up all its shards, and rejoins when the fault ends.

use ordeal_client::wire::GroupId;
use rand::RngExt;

use super::{Descriptor, Generator, Needs};
use crate::plan::Fault;

pub(super) const DESCRIPTOR: Descriptor = Descriptor {
    name: "join-leave",
    noun: ("group departure", "group departures"),
    needs: Needs::Groups,
    is_admin: true,
    generator: Generator::Shared(|slot| Fault::JoinLeave {
        group: slot.rng.random_range(1..=slot.settings.groups),
    }),
    syntax: &[("leave", |words| {
        words.read("a group like g1").map(|GroupId(group)| Fault::JoinLeave { group })
    })],
};
