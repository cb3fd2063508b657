//! Probes that measure an impairment. They have their own port and bypass partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use crate::lab::net::impairment::Treatment;
use crate::lab::net::impairment::reading::{Reading, all_show};
use crate::lab::{Link, PATIENCE, SILENCE};
use crate::node_id::NodeId;

/// Between two probes over a link, where there are few links …
const PACE: Duration = Duration::from_millis(1);
/// … and for each link, so that all together are no more than 5,000 a second: the nodes need the machine, too.
const PACE_PER_LINK: Duration = Duration::from_micros(200);
/// A probe that is so late, beyond what was asked for, will not come: for a machine under load.
const GRACE: Duration = Duration::from_millis(50);
/// Probes of a restored link may still pass through the shaper, which lags on a busy machine. Each failed round
/// doubles their grace and their spacing, up to this factor.
const BACKOFF_MAX: u32 = 8;
/// Round, from, to, number, time, and a sum over them.
const PROBE_BYTES: usize = 40;
/// Of IPv4 and UDP.
const HEADER_BYTES: usize = 28;
/// With its headers it still fits the devices' 1,500.
const PROBE_BYTES_MAX: usize = 1_400;

/// Sockets in the nodes' namespaces.
#[derive(Debug)]
pub(crate) struct Meter {
    sockets: BTreeMap<NodeId, UdpSocket>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    /// Late probes of an earlier round count for nothing.
    round: Mutex<u64>,
}

/// The probes over one link.
#[derive(Debug, Default)]
struct Course {
    /// When each was sent, and whether it came.
    probes: Vec<(Instant, bool)>,
    last: Option<usize>,
    first_at: Option<Instant>,
    /// What can be counted as it comes.
    reading: Reading,
}

impl Meter {
    pub(crate) fn new(sockets: BTreeMap<NodeId, UdpSocket>) -> anyhow::Result<Meter> {
        let mut addresses = BTreeMap::new();
        for (&node, socket) in &sockets {
            socket.set_nonblocking(true)?;
            addresses.insert(node, socket.local_addr()?);
        }
        Ok(Meter { sockets, addresses, round: Mutex::new(0) })
    }

    /// Sends probes until these links have shown that they treat them so; what was seen, in words.
    ///
    /// # Errors
    /// When they have not in the time that it takes, and what was seen instead.
    pub(crate) fn prove(&self, links: &BTreeSet<Link>, treatment: &Treatment) -> anyhow::Result<String> {
        let (mut backoff, backoff_max) = (1, if treatment.is_none() { BACKOFF_MAX } else { 1 });
        let deadline = Instant::now()
            + PATIENCE * backoff_max
            + treatment.wait_max()
            + time_until_seen(links, treatment);
        loop {
            let readings = self.measure(links, treatment, backoff, deadline)?;
            match all_show(&readings, treatment) {
                Ok(()) => return Ok(readings.into_values().sum::<Reading>().proof(treatment)),
                // What an earlier treatment left behind is no proof of this one: another round.
                Err(_) if Instant::now() < deadline => backoff = backoff_max.min(2 * backoff),
                Err(missing) => bail!("{missing}"),
            }
        }
    }

    /// Sends probes until `is_done` accepts the set of links over which one has arrived.
    pub(crate) fn ping(
        &self,
        links: &BTreeSet<Link>,
        is_done: impl Fn(&BTreeSet<Link>) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let mut round = self.round.lock().unwrap_or_else(PoisonError::into_inner);
        *round += 1;
        let mut courses: BTreeMap<Link, Course> =
            links.iter().map(|&link| (link, Course::default())).collect();
        let (start, mut sent) = (Instant::now(), 0);
        loop {
            let elapsed = start.elapsed();
            if elapsed >= GRACE * sent {
                courses
                    .iter_mut()
                    .try_for_each(|(&link, course)| self.send(link, *round, course, PROBE_BYTES))?;
                sent += 1;
            }
            std::thread::sleep(PACE_PER_LINK);
            self.receive(*round, &mut courses)?;
            let arrived = courses.iter().filter(|(_, course)| course.reading.arrived > 0);
            if is_done(&arrived.map(|(&link, _)| link).collect())? {
                return Ok(());
            }
            anyhow::ensure!(elapsed < PATIENCE, "no sign of a probe within {PATIENCE:?}");
        }
    }

    /// One round: ends when all links show it, when one of a link that is left alone never will, or at `deadline`.
    fn measure(
        &self,
        links: &BTreeSet<Link>,
        treatment: &Treatment,
        backoff: u32,
        deadline: Instant,
    ) -> anyhow::Result<BTreeMap<Link, Reading>> {
        let mut round = self.round.lock().unwrap_or_else(PoisonError::into_inner);
        *round += 1;
        let mut courses: BTreeMap<Link, Course> =
            links.iter().map(|&link| (link, Course::default())).collect();
        let pace = pace(links) * backoff;
        // Twice what a slow line carries.
        let bits = u128::from(treatment.rate_kbit) * 2 * pace.as_millis();
        let per_pace = usize::try_from(bits / 8).expect("a line is not that fast").max(PROBE_BYTES);
        let (count, bytes) = (per_pace.div_ceil(PROBE_BYTES_MAX), per_pace.min(PROBE_BYTES_MAX));
        let ripens = treatment.wait_max() + GRACE * backoff;
        let silence = if treatment.hold { SILENCE } else { Duration::ZERO };
        let (start, mut sent) = (Instant::now(), 0u32);
        loop {
            if start.elapsed() >= pace * sent {
                let mut read_at = Instant::now();
                for link in links {
                    let course = courses.get_mut(link).expect("every link has a course");
                    for _ in 0..count {
                        self.send(*link, *round, course, bytes)?;
                    }
                    // A probe is timed until it is read. On a busy machine, sending on all links first would
                    // look like a delay.
                    if read_at.elapsed() >= PACE {
                        self.receive(*round, &mut courses)?;
                        read_at = Instant::now();
                    }
                }
                sent += 1;
            }
            // Look only after the clock: what came in time is read, however late this thread gets its turn.
            let now = Instant::now();
            self.receive(*round, &mut courses)?;
            let readings: BTreeMap<Link, Reading> =
                courses.iter().map(|(&link, course)| (link, course.read(now, ripens))).collect();
            let shown = now >= start + silence && all_show(&readings, treatment).is_ok();
            let spoilt = treatment.is_none() && readings.values().any(Reading::is_spoilt);
            if shown || spoilt || now >= deadline {
                return Ok(readings);
            }
            // With many links, sleeping until the next probe would also look like a delay.
            std::thread::sleep((start + pace * sent).saturating_duration_since(Instant::now()).min(PACE));
        }
    }

