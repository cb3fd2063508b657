//! Clock faults: `clocks n1 jump=-3600000ms`, `strobe=250ms`, `leap=900ms` or `pace=150%`.

use ordeal_base::rng::{Stream, generator};
use ordeal_cluster::Action;
use ordeal_lab::clocks::ClockFault;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use crate::definition::{Definition, Generator, Syntax};
use crate::injectable::{Injectable, Injected, Injection, Reversible, Site};
use crate::slot::draw_variants;
use crate::{Entry, Fault, Settings, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "clocks", read }],
    generator: Some(Generator::Own(generate)),
    ..Definition::NONE
};

impl Injectable for ClockFault {
    fn text(&self, victims: &Victims) -> String {
        format!("clocks {victims} {self}")
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let step = |node| Reversible {
            action: Action::SetClocks { node, fault: *self },
            undo: Action::ResetClocks { node },
        };
        Ok(Injected::Actions(Injection::per_node("clocks", site.nodes(), &format!(" {self}"), step)))
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    Ok(Fault::clocks(Victims::read(words)?, words.read(ClockFault::EXPECTED)?))
}

fn generate(settings: &Settings, count: usize) -> Vec<Entry> {
    let mut rng = generator(settings.seed, Stream::Clocks);
    draw_variants(settings, count, variants(&mut rng), rng, Fault::clocks)
}

fn variants(rng: &mut Pcg64Mcg) -> Vec<ClockFault> {
    vec![
        ClockFault::Jump { ms: offset_ms(rng, 26) },
        ClockFault::Jump { ms: -offset_ms(rng, 26) },
        ClockFault::Strobe { ms: offset_ms(rng, 14) },
        ClockFault::Leap { ms: u32::try_from(offset_ms(rng, 11)).expect("two seconds fit") },
        ClockFault::Pace { percent: 0 },
        ClockFault::Pace { percent: rng.random_range(20..=80) },
        ClockFault::Pace { percent: rng.random_range(125..=200) },
    ]
}

/// Log-uniform from 128 ms to 2^`bits` ms.
fn offset_ms(rng: &mut Pcg64Mcg, bits: u32) -> i64 {
    let least = 1 << rng.random_range(7..bits);
    rng.random_range(least..2 * least)
}
