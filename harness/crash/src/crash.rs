//! One crash of a recording: its point, the image that it leaves, and its description.

use std::fmt::Write;

use ordeal_base::text::printable;
use ordeal_lab::disk::image::Image;

use super::findings::Needs;
use super::record::Recording;
use crate::restart::survivors::{Survivors, name};

/// The most calls and lost pieces that are listed for a kept image.
const CALLS_MAX: usize = 10_000;
const PIECES_MAX: usize = 200;

#[derive(Clone)]
pub(super) struct Crash {
    pub(super) point: usize,
    /// Writes acknowledged before this time must survive.
    pub(super) time_ns: u64,
    pub(super) class: String,
    pub(super) image: Image,
    pub(super) needs: Needs,
    pub(super) description: String,
    /// The disk at the point and what survives of it, unless a file was damaged.
    pub(super) origin: Option<(Image, Survivors)>,
}

impl Crash {
    /// Crashes the disk, which is `before` at the point.
    pub(super) fn new(recording: &Recording, point: usize, before: &Image, survivors: &Survivors) -> Crash {
        let latest_ns = recording.journal.time_ns(point);
        let (survivors, time_ns) = match (survivors, recording.journal.kill_time_ns(point)) {
            (Survivors::Everything, Some(time_ns)) => (survivors, time_ns),
            (Survivors::Everything, None) => (&Survivors::WrittenBack, latest_ns),
            _ => (survivors, latest_ns),
        };
        let mut crash = Crash {
            point,
            time_ns,
            class: recording.journal.class(point),
            image: survivors.apply(before).0,
            needs: Crash::needs(before, survivors),
            description: format!("crash after call {point}: {}", survivors.describe(before)),
            origin: Some((before.clone(), survivors.clone())),
        };
        if let Some(earlier) = &recording.earlier {
            crash.class = format!("in recovery {}", crash.class);
            crash.needs = crash.needs.max(earlier.needs);
            crash.description = format!("{}; restart; {}", earlier.description, crash.description);
        }
        crash
    }

    /// Returns the conditions under which a state of a disk can arise.
    pub(super) fn needs(disk: &Image, survivors: &Survivors) -> Needs {
        match survivors {
            Survivors::Everything => Needs::Kill,
            Survivors::WrittenBack => Needs::Ext4,
            Survivors::PartOfSector { .. } => Needs::TornSector,
            _ => Needs::power_loss(disk.model(), survivors.torn()),
        }
    }

    /// Lists the calls that led to the crash, and what it lost.
    pub(super) fn calls(&self, recording: &Recording) -> String {
        let mut text =
            recording.earlier.as_ref().map(|it| format!("{}\nrestart\n", it.calls)).unwrap_or_default();
        let mut line = |line: String| _ = writeln!(text, "{}", printable(&line));
        line(format!("{:>7} {:>12} {:>12}  call", "number", "seconds", "acknowledged"));
        let entries = recording.journal.entries();
        for (at, entry) in entries[..self.point].iter().enumerate().skip(self.point.saturating_sub(CALLS_MAX))
        {
            let seconds = std::time::Duration::from_nanos(entry.time_ns).as_secs_f64();
            let acknowledged = recording.history.acknowledged(entry.time_ns);
            line(format!("{:>7} {seconds:>12.6} {acknowledged:>12}  {}", at + 1, entry.event));
        }
        let acknowledged = recording.history.acknowledged(self.time_ns);
        let next = entries.get(self.point).map_or("the end".to_owned(), |entry| entry.event.to_string());
        line(format!("crash with {acknowledged} acknowledged writes, before: {next}"));
        let Some((before, survivors)) = &self.origin else {
            line(self.description.clone());
            return text;
        };
        let (lost, namer) = (survivors.apply(before).1, before.namer());
        for piece in lost.iter().take(PIECES_MAX) {
            line(format!("lost: {}", name(&namer, *piece, survivors.torn())));
        }
        if lost.len() > PIECES_MAX {
            line(format!("lost: {} more pieces", lost.len() - PIECES_MAX));
        }
        text
    }
}
