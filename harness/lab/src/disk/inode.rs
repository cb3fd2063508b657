//! A file or a directory, with its attributes and their unsynced history.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::libc::S_IFMT;
use serde::{Deserialize, Serialize};

use super::content::Content;

pub(super) type Entries = BTreeMap<OsString, u64>;

const NANOS: i128 = 1_000_000_000;

/// A time in nanoseconds since the epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Time(i128);

#[derive(Debug, Clone)]
pub(super) struct Inode {
    pub(super) body: Body,
    pub(super) attributes: Attributes,
    /// The number of its names.
    pub(super) links: u32,
    /// The attributes before each unsynced change, with the stamp of that change.
    pub(super) history: Vec<(u64, Attributes)>,
    /// Whether a program has set attributes since the last sync. Times also change by themselves.
    pub(super) has_set_attributes: bool,
    /// The stamp up to which `fsync` commits the journal, and that for `fdatasync`.
    pub(super) sync_stamp: u64,
    pub(super) data_stamp: u64,
}

#[derive(Debug, Clone)]
pub(super) enum Body {
    /// Anything but a directory. The content of a symbolic link is its target.
    File(Content),
    /// A directory with its current and its durable entries.
    Directory { entries: Entries, durable: Entries, parent: u64, subdirectories: u32 },
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Attributes {
    /// The type and the permissions.
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) accessed: Time,
    pub(super) modified: Time,
    pub(super) changed: Time,
    /// Whether a program has chosen the modification time.
    pub(super) has_chosen_time: bool,
    pub(super) extended: BTreeMap<OsString, Vec<u8>>,
}

impl Time {
    pub fn now() -> Time {
        SystemTime::now().into()
    }

    pub(super) fn timespec(self) -> rustix::fs::Timespec {
        let part = |value: i128| i64::try_from(value).unwrap_or_default();
        rustix::fs::Timespec {
            tv_sec: part(self.0.div_euclid(NANOS)),
            tv_nsec: part(self.0.rem_euclid(NANOS)),
        }
    }
}

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Time {
        Time(match time.duration_since(UNIX_EPOCH) {
            Ok(after) => after.as_nanos().cast_signed(),
            Err(before) => -before.duration().as_nanos().cast_signed(),
        })
    }
}

impl From<Time> for SystemTime {
    fn from(Time(nanos): Time) -> SystemTime {
        let distance = Duration::from_nanos_u128(nanos.unsigned_abs());
        if nanos < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance }
    }
}

impl Inode {
    /// Creates an inode without a name.
    pub(super) fn new(body: Body, mode: u32, now: Time, stamp: u64) -> Inode {
        let attributes =
            Attributes { mode, accessed: now, modified: now, changed: now, ..Attributes::default() };
        let history = Vec::new();
        Inode {
            body,
            attributes,
            links: 0,
            history,
            has_set_attributes: false,
            sync_stamp: stamp,
            data_stamp: stamp,
        }
    }

    /// Returns one of the `S_IF` constants.
    pub(super) fn kind(&self) -> u32 {
        self.attributes.mode & S_IFMT
    }

    pub(super) fn content(&self) -> Option<&Content> {
        match &self.body {
            Body::File(content) => Some(content),
            Body::Directory { .. } => None,
        }
    }

    pub(super) fn is_synced(&self) -> bool {
        self.history.is_empty() && self.content().is_none_or(Content::is_synced)
    }

    /// Undoes the changes of attributes after a stamp, and makes the result durable.
    pub(super) fn keep_attributes(&mut self, up_to: u64) {
        if let Some((_, old)) =
            std::mem::take(&mut self.history).into_iter().find(|(stamp, _)| *stamp > up_to)
        {
            self.attributes = old;
        }
        self.has_set_attributes = false;
    }
}

impl Body {
    pub(super) fn directory(parent: u64) -> Body {
        Body::Directory { entries: Entries::new(), durable: Entries::new(), parent, subdirectories: 0 }
    }
}
