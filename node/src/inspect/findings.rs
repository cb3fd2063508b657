//! Examines a WAL: the result of recovery, plus details from scanning every frame.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use ordeal_client::wire::GroupId;
use ordeal_wal::media::{Directory, Media};
use ordeal_wal::{FrameSeen, GroupState, Recovered, Seen, SegmentSeen, SyncMode, WalError};

use super::WalArgs;
use super::describe;
use crate::raft::LogId;
use crate::storage::shell_quoted;

/// The result of an inspection.
#[derive(Debug)]
pub(super) struct Findings {
    /// The log's directory.
    pub(super) dir: PathBuf,
    pub(super) store_id: Option<u64>,
    pub(super) recovered: Recovered,
    /// The one group that was asked for.
    pub(super) only: Option<GroupId>,
    pub(super) segments: Vec<Segment>,
    /// The last frames, if they were asked for.
    pub(super) frames: VecDeque<Frame>,
    /// With `--verify`: corrupt redundant copies and undecodable entries.
    pub(super) verified: Option<Vec<Problem>>,
    /// The highest frame proven durable, and the highest recorded oldest segment.
    durable: u64,
    oldest: u64,
}

/// A problem found in a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    segment: u64,
    pub(super) frame: u64,
    pub(super) what: String,
}

/// A segment and its frames.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) seen: SegmentSeen,
    /// Numbers of the frames that can be found in it.
    sequences: Vec<u64>,
    pub(super) role: Role,
}

/// A segment's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Written to.
    Open,
    /// Full.
    Sealed,
    /// Obsolete but not yet deleted.
    Freed,
}

/// A frame that is shown.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) seen: FrameSeen,
    pub(super) entries: Vec<Entry>,
    /// Part of an earlier torn tail, which the next segment excludes.
    pub(super) is_void: bool,
}

/// An entry that is shown.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) group: u64,
    pub(super) id: LogId,
    pub(super) bytes: u64,
    /// The entry's description, or the decoding error.
    pub(super) description: Result<String, String>,
}

/// Why the inspection failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum InspectError {
    #[error("{}: {what}", dir.display())]
    NoLog { dir: PathBuf, what: String },
    #[error("{group} is not in the log in {}", dir.display())]
    NoGroup { dir: PathBuf, group: GroupId, existing: String },
    #[error(transparent)]
    Log(#[from] WalError),
}

impl InspectError {
    pub(super) fn is_damage(&self) -> bool {
        matches!(self, InspectError::Log(WalError::Damaged { .. } | WalError::Foreign { .. }))
    }

    /// A suggested remedy.
    pub(super) fn hint(&self) -> String {
        match self {
            InspectError::NoLog { .. } => {
                "give a node's directory: that of `ordeal node start --dir`, or one of `ordeal cluster up`, like \
                 ordeal-cluster/n1"
                    .to_owned()
            }
            InspectError::NoGroup { existing, .. } => format!("it has {existing}"),
            InspectError::Log(WalError::Version { .. } | WalError::Flags { .. }) => {
                "use the build that wrote it, or a newer one".to_owned()
            }
            InspectError::Log(WalError::Foreign { .. }) => {
                "the directory has segments of two nodes: move the foreign ones out".to_owned()
            }
            InspectError::Log(WalError::Io { path, .. }) => {
                format!("check its owner and mode: ls -ld {}", shell_quoted(path))
            }
            InspectError::Log(_) => {
                "keep the directory for analysis; the disk has lost or corrupted durable data"
                    .to_owned()
            }
        }
    }
}

