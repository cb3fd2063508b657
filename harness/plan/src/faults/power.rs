//! Power failure: the processes die together and their disks lose unsynced data.
//!
//! ```text
//! power n1 n2 n3                               everything unsynced is lost
//! power leader n2 keep 40 torn 512 draw 17     40% of the 512-byte sectors survive, chosen by seed 17
//! ```

use ordeal_base::rng::{Stream, generator};
use ordeal_cluster::Action;
use ordeal_lab::disk::{Loss, Torn};
use rand::RngExt;
use rand::seq::SliceRandom;

use crate::definition::{Definition, Generator, Syntax};
use crate::injectable::{Aim, Injectable, Injected, Injection, Site};
use crate::slot::{Extent, shuffled_nodes, times};
use crate::{Entry, Fault, Settings, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "power", read }],
    generator: Some(Generator::Own(generate)),
    ..Definition::NONE
};

impl Injectable for Loss {
    fn text(&self, victims: &Victims) -> String {
        if *self == Loss::ALL {
            return format!("power {victims}");
        }
        format!("power {victims} keep {} torn {} draw {}", self.keep_percent, self.torn.bytes(), self.seed)
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let nodes = site.nodes().iter().copied();
        let action = Action::LosePower { nodes: nodes.clone().collect(), loss: *self };
        // Only nodes that were running are restarted: the others belong to another fault.
        let undo = Action::StartAll { nodes: nodes.filter(|node| site.running.contains(node)).collect() };
        let name = format!("power failure of {}", Victims::Nodes(site.nodes().to_vec()));
        Ok(Injected::Actions(Injection::single(name, action, undo)))
    }

    fn aim(&self) -> Aim {
        Aim::Machines
    }

    fn is_instant(&self) -> bool {
        true
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let victims = Victims::read(words)?;
    let mut loss = Loss::ALL;
    if words.take("keep") {
        let percentage = |word: &str| word.parse().ok().filter(|&percent| percent <= 100);
        loss.keep_percent = words.parse("a percentage, like 40", percentage)?;
        words.must("torn")?;
        loss.torn =
            if words.take("512") { Torn::Sector } else { words.must("4096").map(|()| Torn::Block)? };
        words.must("draw")?;
        loss.seed = words.read("a number like 17")?;
    }
    Ok(Fault::power(victims, loss))
}

/// Power returns at once, so that other faults find running nodes.
fn generate(settings: &Settings, count: usize) -> Vec<Entry> {
    let mut rng = generator(settings.seed, Stream::Power);
    let mut others = [Extent::Majority, Extent::Leader, Extent::One, Extent::All, Extent::Leader];
    others.shuffle(&mut rng);
    let extents = std::iter::once(Extent::All).chain(others).cycle();
    let times = times(settings.time_ms, count, &mut rng);
    let mut faults = Vec::new();
    for (at, ((at_ms, _), extent)) in times.into_iter().zip(extents).enumerate() {
        let nodes = shuffled_nodes(settings, &mut rng);
        // The first failure always loses everything that is unsynced.
        let keep_percent = if at == 0 { 0 } else { rng.random_range(0..=90) };
        let torn = if rng.random_bool(0.5) { Torn::Sector } else { Torn::Block };
        let part = Loss { keep_percent, torn, seed: u64::from(rng.random::<u32>()) };
        let loss = if keep_percent == 0 { Loss::ALL } else { part };
        let fault = Fault::power(extent.victims(nodes), loss);
        faults.push(Entry::timed(at_ms, 0, fault));
    }
    faults
}
