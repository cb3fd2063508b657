//! Verifies an impairment with a test connection through the proxy.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use super::ProxyLab;
use crate::lab::net::impairment::reading::Reading;
use crate::lab::net::impairment::{Broken, Treatment};
use crate::lab::{Link, PATIENCE, SILENCE};

/// A question of a few bytes, and one that fills a slow line.
const SMALL: usize = 16;
const LARGE: usize = 1_400;
/// Sent over a held link, of which none may arrive.
const HELD: u32 = 30;

impl ProxyLab {
    /// Sends over one link until it has shown that it treats streams so.
    pub(super) fn gauge(&self, link: Link, treatment: &Treatment) -> anyhow::Result<Reading> {
        let own = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("listen for probes")?;
        let near = self.dial_as_probe(link, Some(own.local_addr()?))?;
        let mut near = near.with_context(|| format!("{link}: the proxy refuses a probe"))?;
        near.set_nodelay(true)?;
        // A cut link lets nobody through, whom it would slow down.
        own.set_nonblocking(true)?;
        let start = Instant::now();
        let mut far = loop {
            match own.accept() {
                Ok((far, _)) => break far,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && start.elapsed() < PATIENCE => {
                    std::thread::sleep(Duration::from_millis(1));
                }
                Err(error) => {
                    return Err(error).with_context(|| format!("{link}: no probe passes; is it cut?"));
                }
            }
        };
        far.set_nonblocking(false)?;
        let mut reading = Reading::default();
        loop {
            match reading.shows(treatment) {
                Ok(()) => return Ok(reading),
                Err(missing) if start.elapsed() >= PATIENCE => bail!("{link}: {missing}"),
                Err(_) if treatment.broken.is_some() => {
                    break_off(&mut near, &mut far, treatment, &mut reading)?;
                }
                Err(_) if treatment.hold => hold(&mut near, &mut far, &mut reading)?,
                Err(_) => send(&mut near, &mut far, treatment, start, &mut reading)?,
            }
        }
    }
}

/// One question there, and the time that it took.
fn send(
    near: &mut TcpStream,
    far: &mut TcpStream,
    treatment: &Treatment,
    start: Instant,
    reading: &mut Reading,
) -> anyhow::Result<()> {
    let mut bytes = vec![0; if treatment.rate_kbit > 0 { LARGE } else { SMALL }];
    let sent = Instant::now();
    near.write_all(&bytes)?;
    far.set_read_timeout(Some(PATIENCE))?;
    far.read_exact(&mut bytes).context("a probe does not arrive")?;
    let took = sent.elapsed();
    reading.ripe += 1;
    reading.arrived += 1;
    reading.fastest = Some(reading.fastest.map_or(took, |fastest| fastest.min(took)));
    reading.slowest = reading.slowest.max(took);
    reading.size = bytes.len() as u64;
    reading.flow = (reading.flow.0 + reading.size, start.elapsed());
    Ok(())
}

/// One question, after which the connection is over for the one who should hear it, and for the other only if it is to be.
fn break_off(
    near: &mut TcpStream,
    far: &mut TcpStream,
    treatment: &Treatment,
    reading: &mut Reading,
) -> anyhow::Result<()> {
    near.write_all(&[0; SMALL])?;
    near.set_read_timeout(Some(SILENCE))?;
    far.set_read_timeout(Some(PATIENCE))?;
    let is_over = |stream: &mut TcpStream| match stream.read(&mut [0; SMALL]) {
        Ok(count) => count == 0,
        Err(error) => !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut),
    };
    let both = treatment.broken == Some(Broken::Reset);
    ensure!(is_over(far), "a connection lives on for the receiver");
    ensure!(is_over(near) == both, "for the sender a connection is {}", if both { "open" } else { "over" });
    reading.broken += 1;
    Ok(())
}

/// Some questions of which none may arrive.
fn hold(near: &mut TcpStream, far: &mut TcpStream, reading: &mut Reading) -> anyhow::Result<()> {
    for _ in 0..HELD {
        near.write_all(&[0; SMALL])?;
    }
    far.set_read_timeout(Some(SILENCE))?;
    let arrived = far.read(&mut [0; SMALL]).is_ok();
    reading.ripe += HELD;
    reading.arrived += u32::from(arrived);
    reading.lost += HELD - u32::from(arrived);
    Ok(())
}
