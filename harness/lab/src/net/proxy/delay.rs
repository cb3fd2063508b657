//! One direction of an impaired connection. A stream can be delayed, rate-limited, held or broken, and keeps
//! its order.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::time::Instant;

use mio::net::TcpStream;

use crate::net::impairment::model::{LinkModel, QUEUE_TIME_MAX};
use crate::net::impairment::{ConnectionFault, Impairment};
use crate::net::nonblocking::try_io;

/// The size of one read. Small chunks keep a rate limit smooth.
const CHUNK_BYTES: usize = 4 * 1024;
/// The queue's capacity. A sender that exceeds the rate limit gets backpressure, as on a real link.
const WAITING_BYTES_MAX: usize = 256 * 1024;

/// The queued data of one impaired direction.
#[derive(Debug)]
pub(super) struct DelayQueue {
    model: LinkModel,
    is_held: bool,
    broken: Option<ConnectionFault>,
    waiting: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
}

impl DelayQueue {
    /// Creates a queue in which `rest` is due immediately.
    pub(super) fn new(impairment: &Impairment, seed: u64, rest: Vec<u8>) -> DelayQueue {
        let now = Instant::now();
        let bytes = rest.len();
        let waiting = if rest.is_empty() { VecDeque::new() } else { VecDeque::from([(now, rest)]) };
        DelayQueue {
            model: LinkModel::new(*impairment, seed, now),
            is_held: impairment.hold,
            broken: impairment.broken,
            waiting,
            bytes,
        }
    }

    /// Returns the bytes that have not been forwarded yet.
    pub(super) fn into_rest(self) -> Vec<u8> {
        self.waiting.into_iter().flat_map(|(_, chunk)| chunk).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns how the connection must break, once it has carried data.
    pub(super) fn broken(&self) -> Option<ConnectionFault> {
        self.broken.filter(|_| self.bytes > 0)
    }

    /// Returns when the next chunk is due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.waiting.front().map(|(due, _)| *due).filter(|_| !self.is_held)
    }

    /// Reads a chunk if the queue has space, and returns whether it did. Sets `ended` at the end of the
    /// stream.
    pub(super) fn fill(&mut self, from: &mut TcpStream, ended: &mut bool) -> io::Result<bool> {
        let now = Instant::now();
        if *ended
            || self.is_held
            || self.bytes >= WAITING_BYTES_MAX
            || self.model.free() > now + QUEUE_TIME_MAX
        {
            return Ok(false);
        }
        let mut chunk = vec![0; CHUNK_BYTES];
        match try_io(|| from.read(&mut chunk))? {
            None => return Ok(false),
            Some(0) => *ended = true,
            Some(count) => {
                chunk.truncate(count);
                self.bytes += count;
                self.waiting.push_back((self.model.arrival_time(now, count), chunk));
            }
        }
        Ok(true)
    }

    /// Writes the chunks that are due, and returns whether it wrote anything.
    pub(super) fn drain(&mut self, to: &mut TcpStream) -> io::Result<bool> {
        let (now, mut wrote) = (Instant::now(), false);
        while let Some((due, chunk)) = self.waiting.front_mut()
            && *due <= now
            && !self.is_held
        {
            let Some(count) = try_io(|| to.write(chunk))? else { break };
            chunk.drain(..count);
            self.bytes -= count;
            wrote = true;
            if chunk.is_empty() {
                self.waiting.pop_front();
            }
        }
        Ok(wrote)
    }
}
