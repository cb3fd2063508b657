//! Keeps a slow or unwelcome client from holding one of a server's threads.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use super::protocol::{Framing, Response};

/// Responds to a connection that gets no thread, without blocking.
///
/// # Errors
/// If the response cannot be sent at once.
pub fn refuse(mut socket: &TcpStream, response: &Response) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    // Closing with unread input would reset the connection.
    let mut start = [0; 4096];
    let count = socket.read(&mut start).unwrap_or(0);
    response.write(&mut socket, Framing::last(&start[..count]))
}

/// A socket whose reads and writes share one deadline, so that a trickle of bytes cannot extend it.
pub struct TimedSocket<'a> {
    socket: &'a TcpStream,
    deadline: Instant,
}

impl<'a> TimedSocket<'a> {
    /// Wraps a socket, with a deadline after `time`.
    #[must_use]
    pub fn new(socket: &'a TcpStream, time: Duration) -> Self {
        TimedSocket { socket, deadline: Instant::now() + time }
    }

    /// Moves the deadline to `time` from now.
    pub fn allow(&mut self, time: Duration) {
        self.deadline = Instant::now() + time;
    }

    fn time_left(&self) -> io::Result<Option<Duration>> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(Some(left)) }
    }
}

impl Read for TimedSocket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.set_read_timeout(self.time_left()?)?;
        self.socket.read(buffer)
    }
}

impl Write for TimedSocket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.set_write_timeout(self.time_left()?)?;
        self.socket.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
