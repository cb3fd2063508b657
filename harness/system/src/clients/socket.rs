//! A connection whose reads share one deadline, and a minimal HTTP/1.1 exchange on top of it.
//!
//! General HTTP clients pool connections and resend requests. A test client must know whether a request was
//! sent and must never send it twice. It also needs one deadline for a whole exchange, on the same socket type as the
//! clients of the other protocols. The exchange is therefore written by hand.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::process::ChildStdin;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use socket2::TcpKeepalive;

use super::http_request::HttpRequest;

/// The longest line, frame or body that is accepted.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
const KEEPALIVE_TIME: Duration = Duration::from_secs(1);

/// A reader or writer that fails with `TimedOut` if it would have to wait beyond its deadline.
pub(crate) struct Timed<R> {
    pub(crate) inner: R,
    pub(crate) deadline: Instant,
}

/// A buffered TCP or Unix connection with a deadline.
pub(crate) struct Socket(BufReader<Timed<socket2::Socket>>);

/// The status and framing of an HTTP response.
struct Head {
    status: u16,
    length: Option<usize>,
    chunked: bool,
}

impl Socket {
    pub(crate) fn connect(address: SocketAddr, deadline: Instant) -> io::Result<Socket> {
        let stream = TcpStream::connect_timeout(&address, time_until(deadline))?;
        stream.set_nodelay(true)?;
        Socket::of(stream.into(), deadline)
    }

    /// Takes a socket that is connected.
    pub(crate) fn of(inner: socket2::Socket, deadline: Instant) -> io::Result<Socket> {
        inner.set_write_timeout(Some(time_until(deadline)))?;
        Ok(Socket(BufReader::new(Timed { inner, deadline })))
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.0.get_ref().deadline
    }

    pub(crate) fn set_deadline(&mut self, deadline: Instant) {
        self.0.get_mut().deadline = deadline;
    }

    /// Returns whether the connection is open and has no unread data, so that it can carry a new request.
    pub(crate) fn is_idle(&mut self) -> bool {
        self.stays_idle(Duration::ZERO)
    }

    /// Waits up to `time` for the end of the connection, and returns whether it has come. It discards a greeting.
    pub(crate) fn has_closed(&mut self, time: Duration) -> bool {
        self.set_deadline(Instant::now() + time);
        match self.0.read(&mut [0; 4096]) {
            Ok(count) => count == 0,
            Err(error) => error.kind() != io::ErrorKind::TimedOut,
        }
    }

