//! Probes that measure an impairment. They have their own port and bypass partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::UdpSocket;
use std::time::{Duration, Instant};

use anyhow::bail;
use ordeal_client::wire::NodeId;

use super::probe_sockets::ProbeSockets;
use crate::net::impairment::Impairment;
use crate::net::impairment::stats::{ProbeStats, verify_all};
use crate::{Link, PROBE_TIMEOUT, SILENCE};

/// The minimum interval between two probes on a link.
const PACE: Duration = Duration::from_millis(1);
/// The interval per probed link. It limits the total to 5,000 probes per second, to leave CPU for the nodes.
const PACE_PER_LINK: Duration = Duration::from_micros(200);
/// How much later than requested a probe may arrive before it counts as lost. This allows for a busy machine.
const GRACE: Duration = Duration::from_millis(50);
/// Probes of a restored link may still pass through the shaper, which lags on a busy machine. Each failed
/// round doubles their grace and their spacing, up to this factor.
const BACKOFF_MAX: u32 = 8;
/// The minimum size of a probe: its round, number and link, and a partial copy of them.
const PROBE_BYTES: usize = 40;
/// The size of the IPv4 and UDP headers.
const HEADER_BYTES: usize = 28;
/// The largest probe. With its headers it fits the MTU of 1,500 bytes.
const PROBE_BYTES_MAX: usize = 1_400;

/// Measures impairments with one UDP socket in each node's namespace.
#[derive(Debug)]
pub(crate) struct Meter {
    sockets: ProbeSockets,
}

/// The probes over one link.
#[derive(Debug, Default)]
struct LinkProbes {
    /// The send time of each probe, and whether it has arrived.
    probes: Vec<(Instant, bool)>,
    last: Option<usize>,
    first_at: Option<Instant>,
    /// The statistics that are updated on each arrival.
    stats: ProbeStats,
}

impl Meter {
    pub(crate) fn new(sockets: BTreeMap<NodeId, UdpSocket>) -> anyhow::Result<Meter> {
        Ok(Meter { sockets: ProbeSockets::new(sockets)? })
    }

