//! Disk faults: `disk n3 full`, `disk leader slow 120` (milliseconds), `disk n3 fails 7` (from the 7th sync).

use std::fmt;
use std::num::NonZeroU64;

use rand::RngExt;

use super::{Descriptor, Generator, Injection, Needs};
use crate::cluster::Action;
use crate::lab::disk::DiskFault;
use crate::node_id::NodeId;
use crate::plan::slot::{leader_or_one, times};
use crate::plan::{Fault, PlannedFault, Settings, SyntaxError, Victims, Words};
use crate::rng::{Stream, generator};

pub(super) const DESCRIPTOR: Descriptor = Descriptor {
    name: "disk",
    noun: ("disk fault", "disk faults"),
    needs: Needs::Bystanders(2, "other faults may have stopped the only node"),
    is_admin: false,
    generator: Generator::Own(generate),
    syntax: &[("disk", read)],
};

/// The failing sync is one of the next `SYNCS_MAX`.
const SYNCS_MAX: u64 = 20;
/// Sync latency of a slow disk: from noticeable to long enough that a leader steps down.
const SLOW_MS: std::ops::RangeInclusive<u64> = 20..=300;

pub(super) fn inject(nodes: &[NodeId], fault: DiskFault) -> Injection {
    Injection::per_node("disk fault on", nodes, &format!(" ({fault})"), |node| {
        (Action::disk_fault(node, fault), Action::clear_disk_fault(node))
    })
}

pub(super) fn write(f: &mut fmt::Formatter<'_>, victims: &Victims, fault: DiskFault) -> fmt::Result {
    match fault {
        DiskFault::Errors { from } => write!(f, "disk {victims} fails {from}"),
        DiskFault::Full => write!(f, "disk {victims} full"),
        DiskFault::Slow { ms } => write!(f, "disk {victims} slow {ms}"),
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let victims = Victims::read(words)?;
    let fault = if words.take("full") {
        DiskFault::Full
    } else if words.take("slow") {
        DiskFault::Slow { ms: words.read("milliseconds like 120")? }
    } else if words.take("fails") {
        DiskFault::Errors { from: words.read::<NonZeroU64>("a sync number, like 1")?.get() }
    } else {
        return Err(words.error("`full`, `slow` or `fails`"));
    };
    Ok(Fault::disk(victims, fault))
}

fn generate(settings: &Settings, count: usize) -> Vec<PlannedFault> {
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
        let for_ms = if fault.is_moment() { 0 } else { for_ms };
        faults.push(PlannedFault { at_ms, for_ms, anchor: None, fault });
    }
    faults
}
