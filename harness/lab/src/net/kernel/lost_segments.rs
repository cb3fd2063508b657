//! Chooses, among the TCP segments that a cut drops, the few that make a connection resume.
//!
//! Each direction of a connection keeps at most three:
//!
//! - The lowest segment, which the receiver is waiting for. A retransmission replaces it, because the sender
//!   would take an acknowledgement of the original as a sign that nothing was lost (RFC 3522).
//! - The highest segment. It arrives out of order or as a duplicate, so the receiver does not delay its
//!   acknowledgement, and the sender learns that everything in between was lost (RFC 8985).
//! - The latest reply without data, which is all that a one-way cut loses of a flow in the other direction.
//!
//! Segments are never altered, so delivering them is only delay and duplication. None can enter a later
//! connection between the same ports, whose handshake must cross the same cut and erases them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use crate::net::impairment::datagram::{self, TcpHeader};

/// The number of flows that are remembered. Others resume at their next retransmission. This covers half a
/// minute of connection attempts by 60 clients, and takes at most 18 MB with three packets of 1,500 bytes each.
const FLOWS_MAX: usize = 4096;
/// The age at which a segment is no longer delivered. The sender takes its delay for a round trip, and raises
/// its retransmission timeout to match. That must stay far below the 30 s after which a recovery has stalled.
const AGE_MAX: Duration = Duration::from_secs(5);

/// A source and a destination address.
pub(super) type Route = (Ipv4Addr, Ipv4Addr);

/// The segments kept for all cut routes.
#[derive(Debug, Default)]
pub(super) struct LostSegments {
    /// Keyed by route, source port and destination port.
    flows: BTreeMap<(Route, u16, u16), Flow>,
    count: u64,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Flow {
    lowest: Option<Segment>,
    highest: Option<Segment>,
    reply: Option<Segment>,
}

#[derive(Debug, Clone)]
struct Segment {
    /// The position among all dropped segments.
    number: u64,
    dropped_at: Instant,
    sequence: u32,
    packet: Vec<u8>,
}

impl LostSegments {
    /// Considers a dropped packet. Anything but TCP is ignored.
    pub(super) fn record(&mut self, packet: Vec<u8>, now: Instant) {
        let Some(route) = datagram::source(&packet).zip(datagram::destination(&packet)) else { return };
        let Some(header) = datagram::tcp_header(&packet) else { return };
        let key = (route, header.source_port, header.destination_port);
        if header.has(TcpHeader::SYN) || header.has(TcpHeader::RST) {
            self.flows.remove(&key);
        }
        let is_full = self.flows.len() >= FLOWS_MAX && !self.flows.contains_key(&key);
        if is_full || is_abort(header) {
            return;
        }
        self.count += 1;
        let has_data = header.has(TcpHeader::FIN) || !datagram::payload(&packet).is_empty();
        let segment = Segment { number: self.count, dropped_at: now, sequence: header.sequence, packet };
        let flow = self.flows.entry(key).or_default();
        if header.has(TcpHeader::SYN) {
            flow.lowest = Some(segment);
        } else if has_data {
            // Sequence numbers wrap around.
            let distance = |other: &Segment| header.sequence.wrapping_sub(other.sequence).cast_signed();
            if flow.lowest.as_ref().is_none_or(|lowest| distance(lowest) <= 0) {
                flow.lowest = Some(segment.clone());
            }
            if flow.highest.as_ref().is_none_or(|highest| distance(highest) >= 0) {
                flow.highest = Some(segment);
            }
        } else {
            flow.reply = Some(segment);
        }
    }

