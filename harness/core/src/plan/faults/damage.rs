//! `damage n2 rot draw 17`: kills a node, corrupts one of its files and restarts it.

use rand::RngExt;
use rand::seq::SliceRandom;

use super::{Descriptor, Generator, Injection, Needs};
use crate::cluster::Action;
use crate::lab::corruption::Corruption;
use crate::node_id::NodeId;
use crate::plan::slot::{leader_or_one, times};
use crate::plan::{Fault, PlannedFault, Settings, SyntaxError, Victims, Words};
use crate::rng::{Stream, generator};

pub(super) const DESCRIPTOR: Descriptor = Descriptor {
    name: "damage",
    noun: ("corrupted file", "corrupted files"),
    needs: Needs::Nodes(3, "repair needs two intact replicas"),
    is_admin: false,
    generator: Generator::Own(generate),
    syntax: &[("damage", read)],
};

pub(super) fn inject(nodes: &[NodeId], corruption: Corruption, seed: u64) -> Injection {
    Injection::per_node("damage to files of", nodes, &format!(" ({corruption})"), |node| {
        // Each node loses different data.
        let seed = seed.wrapping_add(u64::from(node.0));
        (Action::damage(node, corruption, seed), Action::StartDamaged { node })
    })
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let expected = format!("one of {}", Corruption::ALL.map(|kind| kind.to_string()).join(", "));
    let (victims, corruption) = (Victims::read(words)?, words.read(&expected)?);
    let seed = if words.take("draw") { words.read("a number like 17")? } else { 0 };
    Ok(Fault::damage(victims, corruption, seed))
}

/// One node at a time, so that the others have the data.
fn generate(settings: &Settings, count: usize) -> Vec<PlannedFault> {
    let mut rng = generator(settings.seed, Stream::Damage);
    let mut corruptions = Corruption::ALL.to_vec();
    corruptions.retain(|corruption| corruption.spares_the_last());
    corruptions.shuffle(&mut rng);
    let times = times(settings.time_ms, count, &mut rng).into_iter().zip(corruptions.into_iter().cycle());
    times
        .map(|((at_ms, _), corruption)| {
            let victims = leader_or_one(settings, &mut rng);
            let seed = u64::from(rng.random::<u32>());
            let fault = Fault::damage(victims, corruption, seed);
            PlannedFault { at_ms, for_ms: 0, anchor: None, fault }
        })
        .collect()
}
