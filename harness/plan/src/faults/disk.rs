//! Disk faults: `disk n3 full`, `disk leader slow 120ms`, `disk n3 fails 7` (from the 7th sync).

use std::num::NonZeroU64;

use ordeal_base::rng::{Stream, generator};
use ordeal_cluster::Action;
use ordeal_lab::disk::DiskFault;
use rand::RngExt;

use crate::definition::{Definition, Generator, Syntax};
use crate::injectable::{Injectable, Injected, Injection, Reversible, Site};
use crate::slot::{leader_or_one, times};
use crate::{Entry, Fault, Settings, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "disk", read }],
    generator: Some(Generator::Own(generate)),
    ..Definition::NONE
};

/// The failing sync is one of the next `SYNCS_MAX`.
const SYNCS_MAX: u64 = 20;
/// Sync latency of a slow disk: from noticeable to long enough that a leader steps down.
const SLOW_MS: std::ops::RangeInclusive<u64> = 20..=300;

impl Injectable for DiskFault {
    fn text(&self, victims: &Victims) -> String {
        match self {
            DiskFault::Errors { from } => format!("disk {victims} fails {from}"),
            DiskFault::Full => format!("disk {victims} full"),
            DiskFault::Slow { ms } => format!("disk {victims} slow {ms}"),
        }
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let step = |node| Reversible {
            action: Action::DiskFault { node, fault: *self },
            undo: Action::ClearDiskFault { node },
        };
        Ok(Injected::Actions(Injection::per_node("disk fault on", site.nodes(), &format!(" ({self})"), step)))
    }

    fn is_instant(&self) -> bool {
        matches!(self, DiskFault::Errors { .. })
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let victims = Victims::read(words)?;
    let fault = if words.take("full") {
        DiskFault::Full
    } else if words.take("slow") {
        DiskFault::Slow { ms: words.milliseconds()? }
    } else if words.take("fails") {
        DiskFault::Errors { from: words.read::<NonZeroU64>("a sync number, like 1")?.get() }
    } else {
        return Err(words.error("`full`, `slow` or `fails`"));
    };
    Ok(Fault::disk(victims, fault))
}

fn generate(settings: &Settings, count: usize) -> Vec<Entry> {
    let mut rng = generator(settings.seed, Stream::Disk);
    let times = times(settings.time_ms, count, &mut rng);
    let mut faults = Vec::new();
    for (at, (at_ms, for_ms)) in times.into_iter().enumerate() {
        let victims = leader_or_one(settings, &mut rng);
        let disk_fault = match at % 3 {
            0 => DiskFault::Errors { from: rng.random_range(1..=SYNCS_MAX) },
            1 => DiskFault::Full,
            _ => DiskFault::Slow { ms: rng.random_range(SLOW_MS) },
        };
        let fault = Fault::disk(victims, disk_fault);
        // A node exits on the first error and is restarted at once.
        let for_ms = if fault.is_instant() { 0 } else { for_ms };
        faults.push(Entry::timed(at_ms, for_ms, fault));
    }
    faults
}
