//! `slow-disks all 400ms`: slows the syncs of several nodes, as a throttled or shared volume does.
//!
//! A system can evade one slow disk by a failover. This kind's episode slows all of them, so the system has to cope.

use rand::RngExt;

use crate::lab::disk::DiskFault;
use crate::plan::kind::{Draw, Kind, KindEpisode, Syntax};
use crate::plan::typed_fault::{Injectable, Injected, Site, TypedFault};
use crate::plan::{FaultKind, SyntaxError, Victims, Words};

pub(super) static KIND: Kind = Kind {
    singular: "disk slowdown",
    plural: "disk slowdowns",
    syntax: &[Syntax { keyword: "slow-disks", read }],
    episode: Some(KindEpisode::new(draw)),
    ..Kind::new("slow-disks", FaultKind::Disk)
};

/// The delay of a sync: longer than common heartbeat intervals, and than short election timeouts.
const DELAY_MS: std::ops::RangeInclusive<u64> = 300..=600;

struct SlowDisks {
    ms: u64,
}

impl Injectable for SlowDisks {
    fn text(&self, victims: &Victims) -> String {
        format!("slow-disks {victims} {}ms", self.ms)
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        DiskFault::Slow { ms: self.ms }.inject(site)
    }
}

fn read(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
    let victims = Victims::read(words)?;
    Ok(TypedFault::new(&KIND, victims, SlowDisks { ms: words.milliseconds()? }))
}

fn draw(choices: &mut Draw<'_>) -> TypedFault {
    let ms = choices.rng.random_range(DELAY_MS);
    TypedFault::new(&KIND, Victims::Nodes(choices.nodes.to_vec()), SlowDisks { ms })
}
