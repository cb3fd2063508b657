//! A bounded text log of the outcome of each packet.
//!
//! A line has the run time in nanoseconds, the link, the packet's number on it, the outcome, the delay in
//! microseconds, the size and the message type: `12345678901 n1>n2 17 late 20113 1448 AppendEntries`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Instant;

use ordeal_client::wire::Kind;
use ordeal_client::wire::frame::{FRAME_BYTES_MAX, HEADER_BYTES};

use super::datagram;
use super::roll::{self, Roll};
use crate::lab::Link;

/// A million packets, of which the last half is there at least.
const BYTES_MAX: usize = 64 << 20;
/// Before the messages of a frame: its length and checksum.
const FRAME_HEAD_BYTES: usize = 8;

/// What became of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Befell {
    /// It went on.
    Passed,
    /// It was lost by chance.
    Lost,
    /// The line was full.
    Full,
    /// The link was cut.
    Cut,
    /// It is held until the treatment ends.
    Held,
    /// Later ones may have passed it.
    Late,
    /// It came twice.
    Copied,
    /// It came with a bit changed.
    Changed,
}

/// A packet on its way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sighting {
    /// When it was on its way, in nanoseconds of the run.
    pub at_ns: u64,
    /// From whom to whom.
    pub link: Link,
    /// Its number on the link since the treatment began.
    pub number: u64,
    /// What became of it.
    pub befell: Befell,
    /// How much longer it took.
    pub wait_us: u64,
    /// Its length.
    pub bytes: usize,
    /// What it carries: a message's kind, `ack`, or `data`.
    pub carries: String,
}

/// The file, and which links are in what state.
#[derive(Debug)]
pub(crate) struct Journal {
    file: Roll,
    origin: Instant,
    cut: BTreeSet<Link>,
    treated: BTreeSet<Link>,
    /// Packets of links that are left alone.
    seen: BTreeMap<Link, u64>,
    /// How often each link carried what.
    carried: BTreeMap<Link, BTreeMap<String, u64>>,
}

impl Journal {
    /// Creates it; times count from `origin`.
    pub(crate) fn create(path: PathBuf, origin: Instant) -> anyhow::Result<Journal> {
        let file = Roll::create(path, Vec::new(), BYTES_MAX)?;
        let (cut, treated, seen, carried) = Default::default();
        Ok(Journal { file, origin, cut, treated, seen, carried })
    }

    /// Nanoseconds of the run.
    pub(crate) fn time(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.origin).as_nanos()).expect("584 years fit")
    }

    /// From now on these links are cut, and these are treated.
    pub(crate) fn in_force(&mut self, cut: &BTreeSet<Link>, treated: &BTreeSet<Link>) {
        self.cut.clone_from(cut);
        self.treated.clone_from(treated);
    }

    /// Adds a packet that was put on the line, unless whoever treats its link notes it.
    pub(crate) fn seen(&mut self, at: Instant, link: Link, packet: &[u8]) {
        let is_cut = self.cut.contains(&link);
        if !is_cut && self.treated.contains(&link) {
            return;
        }
        let at_ns = self.time(at);
        let number = self.seen.entry(link).or_default();
        *number += 1;
        let sighting = Sighting {
            at_ns,
            link,
            number: *number,
            befell: if is_cut { Befell::Cut } else { Befell::Passed },
            wait_us: 0,
            bytes: datagram::length(packet),
            carries: carries(datagram::payload(packet)),
        };
        self.note(&sighting);
    }

    /// Adds a packet.
    pub(crate) fn note(&mut self, sighting: &Sighting) {
        let carried = self.carried.entry(sighting.link).or_default();
        match carried.get_mut(&sighting.carries) {
            Some(count) => *count += 1,
            None => drop(carried.insert(sighting.carries.clone(), 1)),
        }
        self.file.write(format!("{sighting}\n").as_bytes());
    }

    /// How many packets that begin with such a message were put on a link.
    pub(crate) fn passed(&self, link: Link, message: &str) -> u64 {
        self.carried.get(&link).and_then(|carried| carried.get(message)).copied().unwrap_or(0)
    }

    /// What was noted can be read from now on.
    pub(crate) fn flush(&mut self) {
        self.file.flush();
    }
}

/// What was on its way around a moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Window {
    /// The moment, in nanoseconds of the run.
    pub around_ns: u64,
    /// The packets, by their time.
    pub packets: Vec<Sighting>,
}

impl Window {
    /// Reads the packets nearest to a moment, at most so many, and none further away than `reach_ns`; `None`: there is none.
    #[must_use]
    pub fn read(journal: &Path, around_ns: u64, reach_ns: u64, packets_max: usize) -> Option<Window> {
        let distance = |sighting: &Sighting| sighting.at_ns.abs_diff(around_ns);
        let mut packets = Vec::new();
        for path in [roll::old(journal), journal.to_owned()] {
            let Ok(file) = File::open(path) else { continue };
            let lines = BufReader::new(file).lines().map_while(Result::ok);
            // A torn last line is none.
            let near = lines.filter_map(|line| line.parse().ok()).filter(|one| distance(one) <= reach_ns);
            packets.extend(near);
        }
        packets.sort_by_key(distance);
        packets.truncate(packets_max);
        packets.sort_by_key(|sighting| sighting.at_ns);
        (!packets.is_empty()).then_some(Window { around_ns, packets })
    }
}

