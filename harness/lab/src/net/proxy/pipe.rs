//! Forwards frames in one direction, passing, delaying, reordering or dropping each.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::time::Instant;

use mio::net::TcpStream;
use ordeal_client::wire::{FrameBuilder, FrameReader, Message};

use super::frames::FrameFaults;
use super::profile::FrameDecision;
use super::pump::{Flow, ROUNDS_MAX};
use super::traffic::Direction;
use crate::net::nonblocking::try_io;

/// The size of one read.
const READ_BYTES: usize = 32 * 1024;
/// The buffer limit of one direction: four frames of the largest size. Reading stops beyond it, so the sender
/// gets backpressure.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// One direction of a connection, frame by frame.
#[derive(Debug)]
pub(super) struct Pipe {
    direction: Direction,
    reader: FrameReader,
    /// Delayed frames, by due time and then arrival order.
    waiting: BTreeMap<(Instant, u64), Vec<u8>>,
    /// The sequence number of the next frame.
    next: u64,
    /// The highest sequence number that has been forwarded.
    last_out: Option<u64>,
    /// Bytes that are ready to be written.
    out: VecDeque<u8>,
    waiting_bytes: usize,
    ended: bool,
    eof_forwarded: bool,
}

impl Pipe {
    pub(super) fn new(direction: Direction) -> Pipe {
        Pipe {
            direction,
            reader: FrameReader::new(),
            waiting: BTreeMap::new(),
            next: 0,
            last_out: None,
            out: VecDeque::new(),
            waiting_bytes: 0,
            ended: false,
            eof_forwarded: false,
        }
    }

    /// Returns when the next delayed frame is due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.waiting.first_key_value().map(|(&(due, _), _)| due)
    }

    /// Forwards as much as possible. On a cut link everything is read and discarded.
    ///
    /// # Errors
    /// If either socket fails or a frame is invalid.
    pub(super) fn run(
        &mut self,
        from: &mut TcpStream,
        to: &mut TcpStream,
        net: &mut FrameFaults,
        is_cut: bool,
    ) -> io::Result<Flow> {
        for _ in 0..ROUNDS_MAX {
            let read = self.fill(from, net, is_cut)?;
            self.release(net, is_cut, Instant::now());
            let wrote = self.drain(to)?;
            if self.ended && self.waiting.is_empty() && self.out.is_empty() && !self.eof_forwarded {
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

    fn fill(&mut self, from: &mut TcpStream, net: &mut FrameFaults, is_cut: bool) -> io::Result<bool> {
        if self.ended || self.waiting_bytes + self.out.len() >= WAITING_BYTES_MAX {
            return Ok(false);
        }
        let mut bytes = [0; READ_BYTES];
        let Some(count) = try_io(|| from.read(&mut bytes))? else { return Ok(false) };
        if count == 0 {
            self.ended = true;
            return Ok(true);
        }
        self.reader.feed(&bytes[..count]);
        let broken = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        while let Some(messages) = self.reader.next_frame().map_err(broken)? {
            self.admit(&messages, net, is_cut);
        }
        Ok(true)
    }

    fn admit(&mut self, messages: &[Message], net: &mut FrameFaults, is_cut: bool) {
        let frame = reencode(messages);
        let number = self.next;
        self.next += 1;
        let due = match net.decide(self.direction, messages, is_cut) {
            FrameDecision::Lost => return,
            FrameDecision::Passes => Instant::now(),
            FrameDecision::Waits(time) => Instant::now() + time,
        };
        self.waiting_bytes += frame.len();
        self.waiting.insert((due, number), frame);
    }

    fn release(&mut self, net: &mut FrameFaults, is_cut: bool, now: Instant) {
        while let Some(entry) = self.waiting.first_entry() {
            let (due, number) = *entry.key();
            if due > now {
                return;
            }
            let frame = entry.remove();
            self.waiting_bytes -= frame.len();
            if is_cut {
                net.frames(self.direction).swallowed += 1;
                continue;
            }
            if self.last_out.is_some_and(|last| last > number) {
                net.frames(self.direction).overtaken += 1;
            }
            self.last_out = self.last_out.max(Some(number));
            self.out.extend(frame);
        }
    }

    fn drain(&mut self, to: &mut TcpStream) -> io::Result<bool> {
        let mut wrote = false;
        while !self.out.is_empty() {
            let (head, _) = self.out.as_slices();
            let Some(count) = try_io(|| to.write(head))? else { break };
            self.out.drain(..count);
            wrote = true;
        }
        Ok(wrote)
    }
}

/// Rebuilds the frame that held these messages. The encoding is deterministic.
fn reencode(messages: &[Message]) -> Vec<u8> {
    let mut frame = FrameBuilder::new();
    for message in messages {
        let pushed = frame.push_encoded(message.kind, message.group, &message.body);
        assert!(pushed, "the messages of one frame fit in one frame");
    }
    frame.finish()
}