    /// Sends probes until they confirm `impairment` on all `links`, and describes the evidence.
    ///
    /// # Errors
    /// If they do not confirm it in time. The error describes what they showed instead.
    pub(crate) fn prove(&self, links: &BTreeSet<Link>, impairment: &Impairment) -> anyhow::Result<String> {
        let (mut backoff, backoff_max) = (1, if impairment.is_none() { BACKOFF_MAX } else { 1 });
        let deadline = Instant::now()
            + PROBE_TIMEOUT * backoff_max
            + impairment.wait_max()
            + sampling_time(links, impairment);
        loop {
            let link_stats = self.measure(links, impairment, backoff, deadline)?;
            match verify_all(&link_stats, impairment) {
                Ok(()) => return Ok(link_stats.into_values().sum::<ProbeStats>().proof(impairment)),
                // An earlier impairment may have affected this round, so try another.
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
        let round = self.sockets.begin_round();
        let mut by_link: BTreeMap<Link, LinkProbes> =
            links.iter().map(|&link| (link, LinkProbes::default())).collect();
        let (start, mut sent) = (Instant::now(), 0);
        loop {
            let elapsed = start.elapsed();
            if elapsed >= GRACE * sent {
                by_link
                    .iter_mut()
                    .try_for_each(|(&link, probes)| self.send(link, *round, probes, PROBE_BYTES))?;
                sent += 1;
            }
            std::thread::sleep(PACE_PER_LINK);
            self.receive(*round, &mut by_link)?;
            let arrived = by_link.iter().filter(|(_, probes)| probes.stats.arrived > 0);
            if is_done(&arrived.map(|(&link, _)| link).collect())? {
                return Ok(());
            }
            anyhow::ensure!(elapsed < PROBE_TIMEOUT, "the probes were inconclusive after {PROBE_TIMEOUT:?}");
        }
    }

    /// Runs one round. It ends when all links match `impairment`, when a supposedly unimpaired link shows an
    /// anomaly, or at `deadline`.
    fn measure(
        &self,
        links: &BTreeSet<Link>,
        impairment: &Impairment,
        backoff: u32,
        deadline: Instant,
    ) -> anyhow::Result<BTreeMap<Link, ProbeStats>> {
        let round = self.sockets.begin_round();
        let mut by_link: BTreeMap<Link, LinkProbes> =
            links.iter().map(|&link| (link, LinkProbes::default())).collect();
        let pace = pace(links) * backoff;
        // Offers twice the rate limit.
        let bits = u128::from(impairment.rate_kbit) * 2 * pace.as_millis();
        let per_pace = usize::try_from(bits / 8).expect("the rate is bounded").max(PROBE_BYTES);
        let (count, bytes) = (per_pace.div_ceil(PROBE_BYTES_MAX), per_pace.min(PROBE_BYTES_MAX));
        let settle_time = impairment.wait_max() + GRACE * backoff;
        let silence = if impairment.hold { SILENCE } else { Duration::ZERO };
        let (start, mut sent) = (Instant::now(), 0u32);
        loop {
            if start.elapsed() >= pace * sent {
                let mut read_at = Instant::now();
                for link in links {
                    let probes = by_link.get_mut(link).expect("every link has an entry");
                    for _ in 0..count {
                        self.send(*link, *round, probes, bytes)?;
                    }
                    // A probe is timed until it is read. On a busy machine, sending on all links first would
                    // look like a delay.
                    if read_at.elapsed() >= PACE {
                        self.receive(*round, &mut by_link)?;
                        read_at = Instant::now();
                    }
                }
                sent += 1;
            }
            // Reads the clock before the sockets, so that a probe that arrived in time counts even if this
            // thread was descheduled.
            let now = Instant::now();
            self.receive(*round, &mut by_link)?;
            let link_stats: BTreeMap<Link, ProbeStats> =
                by_link.iter().map(|(&link, probes)| (link, probes.read(now, settle_time))).collect();
            let verified = now >= start + silence && verify_all(&link_stats, impairment).is_ok();
            let has_anomalies = impairment.is_none() && link_stats.values().any(ProbeStats::has_anomalies);
            if verified || has_anomalies || now >= deadline {
                return Ok(link_stats);
            }
            // With many links, sleeping until the next probe would also look like a delay.
            std::thread::sleep((start + pace * sent).saturating_duration_since(Instant::now()).min(PACE));
        }
    }

    fn send(&self, link: Link, round: u64, probes: &mut LinkProbes, bytes: usize) -> anyhow::Result<()> {
        let number = u64::try_from(probes.probes.len()).expect("the probe count is small");
        let probe = probe(link, round, number, bytes);
        let now = Instant::now();
        // A probe that the buffers refuse does not count.
        if self.sockets.send(link, &probe)? {
            probes.probes.push((now, false));
        }
        Ok(())
    }

    fn receive(&self, round: u64, by_link: &mut BTreeMap<Link, LinkProbes>) -> anyhow::Result<()> {
        self.sockets.receive(&mut [0; PROBE_BYTES_MAX], |link, bytes| {
            if let Some(probes) = by_link.get_mut(&link) {
                probes.on_arrival(link, round, bytes);
            }
        })
    }
}

fn pace(links: &BTreeSet<Link>) -> Duration {
    PACE.max(PACE_PER_LINK * u32::try_from(links.len()).expect("the link count is small"))
}

/// Returns the time in which the rarest random effect is expected to occur 12 times. Fewer than the required
/// three are then very unlikely.
fn sampling_time(links: &BTreeSet<Link>, impairment: &Impairment) -> Duration {
    let rarest = impairment.shares().into_iter().filter(|share| *share > 0).min();
    let probes = rarest.map_or(0, |share| 12_000 / u32::from(share));
    pace(links) * probes / u32::try_from(links.len().max(1)).expect("the link count is small")
}

/// Builds a probe. Its fields are repeated, so that a flipped bit is detected.
fn probe(link: Link, round: u64, number: u64, bytes: usize) -> Vec<u8> {
    let nodes = u64::from(link.from.0) << 32 | u64::from(link.to.0);
    let mut probe: Vec<u8> = [round, number, nodes].into_iter().flat_map(u64::to_le_bytes).collect();
    while probe.len() < bytes {
        let again = (bytes - probe.len()).min(24);
        probe.extend_from_within(..again);
    }
    probe
}

impl LinkProbes {
    fn on_arrival(&mut self, link: Link, round: u64, bytes: &[u8]) {
        let now = Instant::now();
        let word =
            |at: usize| bytes.get(at..at + 8).and_then(|word| word.try_into().ok()).map(u64::from_le_bytes);
        let (Some(probe_round), Some(number)) = (word(0), word(8)) else { return };
        if bytes != probe(link, probe_round, number, bytes.len()) {
            self.stats.changed += 1;
            return;
        }
        let Some(at) = usize::try_from(number).ok().filter(|_| probe_round == round) else { return };
        let Some((sent, has_arrived)) = self.probes.get_mut(at) else { return };
        if *has_arrived {
            self.stats.copies += 1;
            return;
        }
        *has_arrived = true;
        let took = now - *sent;
        let size = u64::try_from(HEADER_BYTES + bytes.len()).expect("a probe is short");
        let stats = &mut self.stats;
        stats.arrived += 1;
        stats.size = size;
        stats.fastest = Some(stats.fastest.map_or(took, |fastest| fastest.min(took)));
        stats.slowest = stats.slowest.max(took);
        stats.overtaken += u32::from(self.last.is_some_and(|last| last > at));
        self.last = self.last.max(Some(at));
        match self.first_at {
            None => self.first_at = Some(now),
            Some(first) => {
                stats.flow = (stats.flow.0 + size, now - first);
            }
        }
    }

    /// Returns the statistics at `now`. A probe counts as lost if it has not arrived within `settle_time`.
    fn read(&self, now: Instant, settle_time: Duration) -> ProbeStats {
        let settled = self.probes.partition_point(|(sent, _)| *sent + settle_time <= now);
        let missing = self.probes[..settled].iter().filter(|(_, has_arrived)| !has_arrived).count();
        let count = |count: usize| u32::try_from(count).expect("the probe count is small");
        // A corrupted probe is not lost, but cannot be matched to the one that was sent.
        ProbeStats {
            settled: count(settled),
            lost: count(missing).saturating_sub(self.stats.changed),
            ..self.stats
        }
    }
}
