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

use ordeal_base::text::write_name;
use ordeal_base::units::nanos;
use ordeal_client::wire::Kind;
use ordeal_client::wire::frame::{FRAME_BYTES_MAX, HEADER_BYTES};
use serde::de::value::{self, StrDeserializer};
use serde::{Deserialize, Serialize};

use super::datagram;
use super::rotating::{self, RotatingFile};
use crate::Link;

/// About a million packets. At least the latest half is always kept.
const BYTES_MAX: usize = 64 << 20;
/// The length and checksum that precede a frame's messages.
const FRAME_HEAD_BYTES: usize = 8;

/// The outcome of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PacketOutcome {
    /// Delivered.
    Passed,
    /// Dropped at random.
    Lost,
    /// Dropped because the rate limiter's queue was full.
    Full,
    /// Dropped by a partition.
    Cut,
    /// Held until the impairment ends.
    Held,
    /// Delayed so that later packets may overtake it.
    Late,
    /// Duplicated.
    Copied,
    /// Delivered with one bit flipped.
    Changed,
}

/// One line of the packet log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PacketRecord {
    /// When the packet was seen, in nanoseconds since the start of the run.
    pub at_ns: u64,
    /// The link.
    pub link: Link,
    /// The packet's sequence number on the link since the impairment began.
    pub number: u64,
    /// The outcome.
    pub befell: PacketOutcome,
    /// The added delay.
    pub wait_us: u64,
    /// The packet's length.
    pub bytes: usize,
    /// The kind of its first message, `ack` or `data`.
    pub carries: String,
}

/// The packet log, with the link states that determine which packets it records.
#[derive(Debug)]
pub(crate) struct Journal {
    file: RotatingFile,
    origin: Instant,
    cut: BTreeSet<Link>,
    impaired: BTreeSet<Link>,
    /// The number of packets seen on each cut or unimpaired link.
    seen: BTreeMap<Link, u64>,
    /// The number of packets per link and message kind.
    carried: BTreeMap<Link, BTreeMap<String, u64>>,
}

impl Journal {
    /// Creates the log. Times count from `origin`.
    pub(crate) fn create(path: PathBuf, origin: Instant) -> anyhow::Result<Journal> {
        let file = RotatingFile::create(path, Vec::new(), BYTES_MAX)?;
        let (cut, impaired, seen, carried) = Default::default();
        Ok(Journal { file, origin, cut, impaired, seen, carried })
    }

    /// Converts an instant to nanoseconds since the start of the run.
    pub(crate) fn time(&self, at: Instant) -> u64 {
        nanos(at.saturating_duration_since(self.origin))
    }

    /// Sets the links that are cut and those that are impaired.
    pub(crate) fn set_faults(&mut self, cut: &BTreeSet<Link>, impaired: &BTreeSet<Link>) {
        self.cut.clone_from(cut);
        self.impaired.clone_from(impaired);
    }

    /// Logs a captured packet, unless its link is impaired and the shaper will log it.
    pub(crate) fn seen(&mut self, at: Instant, link: Link, packet: &[u8]) {
        let is_cut = self.cut.contains(&link);
        if !is_cut && self.impaired.contains(&link) {
            return;
        }
        let at_ns = self.time(at);
        let number = self.seen.entry(link).or_default();
        *number += 1;
        let record = PacketRecord {
            at_ns,
            link,
            number: *number,
            befell: if is_cut { PacketOutcome::Cut } else { PacketOutcome::Passed },
            wait_us: 0,
            bytes: datagram::length(packet),
            carries: carries(datagram::payload(packet)),
        };
        self.record(&record);
    }

    /// Logs a packet.
    pub(crate) fn record(&mut self, record: &PacketRecord) {
        let carried = self.carried.entry(record.link).or_default();
        match carried.get_mut(&record.carries) {
            Some(count) => *count += 1,
            None => drop(carried.insert(record.carries.clone(), 1)),
        }
        self.file.write(format!("{record}\n").as_bytes());
    }

    /// Returns the number of packets on `link` that began with a message of this kind.
    pub(crate) fn passed(&self, link: Link, message: &str) -> u64 {
        self.carried.get(&link).and_then(|carried| carried.get(message)).copied().unwrap_or(0)
    }

    pub(crate) fn flush(&mut self) {
        self.file.flush();
    }
}

/// The packets around a point in time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Window {
    /// The point in time, in nanoseconds since the start of the run.
    pub around_ns: u64,
    /// The packets, in time order.
    pub packets: Vec<PacketRecord>,
}

