//! Verifies an impairment with a test connection through the proxy.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_client::audience::Audience;

use super::ProxyLab;
use crate::net::impairment::stats::ProbeStats;
use crate::net::impairment::{ConnectionFault, Impairment};
use crate::{Link, PROBE_TIMEOUT, SILENCE};

/// Probe sizes: a small one, and one that saturates a rate-limited link.
const SMALL: usize = 16;
const LARGE: usize = 1_400;
/// The number of probes sent over a held link. None may arrive.
const HELD: u32 = 30;

impl ProxyLab {
    /// Sends probes over `link` until they confirm `impairment`.
    pub(super) fn measure(&self, link: Link, impairment: &Impairment) -> anyhow::Result<ProbeStats> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("listen for probes")?;
        let near = self.dial_as_probe(link, Some(listener.local_addr()?))?;
        let mut near = near.with_context(|| format!("{link}: the proxy refuses a probe"))?;
        near.set_nodelay(true)?;
        // Accepts without blocking, because a cut link never forwards the connection.
        listener.set_nonblocking(true)?;
        let start = Instant::now();
        let mut far = loop {
            match listener.accept() {
                Ok((far, _)) if Audience::Owner.admit(&far).is_ok() => break far,
                Ok(_) => {}
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock && start.elapsed() < PROBE_TIMEOUT =>
                {
                    std::thread::sleep(Duration::from_millis(1));
                }
                Err(error) => {
                    return Err(error).with_context(|| format!("{link}: no probe passes; is it cut?"));
                }
            }
        };
        far.set_nonblocking(false)?;
        let mut stats = ProbeStats::default();
        loop {
            match stats.verify(impairment) {
                Ok(()) => return Ok(stats),
                Err(missing) if start.elapsed() >= PROBE_TIMEOUT => bail!("{link}: {missing}"),
                Err(_) if impairment.broken.is_some() => {
                    break_connection(&mut near, &mut far, impairment, &mut stats)?;
                }
                Err(_) if impairment.hold => hold(&mut near, &mut far, &mut stats)?,
                Err(_) => send(&mut near, &mut far, impairment, start, &mut stats)?,
            }
        }
    }
}

/// Sends one probe and records its latency.
fn send(
    near: &mut TcpStream,
    far: &mut TcpStream,
    impairment: &Impairment,
    start: Instant,
    stats: &mut ProbeStats,
) -> anyhow::Result<()> {
    let mut bytes = vec![0; if impairment.rate_kbit > 0 { LARGE } else { SMALL }];
    let sent = Instant::now();
    near.write_all(&bytes)?;
    far.set_read_timeout(Some(PROBE_TIMEOUT))?;
    far.read_exact(&mut bytes).context("a probe does not arrive")?;
    let took = sent.elapsed();
    stats.settled += 1;
    stats.arrived += 1;
    stats.fastest = Some(stats.fastest.map_or(took, |fastest| fastest.min(took)));
    stats.slowest = stats.slowest.max(took);
    stats.size = bytes.len() as u64;
    stats.flow = (stats.flow.0 + stats.size, start.elapsed());
    Ok(())
}

/// Sends one probe. The receiver's side must then close, and the sender's side only on a reset.
fn break_connection(
    near: &mut TcpStream,
    far: &mut TcpStream,
    impairment: &Impairment,
    stats: &mut ProbeStats,
) -> anyhow::Result<()> {
    near.write_all(&[0; SMALL])?;
    near.set_read_timeout(Some(SILENCE))?;
    far.set_read_timeout(Some(PROBE_TIMEOUT))?;
    let is_closed = |stream: &mut TcpStream| match stream.read(&mut [0; SMALL]) {
        Ok(count) => count == 0,
        Err(error) => !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut),
    };
    let both = impairment.broken == Some(ConnectionFault::Reset);
    ensure!(is_closed(far), "the receiver's side of a connection stays open");
    ensure!(
        is_closed(near) == both,
        "the sender's side of a connection is {}",
        if both { "open" } else { "closed" }
    );
    stats.broken += 1;
    Ok(())
}

/// Sends probes over a held link and records whether any arrives.
fn hold(near: &mut TcpStream, far: &mut TcpStream, stats: &mut ProbeStats) -> anyhow::Result<()> {
    for _ in 0..HELD {
        near.write_all(&[0; SMALL])?;
    }
    far.set_read_timeout(Some(SILENCE))?;
    let arrived = far.read(&mut [0; SMALL]).is_ok();
    stats.settled += HELD;
    stats.arrived += u32::from(arrived);
    stats.lost += HELD - u32::from(arrived);
    Ok(())
}
