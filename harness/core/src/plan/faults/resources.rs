//! Resource limits: `limit n2 cpu=20%`, `files=6` or `memory=64mb` (the last two on top of current use).

use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use crate::cluster::Action;
use crate::lab::limits::ResourceLimit;
use crate::plan::kind::{Generator, Kind, Needs, Overlap, Syntax};
use crate::plan::slot::draw_variants;
use crate::plan::typed_fault::{Injectable, Injected, Injection, Reversible, Site, TypedFault};
use crate::plan::{Fault, FaultKind, PlannedFault, Settings, SyntaxError, VOTERS_MIN, Victims, Words};
use crate::rng::{Stream, generator};

pub(super) static KIND: Kind = Kind {
    singular: "resource limit",
    plural: "resource limits",
    syntax: &[Syntax { keyword: "limit", read }],
    needs: Needs::Bystanders(3, "other faults may have stopped every node"),
    overlap: Overlap::Free,
    generator: Some(Generator::Own(generate)),
    ..Kind::new("resources", FaultKind::Resources)
};

/// The keyword of the first release. It is still read, but never printed.
pub(in crate::plan) const OLD_KEYWORD: &str = "strain";

pub(in crate::plan) fn of(victims: Victims, limit: ResourceLimit) -> TypedFault {
    TypedFault::new(&KIND, victims, limit)
}

impl Injectable for ResourceLimit {
    fn text(&self, victims: &Victims) -> String {
        format!("limit {victims} {self}")
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let step = |node| Reversible { action: Action::limit(node, *self), undo: Action::clear_limit(node) };
        Ok(Injected::Actions(Injection::per_node("limit", site.nodes(), &format!(" {self}"), step)))
    }

    fn variant(&self, victims: Victims) -> Option<Fault> {
        Some(Fault::Resources { victims, strain: *self })
    }
}

pub(in crate::plan) fn read(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
    Ok(of(Victims::read(words)?, words.read(ResourceLimit::EXPECTED)?))
}

fn generate(settings: &Settings, count: usize) -> Vec<PlannedFault> {
    let mut rng = generator(settings.seed, Stream::Resources);
    draw_variants(settings, count, limits(settings, &mut rng), rng, |victims, limit| Fault::Resources {
        victims,
        strain: limit,
    })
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
