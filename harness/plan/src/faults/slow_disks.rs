//! `slow-disks all 400ms`: slows the syncs of several nodes, as a throttled or shared volume does.
//!
//! A system can evade one slow disk by a failover. This kind's episode slows all of them, so the system has to cope.

use ordeal_lab::disk::DiskFault;
use rand::RngExt;

use crate::definition::{Definition, Draw, KindEpisode, Syntax};
use crate::injectable::{Injectable, Injected, Site};
use crate::{Fault, FaultKind, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "slow-disks", read }],
    episode: Some(KindEpisode::new(draw)),
    ..Definition::NONE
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

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let victims = Victims::read(words)?;
    Ok(Fault::new(FaultKind::SlowDisks, victims, SlowDisks { ms: words.milliseconds()? }))
}

fn draw(choices: &mut Draw<'_>) -> Fault {
    let ms = choices.rng.random_range(DELAY_MS);
    Fault::new(FaultKind::SlowDisks, Victims::Nodes(choices.nodes.to_vec()), SlowDisks { ms })
}
