//! One direction of an impaired connection. A stream can be delayed, rate-limited, held or broken, and keeps
//! its order.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::time::Instant;

use mio::net::TcpStream;

use super::pump::patient;
use crate::lab::net::impairment::road::{LINE_MAX, Road};
use crate::lab::net::impairment::{Broken, Treatment};

/// Read at once: small pieces, so that a slow line is slow all the time and not by jumps.
const PIECE_BYTES: usize = 4 * 1024;
/// What may wait; a sender that is faster than the line feels it, as on a real one.
const WAITING_BYTES_MAX: usize = 256 * 1024;

/// A treated direction.
#[derive(Debug)]
pub(super) struct Line {
    road: Road,
    is_held: bool,
    broken: Option<Broken>,
    waiting: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
}

impl Line {
    /// One that has these bytes to send on at once.
    pub(super) fn new(treatment: &Treatment, seed: u64, rest: Vec<u8>) -> Line {
        let now = Instant::now();
        let bytes = rest.len();
        let waiting = if rest.is_empty() { VecDeque::new() } else { VecDeque::from([(now, rest)]) };
        Line {
            road: Road::new(*treatment, seed, now),
            is_held: treatment.hold,
            broken: treatment.broken,
            waiting,
            bytes,
        }
    }

    /// What has not gone on yet.
    pub(super) fn into_rest(self) -> Vec<u8> {
        self.waiting.into_iter().flat_map(|(_, piece)| piece).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// How the connection breaks, once something was sent over it.
    pub(super) fn broken(&self) -> Option<Broken> {
        self.broken.filter(|_| self.bytes > 0)
    }

    /// When the next piece is to go on.
    pub(super) fn due(&self) -> Option<Instant> {
        self.waiting.front().map(|(due, _)| *due).filter(|_| !self.is_held)
    }

    /// Reads a piece where there is room; whether it did. Sets `ended` at the end of the stream.
    pub(super) fn fill(&mut self, from: &mut TcpStream, ended: &mut bool) -> io::Result<bool> {
        let now = Instant::now();
        if *ended || self.is_held || self.bytes >= WAITING_BYTES_MAX || self.road.free() > now + LINE_MAX {
            return Ok(false);
        }
        let mut piece = vec![0; PIECE_BYTES];
        match patient(|| from.read(&mut piece))? {
            None => return Ok(false),
            Some(0) => *ended = true,
            Some(count) => {
                piece.truncate(count);
                self.bytes += count;
                self.waiting.push_back((self.road.carry(now, count), piece));
            }
        }
        Ok(true)
    }

    /// Writes what is due; whether there was any.
    pub(super) fn drain(&mut self, to: &mut TcpStream) -> io::Result<bool> {
        let (now, mut wrote) = (Instant::now(), false);
        while let Some((due, piece)) = self.waiting.front_mut()
            && *due <= now
            && !self.is_held
        {
            let Some(count) = patient(|| to.write(piece))? else { break };
            piece.drain(..count);
            self.bytes -= count;
            wrote = true;
            if piece.is_empty() {
                self.waiting.pop_front();
            }
        }
        Ok(wrote)
    }
}