/// What a packet carries, as far as its first bytes say: most segments begin with a frame, as each turn of a node is one write.
pub(crate) fn carries(payload: &[u8]) -> String {
    match kind_of(payload) {
        Some(kind) => format!("{kind:?}"),
        None if payload.is_empty() => "ack".to_owned(),
        None => "data".to_owned(),
    }
}

/// The kind of the first message, if this is the beginning of a frame of ours.
pub(crate) fn kind_of(payload: &[u8]) -> Option<Kind> {
    let number = |at: usize| {
        let bytes: [u8; 4] = payload.get(at..at + 4)?.try_into().ok()?;
        usize::try_from(u32::from_le_bytes(bytes)).ok()
    };
    let (frame, body) = (number(0)?, number(FRAME_HEAD_BYTES + 5)?);
    let fits = frame <= FRAME_BYTES_MAX && HEADER_BYTES + body <= frame;
    let kind = *payload.get(FRAME_HEAD_BYTES)?;
    Kind::ALL.into_iter().find(|&known| fits && known as u8 == kind)
}

impl fmt::Display for Befell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Befell::Passed => "passed",
            Befell::Lost => "lost",
            Befell::Full => "full",
            Befell::Cut => "cut",
            Befell::Held => "held",
            Befell::Late => "late",
            Befell::Copied => "copied",
            Befell::Changed => "changed",
        })
    }
}

impl FromStr for Befell {
    type Err = ();

    fn from_str(text: &str) -> Result<Befell, ()> {
        let all = [
            Befell::Passed,
            Befell::Lost,
            Befell::Full,
            Befell::Cut,
            Befell::Held,
            Befell::Late,
            Befell::Copied,
            Befell::Changed,
        ];
        all.into_iter().find(|befell| befell.to_string() == text).ok_or(())
    }
}

impl fmt::Display for Sighting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sighting { at_ns, link: Link { from, to }, number, befell, wait_us, bytes, carries } = self;
        write!(f, "{at_ns} {from}>{to} {number} {befell} {wait_us} {bytes} {carries}")
    }
}

impl FromStr for Sighting {
    type Err = ();

    fn from_str(line: &str) -> Result<Sighting, ()> {
        let words: Vec<&str> = line.split(' ').collect();
        let [at_ns, link, number, befell, wait_us, bytes, carries] = words[..] else { return Err(()) };
        let (from, to) = link.split_once('>').ok_or(())?;
        Ok(Sighting {
            at_ns: at_ns.parse().map_err(|_| ())?,
            link: Link { from: from.parse().map_err(|_| ())?, to: to.parse().map_err(|_| ())? },
            number: number.parse().map_err(|_| ())?,
            befell: befell.parse()?,
            wait_us: wait_us.parse().map_err(|_| ())?,
            bytes: bytes.parse().map_err(|_| ())?,
            carries: carries.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use ordeal_client::wire::frame::FrameBuilder;

    use super::*;

    #[test]
    fn a_line_is_read_as_it_was_written() {
        let line = "12345678901 n1>n2 17 late 20113 1448 AppendEntries";
        let sighting: Sighting = line.parse().unwrap();
        assert_eq!(sighting.to_string(), line);
        assert_eq!((sighting.befell, sighting.link.to_string().as_str()), (Befell::Late, "n1→n2"));
        for torn in ["", "1 n1>n2 17 late 5 6", "1 n1 17 late 5 6 x", "1 n1>n2 17 eaten 5 6 x"] {
            assert_eq!(torn.parse::<Sighting>(), Err(()), "{torn}");
        }
    }

    #[test]
    fn a_window_has_the_nearest() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("packets.log");
        let mut journal = Journal::create(path.clone(), Instant::now()).unwrap();
        for at_ns in [10, 50, 40, 90, 60, 1_000] {
            journal.note(&format!("{at_ns} n1>n2 1 passed 0 60 ack").parse().unwrap());
        }
        journal.flush();
        let times = |around, reach, max| {
            let packets = Window::read(&path, around, reach, max)?.packets;
            Some(packets.iter().map(|packet| packet.at_ns).collect::<Vec<_>>())
        };
        assert_eq!(times(50, 40, 9), Some(vec![10, 40, 50, 60, 90]));
        assert_eq!(times(50, 40, 3), Some(vec![40, 50, 60]));
        assert_eq!(times(500, 40, 3), None);
        assert_eq!(Window::read(&dir.path().join("none"), 50, 40, 9), None);
    }

    #[test]
    fn frames_are_told_by_their_first_message() {
        let mut frame = FrameBuilder::new();
        assert!(frame.push_encoded(Kind::AppendEntries, ordeal_client::wire::GroupId(3), b"entries"));
        let frame = frame.finish();
        assert_eq!(carries(&frame), "AppendEntries");
        assert_eq!((carries(&[]), carries(b"GET / HTTP/1.1\r\n\r\n")), ("ack".to_owned(), "data".to_owned()));
        for cut in 1..17 {
            assert_eq!(carries(&frame[..cut]), "data");
        }
    }
}