impl Findings {
    /// Inspects the WAL.
    pub(super) fn of(args: &WalArgs) -> Result<Findings, InspectError> {
        let dir = log_dir(&args.dir)?;
        let media = Directory::new(&dir, SyncMode::Never);
        let ordeal_wal::Examined { store_id, recovered, .. } = ordeal_wal::examine(&media)?;
        let mut findings = Findings {
            dir,
            store_id,
            recovered,
            only: args.group,
            segments: Vec::new(),
            frames: VecDeque::new(),
            verified: args.verify.then(Vec::new),
            durable: 0,
            oldest: 0,
        };
        findings.check_group()?;
        findings.read_frames(&media, args.last)?;
        if let Some(found) = findings.verified.as_mut().filter(|found| !found.is_empty()) {
            // Retry, because a running node may have been halfway through a frame.
            let first = std::mem::take(found);
            (findings.segments, findings.frames) = (Vec::new(), VecDeque::new());
            findings.read_frames(&media, args.last)?;
            let again = findings.verified.take().unwrap_or_default().into_iter();
            let counts = |problem: &Problem| {
                problem.frame <= findings.durable && !findings.is_void(problem.segment, problem.frame)
            };
            let again = again.filter(|problem| first.contains(problem) && counts(problem));
            findings.verified = Some(again.collect());
        }
        Ok(findings)
    }

    /// The groups to show.
    pub(super) fn groups(&self) -> impl Iterator<Item = (u64, &GroupState)> {
        let groups = self.recovered.groups.iter().map(|(&id, state)| (id, state));
        groups.filter(|(id, _)| self.shows(*id))
    }

    /// Whether a group is selected. The node's auxiliary groups never are.
    pub(super) fn shows(&self, group: u64) -> bool {
        u32::try_from(group).is_ok_and(|group| self.only.is_none_or(|only| only.0 == group))
    }

    /// Whether any durable data is corrupt.
    pub(super) fn is_damaged(&self) -> bool {
        let found = self.verified.as_ref().is_some_and(|found| !found.is_empty());
        found || !self.recovered.report.is_clean() || self.groups().any(|(_, state)| has_losses(state))
    }

    fn check_group(&self) -> Result<(), InspectError> {
        let Some(group) = self.only else { return Ok(()) };
        if self.recovered.groups.contains_key(&u64::from(group.0)) {
            return Ok(());
        }
        let groups = self.recovered.groups.keys().filter(|id| u32::try_from(**id).is_ok());
        let existing: Vec<String> = groups.map(|id| format!("g{id}")).collect();
        let existing = if existing.is_empty() { "no groups yet".to_owned() } else { existing.join(" ") };
        Err(InspectError::NoGroup { dir: self.dir.clone(), group, existing })
    }

    fn read_frames(&mut self, media: &dyn Media, last: usize) -> Result<(), InspectError> {
        let mut failed = None;
        ordeal_wal::inspect(media, |seen| {
            match seen {
                Seen::Segment(seen) => self.begin_segment(seen),
                Seen::Frame(seen) => failed = self.note_frame(media, seen, last).err(),
            }
            failed.is_none()
        })?;
        if let Some(error) = failed {
            return Err(error.into());
        }
        let mut frames = std::mem::take(&mut self.frames);
        for frame in &mut frames {
            frame.is_void = self.is_void(frame.seen.segment, frame.seen.sequence);
            frame.entries = entries(media, &frame.seen)?;
            let only = self.only;
            frame.entries.retain(|entry| only.is_none_or(|only| u64::from(only.0) == entry.group));
        }
        self.frames = frames;
        for segment in &mut self.segments {
            if segment.seen.segment < self.oldest {
                segment.role = Role::Freed;
            }
        }
        Ok(())
    }

    /// Whether a later segment places this frame after the end of its own.
    fn is_void(&self, segment: u64, frame: u64) -> bool {
        // Skip segments with an unreadable header.
        let mut later =
            self.segments.iter().filter(|later| later.seen.segment > segment && later.seen.first_frame > 0);
        later.any(|later| later.seen.first_frame <= frame)
    }

    fn begin_segment(&mut self, seen: SegmentSeen) {
        if let Some(before) = self.segments.last_mut() {
            before.role = Role::Sealed;
            before.sequences.retain(|&sequence| seen.first_frame == 0 || sequence < seen.first_frame);
        }
        self.oldest = self.oldest.max(seen.oldest);
        self.segments.push(Segment { seen, sequences: Vec::new(), role: Role::Open });
    }