    /// Waits up to `time` for data or the end of the connection, and returns whether neither came. It reads nothing.
    pub(crate) fn stays_idle(&mut self, time: Duration) -> bool {
        self.set_deadline(Instant::now() + time);
        self.0.fill_buf().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut)
    }

    /// Makes a connection on which nothing is sent notice that its peer has vanished.
    pub(crate) fn keep_alive(&self) -> io::Result<()> {
        let probes = TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_TIME);
        self.0.get_ref().inner.set_tcp_keepalive(&probes)
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.get_mut().inner.write_all(bytes)
    }

    pub(crate) fn line(&mut self) -> io::Result<String> {
        read_line(&mut self.0)
    }

    pub(crate) fn exactly(&mut self, length: usize) -> anyhow::Result<Vec<u8>> {
        ensure!(length <= MESSAGE_BYTES_MAX, "a message of {length} bytes is too long");
        let mut bytes = vec![0; length];
        self.read_exact(&mut bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => closed(),
            _ => error,
        })?;
        Ok(bytes)
    }

    /// Sends a request, and returns the status and the body of the response.
    pub(crate) fn exchange(&mut self, request: &HttpRequest) -> anyhow::Result<(u16, Vec<u8>)> {
        let Head { status, length, chunked } = self.http_head(request)?;
        let mut body = Vec::new();
        match length {
            _ if chunked => while self.chunk(&mut body)? {},
            Some(length) => body = self.exactly(length)?,
            None => _ = self.take(MESSAGE_BYTES_MAX as u64).read_to_end(&mut body)?,
        }
        Ok((status, body))
    }

    /// Sends a request whose response is a stream, which [`Socket::chunk`] then reads. Returns whether the path exists.
    pub(crate) fn http_stream(&mut self, request: &HttpRequest) -> anyhow::Result<bool> {
        let Head { status, chunked, .. } = self.http_head(request)?;
        if status == 404 {
            return Ok(false);
        }
        ensure!(status == 200, "HTTP status {status}");
        ensure!(chunked, "the response is not a stream");
        Ok(true)
    }

    /// Appends the next chunk of a response to `body`. Returns false at the end of the response.
    pub(crate) fn chunk(&mut self, body: &mut Vec<u8>) -> anyhow::Result<bool> {
        let length = usize::from_str_radix(self.line()?.split(';').next().unwrap_or_default(), 16)?;
        body.extend(self.exactly(length)?);
        ensure!(body.len() <= MESSAGE_BYTES_MAX, "the response is too long");
        // The end of the chunk or, after the last chunk, the trailers.
        while !self.line()?.is_empty() {}
        Ok(length > 0)
    }

    fn http_head(&mut self, request: &HttpRequest) -> anyhow::Result<Head> {
        let address = self.0.get_ref().inner.peer_addr()?.as_socket();
        let host = address.map_or("localhost".to_owned(), |address| address.to_string());
        self.send(request.encode(host).as_bytes())?;
        loop {
            let head = self.next_head()?;
            match head.status {
                101 => bail!("the server switched to another protocol"),
                // Any number of interim responses may precede the final one (RFC 9110, section 15.2).
                100..200 => {}
                status if request.is_head() || matches!(status, 204 | 304) => {
                    return Ok(Head { status, length: Some(0), chunked: false });
                }
                _ => return Ok(head),
            }
        }
    }

    fn next_head(&mut self) -> anyhow::Result<Head> {
        let status = self.line()?.split(' ').nth(1).and_then(|code| code.parse().ok());
        let status = status.context("the reply is not HTTP")?;
        let mut length = None;
        let mut chunked = false;
        while let Some((name, value)) = self.line()?.to_ascii_lowercase().split_once(':') {
            match name {
                "content-length" => length = Some(value.trim().parse()?),
                "transfer-encoding" => chunked = value.contains("chunked"),
                _ => {}
            }
        }
        Ok(Head { status, length, chunked })
    }
}

/// Reads a complete line and strips its ending. A line over the size limit is `InvalidData`.
pub(crate) fn read_line(reader: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    let length = reader.take(MESSAGE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
    match line.pop() {
        Some(b'\n') => Ok(String::from_utf8_lossy(line.trim_suffix(b"\r")).into_owned()),
        _ if length < MESSAGE_BYTES_MAX => Err(closed()),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "a line is longer than 16 MiB")),
    }
}

/// A timeout of zero would be refused.
fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "connection closed")
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl<R: AsFd> Timed<R> {
    fn wait_for(&self, event: PollFlags) -> io::Result<()> {
        loop {
            let left = self.deadline.saturating_duration_since(Instant::now());
            let timeout = PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX);
            match poll(&mut [PollFd::new(self.inner.as_fd(), event)], timeout) {
                Ok(0) => return Err(io::ErrorKind::TimedOut.into()),
                Ok(_) => return Ok(()),
                Err(Errno::EINTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl<R: Read + AsFd> Read for Timed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.wait_for(PollFlags::POLLIN)?;
        self.inner.read(buffer)
    }
}

impl Write for Timed<ChildStdin> {
    /// A writable pipe takes `PIPE_BUF` bytes without blocking.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wait_for(PollFlags::POLLOUT)?;
        self.inner.write(&bytes[..bytes.len().min(nix::libc::PIPE_BUF)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
