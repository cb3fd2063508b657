//! `damage n2 rot draw 17`: kills a node, corrupts one of its files and restarts it.

use ordeal_base::rng::{Stream, generator};
use ordeal_client::wire::NodeId;
use ordeal_cluster::Action;
use ordeal_lab::corruption::Corruption;
use rand::RngExt;
use rand::seq::SliceRandom;

use crate::definition::{Definition, Generator, Syntax};
use crate::injectable::{Injectable, Injected, Injection, Reversible, Site};
use crate::slot::{leader_or_one, times};
use crate::{Entry, Fault, Settings, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "damage", read }],
    generator: Some(Generator::Own(generate)),
    ..Definition::NONE
};

pub(crate) struct Damage {
    pub corruption: Corruption,
    /// Selects the file and the offset.
    pub seed: u64,
}

impl Injectable for Damage {
    fn text(&self, victims: &Victims) -> String {
        format!("damage {victims} {} draw {}", self.corruption, self.seed)
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let step = |node: NodeId| {
            // Each node loses different data.
            let seed = self.seed.wrapping_add(u64::from(node.0));
            Reversible {
                action: Action::Damage { node, corruption: self.corruption, seed },
                undo: Action::StartDamaged { node },
            }
        };
        let suffix = format!(" ({})", self.corruption);
        Ok(Injected::Actions(Injection::per_node("damage to files of", site.nodes(), &suffix, step)))
    }

    fn is_instant(&self) -> bool {
        true
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let expected = format!("one of {}", Corruption::ALL.map(|kind| kind.to_string()).join(", "));
    let victims = Victims::read(words)?;
    let corruption = words.read(&expected)?;
    let seed = if words.take("draw") { words.read("a number like 17")? } else { 0 };
    Ok(Fault::damage(victims, corruption, seed))
}

/// One node at a time, so that the others have the data.
fn generate(settings: &Settings, count: usize) -> Vec<Entry> {
    let mut rng = generator(settings.seed, Stream::Damage);
    let mut corruptions = Corruption::ALL.to_vec();
    corruptions.retain(|corruption| corruption.spares_the_last());
    corruptions.shuffle(&mut rng);
    let times = times(settings.time_ms, count, &mut rng);
    let mut faults = Vec::new();
    for ((at_ms, _), corruption) in times.into_iter().zip(corruptions.into_iter().cycle()) {
        let victims = leader_or_one(settings, &mut rng);
        let seed = u64::from(rng.random::<u32>());
        let fault = Fault::damage(victims, corruption, seed);
        faults.push(Entry::timed(at_ms, 0, fault));
    }
    faults
}