    fn note_frame(&mut self, media: &dyn Media, seen: FrameSeen, last: usize) -> Result<(), WalError> {
        if let Some(segment) = self.segments.last_mut() {
            segment.sequences.push(seen.sequence);
        }
        (self.durable, self.oldest) = (self.durable.max(seen.durable), self.oldest.max(seen.oldest));
        if let Some(found) = &mut self.verified {
            let location = format!("segment {} at {}: frame {}", seen.segment, seen.offset, seen.sequence);
            let problem = |what: String| Problem {
                segment: seen.segment,
                frame: seen.sequence,
                what: format!("{location}: {what}"),
            };
            if seen.mirror_is_damaged {
                found.push(problem("its second copy cannot be read".to_owned()));
            }
            for entry in entries(media, &seen)? {
                // Recovery has already reported corrupt entries.
                let is_damaged = seen.damaged.contains(&(entry.group, entry.id.index));
                if let (Err(what), false) = (entry.description, is_damaged) {
                    found.push(problem(format!("entry {} of g{}: {what}", entry.id, entry.group)));
                }
            }
        }
        let is_selected = seen.runs.iter().any(|run| self.shows(run.group)) || self.only.is_none();
        if last > 0 && is_selected {
            if self.frames.len() == last {
                self.frames.pop_front();
            }
            self.frames.push_back(Frame { seen, entries: Vec::new(), is_void: false });
        }
        Ok(())
    }
}

impl Segment {
    pub(super) fn frames(&self) -> usize {
        self.sequences.len()
    }

    /// First and last frame.
    pub(super) fn range(&self) -> Option<(u64, u64)> {
        Some((*self.sequences.first()?, *self.sequences.last()?))
    }
}

/// Whether a group has lost anything, or may have.
fn has_losses(state: &GroupState) -> bool {
    !state.faulty.is_empty() || state.amnesia.is_some()
}

/// Describes a frame's entries.
fn entries(media: &dyn Media, frame: &FrameSeen) -> Result<Vec<Entry>, WalError> {
    let mut entries = Vec::new();
    ordeal_wal::entries_of(media, frame, |entry| {
        let id = LogId::new(entry.index, entry.term);
        let description = match entry.content {
            Some(content) => describe::of(entry.group, id, content),
            None => Err("damaged".to_owned()),
        };
        entries.push(Entry { group: entry.group, id, bytes: entry.bytes, description });
    })?;
    Ok(entries)
}

/// Finds the WAL in `dir`, `dir/wal` or `dir/data/wal`.
fn log_dir(dir: &Path) -> Result<PathBuf, InspectError> {
    let no_log = |what: &str| InspectError::NoLog { dir: dir.to_owned(), what: what.to_owned() };
    let inner = ["wal", "data/wal"].map(|inner| dir.join(inner)).into_iter().find(|inner| inner.is_dir());
    let log = inner.unwrap_or_else(|| dir.to_owned());
    let mut names = std::fs::read_dir(&log).map_err(|error| no_log(&error.to_string()))?.flatten();
    let is_segment = |name: &Path| name.extension().is_some_and(|extension| extension == "wal");
    if names.any(|entry| is_segment(Path::new(&entry.file_name()))) {
        Ok(log)
    } else {
        Err(no_log("there is no log in it"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_found_by_any_directory_of_its_node() {
        let node = tempfile::tempdir().expect("a directory");
        let log = node.path().join("data/wal");
        // A segment's file name identifies a log. Its contents are checked later.
        let segment = log.join("0000000000000001.wal");
        std::fs::DirBuilder::new().recursive(true).create(segment).expect("made");
        for given in [node.path(), &node.path().join("data"), &log] {
            assert_eq!(log_dir(given).expect("the log is found"), log, "{}", given.display());
        }
    }
}