impl Window {
    /// Reads up to `packets_max` packets that are nearest to `around_ns` and within `reach_ns` of it. Returns
    /// `None` if there are none.
    #[must_use]
    pub fn read(journal: &Path, around_ns: u64, reach_ns: u64, packets_max: usize) -> Option<Window> {
        let distance = |record: &PacketRecord| record.at_ns.abs_diff(around_ns);
        let mut packets = Vec::new();
        for path in [rotating::old(journal), journal.to_owned()] {
            let Ok(file) = File::open(path) else { continue };
            let lines = BufReader::new(file).lines().map_while(Result::ok);
            // Skips a torn last line.
            let near = lines.filter_map(|line| line.parse().ok()).filter(|one| distance(one) <= reach_ns);
            packets.extend(near);
        }
        packets.sort_by_key(distance);
        packets.truncate(packets_max);
        packets.sort_by_key(|record| record.at_ns);
        (!packets.is_empty()).then_some(Window { around_ns, packets })
    }
}

/// Classifies a payload by its first bytes. Most segments begin with a frame, because a node writes once per
/// iteration of its event loop.
pub(crate) fn carries(payload: &[u8]) -> String {
    match first_kind(payload) {
        Some(kind) => format!("{kind:?}"),
        None if payload.is_empty() => "ack".to_owned(),
        None => "data".to_owned(),
    }
}

/// Returns the kind of the first message if `payload` begins with one of the store's frames.
pub(crate) fn first_kind(payload: &[u8]) -> Option<Kind> {
    let number = |at: usize| {
        let bytes: [u8; 4] = payload.get(at..at + 4)?.try_into().ok()?;
        usize::try_from(u32::from_le_bytes(bytes)).ok()
    };
    let (frame, body) = (number(0)?, number(FRAME_HEAD_BYTES + 5)?);
    let fits = frame <= FRAME_BYTES_MAX && HEADER_BYTES + body <= frame;
    let kind = *payload.get(FRAME_HEAD_BYTES)?;
    Kind::ALL.into_iter().find(|&candidate| fits && candidate as u8 == kind)
}

impl fmt::Display for PacketOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(self, f)
    }
}

impl FromStr for PacketOutcome {
    type Err = ();

    fn from_str(text: &str) -> Result<PacketOutcome, ()> {
        PacketOutcome::deserialize(StrDeserializer::<value::Error>::new(text)).map_err(|_| ())
    }
}

impl fmt::Display for PacketRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PacketRecord { at_ns, link: Link { from, to }, number, befell: outcome, wait_us, bytes, carries } =
            self;
        write!(f, "{at_ns} {from}>{to} {number} {outcome} {wait_us} {bytes} {carries}")
    }
}

impl FromStr for PacketRecord {
    type Err = ();

    fn from_str(line: &str) -> Result<PacketRecord, ()> {
        let words: Vec<&str> = line.split(' ').collect();
        let [at_ns, link, number, outcome, wait_us, bytes, carries] = words[..] else { return Err(()) };
        let (from, to) = link.split_once('>').ok_or(())?;
        Ok(PacketRecord {
            at_ns: at_ns.parse().map_err(|_| ())?,
            link: Link { from: from.parse().map_err(|_| ())?, to: to.parse().map_err(|_| ())? },
            number: number.parse().map_err(|_| ())?,
            befell: outcome.parse()?,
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
    fn a_line_round_trips() {
        let line = "12345678901 n1>n2 17 late 20113 1448 AppendEntries";
        let record: PacketRecord = line.parse().unwrap();
        assert_eq!(record.to_string(), line);
        assert_eq!((record.befell, record.link.to_string().as_str()), (PacketOutcome::Late, "n1→n2"));
        for torn in ["", "1 n1>n2 17 late 5 6", "1 n1 17 late 5 6 x", "1 n1>n2 17 eaten 5 6 x"] {
            assert_eq!(torn.parse::<PacketRecord>(), Err(()), "{torn}");
        }
    }

    #[test]
    fn a_window_holds_the_nearest_packets() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("packets.log");
        let mut journal = Journal::create(path.clone(), Instant::now()).unwrap();
        for at_ns in [10, 50, 40, 90, 60, 1_000] {
            journal.record(&format!("{at_ns} n1>n2 1 passed 0 60 ack").parse().unwrap());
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
    fn a_frame_is_classified_by_its_first_message() {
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