    fn send(&self, link: Link, round: u64, course: &mut Course, bytes: usize) -> anyhow::Result<()> {
        let (Some(socket), Some(to)) = (self.sockets.get(&link.from), self.addresses.get(&link.to)) else {
            bail!("no probe socket for {link}");
        };
        let number = u64::try_from(course.probes.len()).expect("some thousands");
        let probe = probe(link, round, number, bytes);
        let now = Instant::now();
        match socket.send_to(&probe, to) {
            Ok(_) => course.probes.push((now, false)),
            // Full buffers under load: the next one counts.
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::OutOfMemory) => {}
            Err(error) => return Err(error).with_context(|| format!("send a probe over {link}")),
        }
        Ok(())
    }

    fn receive(&self, round: u64, courses: &mut BTreeMap<Link, Course>) -> anyhow::Result<()> {
        for (&to, socket) in &self.sockets {
            let mut bytes = [0; PROBE_BYTES_MAX];
            loop {
                match socket.recv_from(&mut bytes) {
                    Ok((length, source)) => {
                        let from = self.addresses.iter().find(|(_, address)| **address == source);
                        let link = from.map(|(&from, _)| Link { from, to });
                        if let Some((link, course)) =
                            link.and_then(|link| Some((link, courses.get_mut(&link)?)))
                        {
                            course.arrive(link, round, &bytes[..length]);
                        }
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error).with_context(|| format!("receive probes at {to}")),
                }
            }
        }
        Ok(())
    }
}

fn pace(links: &BTreeSet<Link>) -> Duration {
    PACE.max(PACE_PER_LINK * u32::try_from(links.len()).expect("few hundred links"))
}

/// How long it takes until what befalls the fewest packets has befallen a dozen: by chance alone hardly ever less than the three that are
/// needed.
fn time_until_seen(links: &BTreeSet<Link>, treatment: &Treatment) -> Duration {
    let rarest = treatment.shares().into_iter().filter(|share| *share > 0).min();
    let probes = rarest.map_or(0, |share| 12_000 / u32::from(share));
    pace(links) * probes / u32::try_from(links.len().max(1)).expect("few hundred links")
}

/// A probe tells all that it is, twice: so one changed bit shows.
fn probe(link: Link, round: u64, number: u64, bytes: usize) -> Vec<u8> {
    let nodes = u64::from(link.from.0) << 32 | u64::from(link.to.0);
    let mut probe: Vec<u8> = [round, number, nodes].into_iter().flat_map(u64::to_le_bytes).collect();
    while probe.len() < bytes {
        let again = (bytes - probe.len()).min(24);
        probe.extend_from_within(..again);
    }
    probe
}

impl Course {
    fn arrive(&mut self, link: Link, round: u64, bytes: &[u8]) {
        let now = Instant::now();
        let word =
            |at: usize| bytes.get(at..at + 8).and_then(|word| word.try_into().ok()).map(u64::from_le_bytes);
        let (Some(told_round), Some(number)) = (word(0), word(8)) else { return };
        if bytes != probe(link, told_round, number, bytes.len()) {
            self.reading.changed += 1;
            return;
        }
        let Some(at) = usize::try_from(number).ok().filter(|_| told_round == round) else { return };
        let Some((sent, came)) = self.probes.get_mut(at) else { return };
        if *came {
            self.reading.copies += 1;
            return;
        }
        *came = true;
        let took = now - *sent;
        let size = u64::try_from(HEADER_BYTES + bytes.len()).expect("a probe is short");
        let reading = &mut self.reading;
        reading.arrived += 1;
        reading.size = size;
        reading.fastest = Some(reading.fastest.map_or(took, |fastest| fastest.min(took)));
        reading.slowest = reading.slowest.max(took);
        reading.overtaken += u32::from(self.last.is_some_and(|last| last > at));
        self.last = self.last.max(Some(at));
        match self.first_at {
            None => self.first_at = Some(now),
            Some(first) => {
                reading.flow = (reading.flow.0 + size, now - first);
            }
        }
    }

    /// What it shows now, when probes have arrived after `ripens` or never will.
    fn read(&self, now: Instant, ripens: Duration) -> Reading {
        let ripe = self.probes.partition_point(|(sent, _)| *sent + ripens <= now);
        let missing = self.probes[..ripe].iter().filter(|(_, came)| !came).count();
        let count = |count: usize| u32::try_from(count).expect("some thousands");
        // One that came with other bytes is not lost, and does not say which it was.
        Reading {
            ripe: count(ripe),
            lost: count(missing).saturating_sub(self.reading.changed),
            ..self.reading
        }
    }
}
