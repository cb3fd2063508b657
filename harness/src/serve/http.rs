//! The part of HTTP/1.1 that a browser needs to read from a server on loopback: one `GET` or `HEAD` for each connection.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::socket::{MsgFlags, recv};
use ordeal_base::threads::Lock;
use ordeal_client::audience::{Audience, REFUSAL};
use percent_encoding::percent_decode_str;

const HEAD_BYTES_MAX: usize = 32 << 10;
const HEADERS_MAX: usize = 100;
const CONNECTIONS_MAX: usize = 128;
/// The most connections whose requests have not arrived. They must leave room for those that do ask for something.
const IDLE_MAX: usize = 64;
/// The time for a request to arrive, and for each part of a response to be read.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long a refused request may keep arriving. Closing earlier would reset the connection, and lose the response.
const LINGER_TIME: Duration = Duration::from_secs(1);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// After DNS rebinding, another site appears to share our origin, but its requests carry its own name.
const LOCAL_HOSTS: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];

pub(super) const HTML: &str = "text/html; charset=utf-8";
pub(super) const TEXT: &str = "text/plain; charset=utf-8";

pub(super) struct Request {
    /// Decoded, and without its first slash.
    pub path: PathBuf,
    query: Vec<(OsString, OsString)>,
    socket: Arc<TcpStream>,
}

pub(super) struct Response {
    pub status: u16,
    pub content_type: &'static str,
    pub trust: Trust,
    pub body: Body,
}

pub(super) enum Body {
    Text(String),
    /// A file may grow, so only this many bytes are sent.
    File(File, u64),
}

/// The permissions of a response in the browser.
#[derive(Clone, Copy)]
pub(super) enum Trust {
    /// A page that this process has drawn. It may ask the server for more.
    Drawn,
    /// A page from the directory. Its script runs, without access to the server.
    Stored,
    /// Any other file.
    Inert,
}

pub(super) struct Error {
    pub status: u16,
    pub message: String,
}

/// The connections whose requests have not arrived, the oldest first.
#[derive(Default)]
struct IdleConnections(Mutex<VecDeque<Arc<TcpStream>>>);

/// Answers each connection on a thread of its own.
pub(super) fn serve(
    listener: &TcpListener,
    audience: Audience,
    respond: &(dyn Fn(&Request) -> Response + Sync),
) -> ! {
    let open = AtomicUsize::new(0);
    let idle = &IdleConnections::default();
    thread::scope(|scope| {
        loop {
            let accepted = (open.load(Ordering::Relaxed) < CONNECTIONS_MAX).then(|| listener.accept());
            let Some(Ok((socket, _))) = accepted else {
                thread::sleep(ACCEPT_BACKOFF);
                continue;
            };
            if audience.admit(&socket).is_err() {
                let _closed = refuse(&socket);
                continue;
            }
            let socket = Arc::new(socket);
            idle.insert(&socket);
            let open = &open;
            open.fetch_add(1, Ordering::Relaxed);
            let work = move || {
                // A browser may leave at any time, and a panic has printed its message.
                let _ = catch_unwind(AssertUnwindSafe(|| answer(&socket, idle, respond)));
                idle.remove(&socket);
                open.fetch_sub(1, Ordering::Relaxed);
            };
            if thread::Builder::new().spawn_scoped(scope, work).is_err() {
                open.fetch_sub(1, Ordering::Relaxed);
            }
        }
    })
}

impl Request {
    /// Returns the first value of a parameter.
    pub fn parameter(&self, name: &str) -> Option<String> {
        self.parameters(name).next().map(|value| value.to_string_lossy().into_owned())
    }

    pub fn parameters(&self, name: &str) -> impl Iterator<Item = &OsString> {
        self.query.iter().filter(move |(found, _)| found == name).map(|(_, value)| value)
    }

    /// Whether the visitor has closed the connection.
    pub fn is_abandoned(&self) -> bool {
        match recv(self.socket.as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT) {
            Ok(count) => count == 0,
            Err(error) => error == nix::Error::ECONNRESET,
        }
    }

    fn of(parsed: &httparse::Request<'_, '_>, socket: &Arc<TcpStream>) -> Result<Request, Error> {
        let mut hosts = parsed.headers.iter().filter(|header| header.name.eq_ignore_ascii_case("host"));
        if !hosts.next().is_some_and(|host| is_local(host.value)) || hosts.next().is_some() {
            return Err(Error::new(403, "the Host header must name localhost or 127.0.0.1"));
        }
        if !matches!(parsed.method, Some("GET" | "HEAD")) {
            return Err(Error::new(405, "this server only reads"));
        }
        let target = parsed.path.and_then(|target| target.strip_prefix('/'));
        let target = target.ok_or_else(|| Error::new(400, "the target must be a path"))?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pair = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode(name), decode(&value.replace('+', " ")))
        };
        Ok(Request {
            path: decode(path).into(),
            query: query.split('&').map(pair).collect(),
            socket: Arc::clone(socket),
        })
    }
}

