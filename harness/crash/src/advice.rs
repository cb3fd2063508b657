//! Puts the cause of a failure and its fix into the user's terms.

use ordeal_history::display::shortened;
use ordeal_lab::disk::call::CallKind;
use ordeal_lab::disk::image::Namer;
use ordeal_lab::disk::{Piece, Torn};
use ordeal_output::secrets;

use super::record::Recording;

const LINE_CHARS_MAX: usize = 60;
/// How a command names the directories of its disk.
const COMMAND_DIRS: [(&str, &str); 3] = [("work/", ""), ("home/", "~/"), ("tmp/", "$TMPDIR/")];

/// The event that has relied on a change being durable.
#[derive(Clone, Copy)]
pub(super) enum Deadline {
    /// The call at this position.
    Call(usize),
    /// The last acknowledgement before this time.
    Acknowledgement { time_ns: u64 },
    /// Nothing earlier is known.
    Crash,
}

pub(super) struct Wording<'a> {
    pub(super) recording: &'a Recording,
    pub(super) is_server: bool,
}

impl Wording<'_> {
    /// Says which change was not synced. `calls` has the positions of those that made it.
    pub(super) fn unsynced(&self, calls: &[usize], piece: Piece, namer: &Namer<'_>, torn: Torn) -> String {
        let Some(&last) = calls.last() else {
            return format!(
                "{} dates from before the restart, and was never synced",
                namer.piece(piece, torn)
            );
        };
        let names = [CallKind::Create, CallKind::Mkdir, CallKind::Link, CallKind::Remove, CallKind::Rename];
        let is_name = names.into_iter().any(|kind| self.recording.journal.entries()[last].event.is(kind));
        let mut done = self.done(calls[0], last);
        let written = self.recording.journal.entries()[last].event.call().map(|call| call.path.raw.as_str());
        if let Some(path) = piece.ino().map(|ino| namer.path(ino)).filter(|path| Some(*path) != written) {
            done += &format!(", later named `{}`,", user_path(path, self.is_server));
        }
        if is_name {
            format!("{done}, and its directory was never synced")
        } else {
            format!("{done} and never synced")
        }
    }

    pub(super) fn missing_sync(&self, unsynced: &[String], deadline: Deadline) -> String {
        let event = match deadline {
            Deadline::Call(at) => self.done(at, at),
            Deadline::Crash => "the crash".to_owned(),
            Deadline::Acknowledgement { .. } if self.is_server => "a write was acknowledged".to_owned(),
            Deadline::Acknowledgement { time_ns } => {
                let printed = String::from_utf8_lossy(self.recording.history.printed(time_ns));
                format!(
                    "`{}` was printed",
                    shortened(
                        &secrets::mask(printed.lines().next_back().unwrap_or_default()),
                        LINE_CHARS_MAX
                    )
                )
            }
        };
        format!("{}{} before {event}", self.life(), unsynced.join("; "))
    }

    /// Returns the cause and the fix of a failure in which a part of one call survives.
    pub(super) fn torn(&self, at: usize) -> (String, String) {
        let cause =
            format!("{}{}, and a power loss can keep only a part of that", self.life(), self.done(at, at));
        (
            cause,
            "no sync helps; write a new file and rename it, or let the recovery detect a torn write"
                .to_owned(),
        )
    }

    pub(super) fn fix(&self, syncs: &[String], is_confirmed: bool) -> String {
        let name = |path: &String| match (&*user_path(path, self.is_server), path.ends_with('/')) {
            ("./", _) if self.is_server => "the data directory".to_owned(),
            ("./", _) => "the working directory".to_owned(),
            (dir, true) => format!("the directory `{}`", dir.trim_end_matches('/')),
            (file, false) => format!("`{file}`"),
        };
        let names = Vec::from_iter(syncs.iter().map(name)).join(" and ");
        let result = if is_confirmed {
            "confirmed: the crash then passes"
        } else {
            "not confirmed: more may be needed"
        };
        format!("sync {names} before that ({result})")
    }

    fn life(&self) -> &'static str {
        match (self.recording.earlier.is_some(), self.is_server) {
            (false, _) => "",
            (true, true) => "in the recovery, ",
            (true, false) => "in the check after the first crash, ",
        }
    }

    /// Says what the calls between two positions have done to the file of the last.
    fn done(&self, first: usize, last: usize) -> String {
        let event = &self.recording.journal.entries()[last].event;
        let at = if first == last {
            format!("at call {}", last + 1)
        } else {
            format!("at calls {} to {}", first + 1, last + 1)
        };
        let Some(call) = event.call() else { return format!("{event} {at}") };
        let path = user_path(&call.path.raw, self.is_server);
        if let Some(from) = &call.from {
            return format!("`{}` was renamed to `{path}` {at}", user_path(&from.raw, self.is_server));
        }
        let verb = match call.kind {
            CallKind::Create | CallKind::Mkdir | CallKind::Link => "created",
            CallKind::Remove => "removed",
            CallKind::Write => "written",
            CallKind::Truncate | CallKind::Allocate => "resized",
            CallKind::Sync => "synced",
            CallKind::Close => "closed",
            CallKind::Flush => "flushed",
            CallKind::Rename | CallKind::Chmod | CallKind::Setattr => "changed",
        };
        format!("`{path}` was {verb} {at}")
    }
}

/// Returns a path of the disk as the program would write it.
pub(super) fn user_path(path: &str, is_server: bool) -> String {
    let mut dirs = COMMAND_DIRS.iter().filter(|_| !is_server);
    let path = secrets::mask(path);
    match dirs.find_map(|(dir, name)| Some(format!("{name}{}", path.strip_prefix(dir)?))) {
        Some(name) if name.is_empty() => "./".to_owned(),
        name => name.unwrap_or_else(|| path.into_owned()),
    }
}