    /// Removes the packets of the matching routes. They are returned in the order in which they were sent,
    /// because a receiver discards a segment whose timestamp goes backwards (RFC 7323).
    pub(super) fn take(&mut self, now: Instant, matches: impl Fn(Route) -> bool) -> Vec<(Route, Vec<u8>)> {
        let mut segments = Vec::new();
        for ((route, ..), flow) in self.flows.extract_if(.., |&(route, ..), _| matches(route)) {
            // A duplicate is acknowledged at once. If one acknowledgement covered both segments, the sender
            // would measure the longer round trip, and wait that long for the segments in between.
            let precedes_highest = |lowest: &&Segment| {
                flow.highest.as_ref().is_some_and(|highest| lowest.number < highest.number)
            };
            let duplicate = flow.lowest.as_ref().filter(precedes_highest).cloned();
            let kept = [flow.lowest, duplicate, flow.highest, flow.reply];
            segments.extend(kept.into_iter().flatten().map(|segment| (route, segment)));
        }
        segments.retain(|(_, segment)| now.duration_since(segment.dropped_at) < AGE_MAX);
        segments.sort_by_key(|(_, segment)| segment.number);
        segments.into_iter().map(|(route, segment)| (route, segment.packet)).collect()
    }
}

/// Returns whether a reset announces an abort, rather than answers a segment (RFC 9293, 3.10.7.1). Nobody
/// waits for it, and losing it leaves a half-open connection, which is a fault worth keeping.
fn is_abort(header: TcpHeader) -> bool {
    header.has(TcpHeader::RST) && header.has(TcpHeader::ACK) && header.sequence != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACK: u8 = TcpHeader::ACK;
    const SYN: u8 = TcpHeader::SYN;
    const RST: u8 = TcpHeader::RST;

    /// The flags, sequence number and payload length of a segment.
    type Sent = (u8, u32, u8);

    /// Builds a segment whose IP identification is `id`.
    fn packet(port: u16, id: u8, (flags, sequence, length): Sent) -> Vec<u8> {
        let mut packet = vec![0x45, 0, 0, 40 + length, 0, id, 0, 0, 64, 6, 0, 0, 10, 77, 0, 1, 10, 77, 0, 2];
        packet.extend(port.to_be_bytes());
        packet.extend([0, 80]);
        packet.extend(sequence.to_be_bytes());
        packet.extend([0, 0, 0, 0, 5 << 4, flags]);
        packet.resize(40 + usize::from(length), 0);
        packet
    }

    #[test]
    fn keeps_the_segments_that_resume_a_connection() {
        let data = |sequence| (ACK, sequence, 1);
        let cases: [(&str, &[Sent], &[u8]); 9] = [
            ("a single segment is duplicated", &[data(5)], &[0, 0]),
            ("a retransmission replaces the original", &[data(5), data(6), data(7), data(5)], &[2, 3]),
            ("sequence numbers wrap", &[data(u32::MAX), data(0), data(1)], &[0, 0, 2]),
            ("FIN counts as data", &[data(5), (ACK | TcpHeader::FIN, 6, 0), (ACK, 7, 0)], &[0, 0, 1, 2]),
            ("the latest acknowledgement", &[(ACK, 5, 0), (ACK, 5, 0)], &[1]),
            ("a new connection erases the old", &[data(5), (ACK, 6, 0), (SYN, 9, 0)], &[2]),
            ("an abort erases the data and is lost", &[data(5), (RST | ACK, 6, 0)], &[]),
            ("the answer of a closed socket", &[data(5), (RST, 5, 0)], &[1]),
            ("a refusal", &[(RST | ACK, 0, 0)], &[0]),
        ];
        let now = Instant::now();
        for (name, sent, expected) in cases {
            let mut lost = LostSegments::default();
            (0..).zip(sent).for_each(|(id, &segment)| lost.record(packet(1, id, segment), now));
            assert!(lost.take(now, |_| false).is_empty(), "{name}");
            let ids = Vec::from_iter(lost.take(now, |_| true).iter().map(|(_, packet)| packet[5]));
            assert_eq!(ids, expected, "{name}");
            assert!(lost.take(now, |_| true).is_empty(), "{name}");
        }
    }

    #[test]
    fn flows_beyond_the_limit_are_dropped() {
        let (mut lost, now) = (LostSegments::default(), Instant::now());
        (0..=u16::MAX).for_each(|port| lost.record(packet(port, 0, (SYN, 1, 0)), now));
        assert_eq!(lost.take(now, |_| true).len(), FLOWS_MAX);
    }

    #[test]
    fn old_segments_are_dropped() {
        let (mut lost, now) = (LostSegments::default(), Instant::now());
        lost.record(packet(1, 0, (SYN, 1, 0)), now);
        assert!(lost.take(now + AGE_MAX, |_| true).is_empty());
    }
}
