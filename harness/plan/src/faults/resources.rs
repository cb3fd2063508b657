//! Resource limits: `limit n2 cpu=20%`, `files=6` or `memory=64mb` (the last two on top of current use).

use ordeal_base::rng::{Stream, generator};
use ordeal_cluster::Action;
use ordeal_lab::limits::ResourceLimit;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use crate::definition::{Definition, Generator, Syntax};
use crate::injectable::{Injectable, Injected, Injection, Reversible, Site};
use crate::slot::draw_variants;
use crate::{Entry, Fault, Settings, SyntaxError, VOTERS_MIN, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "limit", read }],
    generator: Some(Generator::Own(generate)),
    ..Definition::NONE
};

/// The keyword in some stored schedules. It is read, but never printed.
pub(crate) const OLD_KEYWORD: &str = "strain";

impl Injectable for ResourceLimit {
    fn text(&self, victims: &Victims) -> String {
        format!("limit {victims} {self}")
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let step = |node| Reversible {
            action: Action::Limit { node, limit: *self },
            undo: Action::ClearLimit { node },
        };
        Ok(Injected::Actions(Injection::per_node("limit", site.nodes(), &format!(" {self}"), step)))
    }

    fn stops_nodes(&self) -> bool {
        matches!(self, ResourceLimit::Memory { .. })
    }
}

pub(crate) fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    Ok(Fault::limit(Victims::read(words)?, words.read(ResourceLimit::EXPECTED)?))
}

fn generate(settings: &Settings, count: usize) -> Vec<Entry> {
    let mut rng = generator(settings.seed, Stream::Resources);
    draw_variants(settings, count, limits(settings, &mut rng), rng, Fault::limit)
}

fn limits(settings: &Settings, rng: &mut Pcg64Mcg) -> Vec<ResourceLimit> {
    let mut limits = vec![
        ResourceLimit::Cpu { percent: rng.random_range(10..=30) },
        ResourceLimit::Cpu { percent: rng.random_range(30..=70) },
        ResourceLimit::Files { more: rng.random_range(0..=12) },
    ];
    // Running out of memory stops a node, and two others may be killed and paused.
    if settings.nodes > VOTERS_MIN {
        limits.push(ResourceLimit::Memory { more_mb: rng.random_range(0..=64) });
    }
    limits
}
