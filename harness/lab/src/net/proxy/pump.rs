//! Copies bytes in one direction between two non-blocking sockets, through a bounded buffer.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::time::Instant;

use mio::net::TcpStream;

use super::delay::DelayQueue;
use crate::net::impairment::{ConnectionFault, Impairment};
use crate::net::nonblocking::try_io;

/// The buffer size: a few frames. A larger one would hide a stalled receiver from the sender.
const BUFFER_BYTES: usize = 32 * 1024;
/// The number of rounds, of up to 32 KiB each, before other connections get a turn.
pub(super) const ROUNDS_MAX: u32 = 16;

/// One direction of a connection.
#[derive(Debug, Default)]
pub(super) struct Pump {
    buffer: Vec<u8>,
    start: usize,
    /// Whether the source has reached end of file.
    ended: bool,
    /// Whether the end of file was forwarded.
    eof_forwarded: bool,
    /// Replaces the buffer while the direction is impaired.
    line: Option<DelayQueue>,
}

/// Why forwarding stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    /// A socket is not ready.
    Waits,
    /// The round limit was reached, and more data can be moved.
    HasMore,
    /// All data and the end of file were forwarded.
    Done,
}

impl Pump {
    /// Forwards as much as possible.
    ///
    /// # Errors
    /// If either socket fails.
    pub(super) fn run(&mut self, from: &mut TcpStream, to: &mut TcpStream) -> io::Result<Flow> {
        for _ in 0..ROUNDS_MAX {
            let (read, wrote) = match &mut self.line {
                Some(line) => {
                    let read = line.fill(from, &mut self.ended)?;
                    if line.broken().is_some() {
                        return Ok(Flow::Waits);
                    }
                    (read, line.drain(to)?)
                }
                None => (self.fill(from)?, self.drain(to)?),
            };
            let is_empty = self.line.as_ref().map_or(self.start == self.buffer.len(), DelayQueue::is_empty);
            if self.ended && is_empty && !self.eof_forwarded {
                // This fails only if the receiver is already gone.
                let _ = to.shutdown(Shutdown::Write);
                self.eof_forwarded = true;
            }
            if self.eof_forwarded {
                return Ok(Flow::Done);
            }
            if !read && !wrote {
                return Ok(Flow::Waits);
            }
        }
        Ok(Flow::HasMore)
    }

    /// Sets or clears the impairment. Data that an earlier impairment delayed becomes due at once.
    pub(super) fn impair(&mut self, impairment: Option<(Impairment, u64)>) {
        let rest = match self.line.take() {
            Some(line) => line.into_rest(),
            None => self.buffer.split_off(self.start),
        };
        (self.buffer, self.start) = (Vec::new(), 0);
        match impairment {
            Some((impairment, seed)) => self.line = Some(DelayQueue::new(&impairment, seed, rest)),
            None => self.buffer = rest,
        }
    }

    /// Returns how the connection must break now, if at all.
    pub(super) fn broken(&self) -> Option<ConnectionFault> {
        self.line.as_ref().and_then(DelayQueue::broken)
    }

    /// Returns when the next delayed chunk is due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.line.as_ref().and_then(DelayQueue::due)
    }

    fn fill(&mut self, from: &mut TcpStream) -> io::Result<bool> {
        if self.ended || self.start < self.buffer.len() {
            return Ok(false);
        }
        self.start = 0;
        self.buffer.resize(BUFFER_BYTES, 0);
        let result = try_io(|| from.read(&mut self.buffer));
        self.buffer.truncate(result.as_ref().map_or(0, |count| count.unwrap_or(0)));
        let count = result?;
        self.ended = count == Some(0);
        Ok(count.is_some())
    }

    fn drain(&mut self, to: &mut TcpStream) -> io::Result<bool> {
        if self.start == self.buffer.len() {
            return Ok(false);
        }
        let Some(count) = try_io(|| to.write(&self.buffer[self.start..]))? else { return Ok(false) };
        self.start += count;
        Ok(true)
    }
}
