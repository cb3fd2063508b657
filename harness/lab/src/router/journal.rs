//! The log of messages, `messages.log`. Each line has these fields, separated by tabs: the nanoseconds at which a
//! message was sent and at which its outcome was decided, the sender, the recipient, the outcome, and the start of the body.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use ordeal_base::units::nanos;

/// The name of the log in a run directory, and its name after rotation.
pub const FILES: [&str; 2] = ["messages.log", "messages.log.old"];
/// The size at which the log is rotated.
const FILE_BYTES_MAX: usize = 64 << 20;
/// The bytes of a body that are kept.
const BODY_BYTES_MAX: usize = 240;

/// The outcome of a message that arrived as sent.
pub const DELIVERED: &str = "delivered";
/// The outcome of the extra copy of a message.
pub const DUPLICATED: &str = "duplicated";

/// One message of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    pub sent_ns: u64,
    pub ended_ns: u64,
    pub from: &'a str,
    pub to: &'a str,
    /// [`DELIVERED`], [`DUPLICATED`], or the reason why it was dropped.
    pub outcome: &'a str,
    pub body: &'a str,
}

pub(super) struct Journal {
    dir: PathBuf,
    origin: Instant,
    file: BufWriter<File>,
    bytes: usize,
}

impl Journal {
    pub(super) fn create(dir: &Path, origin: Instant) -> io::Result<Journal> {
        let file = BufWriter::with_capacity(1 << 16, File::create(dir.join(FILES[0]))?);
        Ok(Journal { dir: dir.to_owned(), origin, file, bytes: 0 })
    }

    pub(super) fn ns(&self, time: Instant) -> u64 {
        nanos(time.saturating_duration_since(self.origin))
    }

    pub(super) fn write(&mut self, record: &Record<'_>) -> io::Result<()> {
        if self.bytes >= FILE_BYTES_MAX {
            self.flush()?;
            std::fs::rename(self.dir.join(FILES[0]), self.dir.join(FILES[1]))?;
            *self = Journal::create(&self.dir, self.origin)?;
        }
        let Record { sent_ns, ended_ns, from, to, outcome, body } = *record;
        let start = &body[..body.floor_char_boundary(BODY_BYTES_MAX)];
        let cut = if start.len() < body.len() { "…" } else { "" };
        let line = format!("{sent_ns}\t{ended_ns}\t{from}\t{to}\t{outcome}\t{start}{cut}\n");
        self.bytes += line.len();
        self.file.write_all(line.as_bytes())
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Passes the messages of a run to `visit` in the order in which they ended, until it returns `false`. Damaged
/// lines are skipped.
pub fn scan(dir: &Path, mut visit: impl FnMut(Record<'_>) -> bool) {
    for file in FILES.iter().rev().filter_map(|name| File::open(dir.join(name)).ok()) {
        let (mut file, mut line) = (BufReader::new(file), String::new());
        while file.read_line(&mut line).is_ok_and(|bytes| bytes > 0) {
            if parse(line.trim_end()).is_some_and(|record| !visit(record)) {
                return;
            }
            line.clear();
        }
    }
}

fn parse(line: &str) -> Option<Record<'_>> {
    let mut fields = line.splitn(6, '\t');
    Some(Record {
        sent_ns: fields.next()?.parse().ok()?,
        ended_ns: fields.next()?.parse().ok()?,
        from: fields.next()?,
        to: fields.next()?,
        outcome: fields.next()?,
        body: fields.next()?,
    })
}
