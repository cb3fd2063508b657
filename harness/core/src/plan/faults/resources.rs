//! Resource limits: `limit n2 cpu=20%`, `files=6` or `memory=64mb` (the last two on top of current use).

use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::{Descriptor, Generator, Injection, Needs};
use crate::cluster::Action;
use crate::lab::limits::ResourceLimit;
use crate::node_id::NodeId;
use crate::plan::slot::draw_variants;
use crate::plan::{Fault, PlannedFault, Settings, SyntaxError, VOTERS_MIN, Victims, Words};
use crate::rng::{Stream, generator};

pub(super) const DESCRIPTOR: Descriptor = Descriptor {
    name: "resources",
    noun: ("resource limit", "resource limits"),
    needs: Needs::Bystanders(3, "other faults may have stopped every node"),
    is_admin: false,
    generator: Generator::Own(generate),
    syntax: &[("limit", read)],
};

/// The keyword of the first release. It is still read, but never printed.
pub(super) const OLD_KEYWORD: &str = "strain";

pub(super) fn inject(nodes: &[NodeId], limit: ResourceLimit) -> Injection {
    Injection::per_node("limit", nodes, &format!(" {limit}"), |node| {
        (Action::limit(node, limit), Action::clear_limit(node))
    })
}

pub(super) fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    Ok(Fault::Resources { victims: Victims::read(words)?, strain: words.read(ResourceLimit::EXPECTED)? })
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