impl IdleConnections {
    /// Adds a connection, and ends the oldest if they are too many. A request that has arrived there is still answered.
    fn insert(&self, socket: &Arc<TcpStream>) {
        let mut sockets = self.0.locked();
        sockets.push_back(Arc::clone(socket));
        if sockets.len() > IDLE_MAX
            && let Some(oldest) = sockets.pop_front()
        {
            let _ = oldest.shutdown(Shutdown::Read);
        }
    }

    fn remove(&self, socket: &Arc<TcpStream>) {
        self.0.locked().retain(|other| !Arc::ptr_eq(other, socket));
    }
}

impl Response {
    pub fn page(trust: Trust, html: String) -> Response {
        Response { status: 200, content_type: HTML, trust, body: Body::Text(html) }
    }

    fn write(self, socket: &TcpStream, with_body: bool) -> io::Result<()> {
        let abilities = match self.trust {
            Trust::Drawn => "script-src 'unsafe-inline'; connect-src 'self'; form-action 'self'",
            Trust::Stored => "script-src 'unsafe-inline'; form-action 'none'; sandbox allow-scripts",
            Trust::Inert => "img-src 'self'; sandbox",
        };
        let length = match &self.body {
            Body::Text(text) => text.len() as u64,
            Body::File(_, length) => *length,
        };
        let mut out = BufWriter::new(socket);
        write!(
            out,
            "HTTP/1.1 {} {}\r\nContent-Type: {}\r\nContent-Length: {length}\r\nConnection: close\r\n\
             Allow: GET, HEAD\r\nCache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n\
             Cross-Origin-Resource-Policy: same-origin\r\nReferrer-Policy: no-referrer\r\n\
             Content-Security-Policy: default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'; \
             {abilities}\r\n\r\n",
            self.status,
            if self.status == 200 { "OK" } else { "Error" },
            self.content_type,
        )?;
        match self.body {
            _ if !with_body => {}
            Body::Text(text) => out.write_all(text.as_bytes())?,
            Body::File(file, length) => _ = io::copy(&mut file.take(length), &mut out)?,
        }
        out.flush()
    }
}

impl Error {
    pub fn new(status: u16, message: impl Into<String>) -> Error {
        Error { status, message: message.into() }
    }

    pub fn not_found() -> Error {
        Error::new(404, "there is no such file in the directory that is served")
    }

    /// For a result that is damaged or too large.
    pub fn unreadable(error: impl Into<anyhow::Error>) -> Error {
        Error::new(422, ordeal_output::progress::explain(&error.into()))
    }

    fn plain(self) -> Response {
        let body = Body::Text(self.message + "\n");
        Response { status: self.status, content_type: TEXT, trust: Trust::Inert, body }
    }
}

/// Turns another user away without waiting, so that they occupy no thread.
fn refuse(mut socket: &TcpStream) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    // Closing with unread input would reset the connection.
    let mut start = [0; 4096];
    let _not_yet_sent = socket.read(&mut start);
    Error::new(403, format!("this server {REFUSAL}")).plain().write(socket, !start.starts_with(b"HEAD "))
}

fn answer(
    connection: &Arc<TcpStream>,
    idle: &IdleConnections,
    respond: &dyn Fn(&Request) -> Response,
) -> io::Result<()> {
    let mut socket: &TcpStream = connection;
    socket.set_write_timeout(Some(TIMEOUT))?;
    let deadline = Instant::now() + TIMEOUT;
    let mut head = Vec::new();
    let response = loop {
        let mut bytes = [0; 4096];
        // A timeout of zero is an error, which ends the connection.
        socket.set_read_timeout(Some(deadline.saturating_duration_since(Instant::now())))?;
        match socket.read(&mut bytes)? {
            0 => return Ok(()),
            count => head.extend(&bytes[..count]),
        }
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut parsed = httparse::Request::new(&mut headers);
        break match parsed.parse(&head) {
            Ok(httparse::Status::Complete(_)) => {
                idle.remove(connection);
                Request::of(&parsed, connection).map_or_else(Error::plain, |it| respond(&it))
            }
            Ok(httparse::Status::Partial) if head.len() < HEAD_BYTES_MAX => continue,
            Ok(httparse::Status::Partial) => Error::new(431, "the request is too long").plain(),
            Err(error) => Error::new(400, format!("invalid request: {error}")).plain(),
        };
    };
    response.write(socket, !head.starts_with(b"HEAD "))?;
    socket.shutdown(Shutdown::Write)?;
    socket.set_read_timeout(Some(LINGER_TIME))?;
    io::copy(&mut socket.take(HEAD_BYTES_MAX as u64), &mut io::sink()).map(drop)
}

/// Any port is accepted, because a tunnel may lead here from another.
fn is_local(host: &[u8]) -> bool {
    let host = String::from_utf8_lossy(host).to_ascii_lowercase();
    let is_port = |rest: &str| rest.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
    LOCAL_HOSTS.iter().filter_map(|name| host.strip_prefix(name)).any(|rest| rest.is_empty() || is_port(rest))
}

fn decode(text: &str) -> OsString {
    OsString::from_vec(percent_decode_str(text).collect())
}
