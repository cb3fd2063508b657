//! The crashes that are milder than one that has failed, the mildest first.

use std::collections::HashSet;

use ordeal_lab::disk::DiskModel;

use super::crash::Crash;
use super::findings::Needs;
use super::record::Recording;
use super::runner::Runner;
use crate::restart::survivors::Survivors;

/// The most states that are tried for each milder condition.
const STATES_MAX: usize = 8;

/// Returns the crashes, and whether a kill at the same point is among them or no milder.
pub(super) fn candidates(
    runner: &Runner<'_>,
    recording: &Recording,
    crash: &Crash,
    seed: u64,
) -> anyhow::Result<(Vec<Crash>, bool)> {
    let (Some((before, survivors)), true) = (&crash.origin, crash.needs > Needs::Kill) else {
        return Ok((Vec::new(), true));
    };
    let (journal, mut crashes) = (&recording.journal, Vec::new());
    // Where a mapping has changes that the disk has not seen, the nearest kills stand in.
    let can_kill = |point: &usize| journal.kill_time_ns(*point).is_some();
    let mut points =
        vec![(0..=crash.point).rev().find(can_kill), (crash.point..=journal.entries().len()).find(can_kill)];
    points.dedup();
    for point in points.into_iter().flatten() {
        let kill = Crash::new(recording, point, &journal.image(point)?, &Survivors::Everything);
        crashes.push(Crash { class: crash.class.clone(), ..kill });
    }
    let mut disks = vec![before.clone()];
    if before.model() == DiskModel::Strict {
        disks.extend(recording.image_under(DiskModel::Ext4, crash.point, runner)?);
    }
    let mut states = Vec::new();
    for disk in &disks {
        let all = [survivors.clone()].into_iter().chain(Survivors::list(disk, seed));
        states.extend(all.map(|state| (Crash::needs(disk, &state), disk, state)));
    }
    states.retain(|(needs, ..)| (Needs::Ext4..crash.needs).contains(needs));
    states.sort_by_key(|(needs, ..)| *needs);
    let (mut seen, failed) = (HashSet::new(), crash.image.digest());
    for level in states.chunk_by(|one, other| one.0 == other.0) {
        let all = level.iter().map(|(_, disk, state)| Crash::new(recording, crash.point, disk, state));
        // The image that has failed is the most likely to fail again.
        let mut all =
            Vec::from_iter(all.map(|it| (it.image.digest(), it)).filter(|(it, _)| seen.insert(*it)));
        all.sort_by_key(|(digest, _)| *digest != failed);
        crashes.extend(all.into_iter().map(|(_, it)| it).take(STATES_MAX));
    }
    Ok((crashes, can_kill(&crash.point)))
}

/// Returns power losses of the recording without a fault: once it has acknowledged this many writes, and at its end.
pub(super) fn without_failed_sync(recording: &Recording, writes: usize) -> anyhow::Result<Vec<Crash>> {
    let (journal, end) = (&recording.journal, recording.journal.entries().len());
    let has_written = |point: &usize| {
        let time_ns = journal.time_ns(*point);
        time_ns > recording.booted_ns && recording.history.acknowledged(time_ns) >= writes
    };
    let crash = |point| Ok(Crash::new(recording, point, &journal.image(point)?, &Survivors::Nothing));
    (0..end).find(has_written).into_iter().chain([end]).map(crash).collect()
}
