//! The HTTP API (docs/http.md): a gateway that serves each connection on its own thread and talks to the
//! cluster as an ordinary client, so that it never runs on a node's event loop.

mod api;
mod metrics;
mod protocol;

use std::io::{self, BufReader, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crate::config::{ClientConfig, Prefer};
use crate::tls::{NodeTls, Stream};
use crate::wire::NodeId;
use api::Api;
use protocol::{ReadError, Request, Response};

/// Each connection may hold a client, and a node accepts 400 of those.
const CONNECTIONS_MAX: usize = 128;
/// The time for a request to arrive, including the idle time before it, and for a response to be read.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a rejected request may keep arriving. Closing earlier would reset the connection and lose the
/// response.
const LINGER_TIME: Duration = Duration::from_secs(1);
/// Thread stacks count towards a node's memory limit.
const STACK_BYTES: usize = 512 << 10;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Serves the API in the background until the process exits. `/metrics` reports the nodes at
/// `config.endpoints`. With `tls`, HTTP clients need a certificate.
///
/// # Errors
/// If the thread cannot be started.
pub fn serve(listener: TcpListener, config: ClientConfig, tls: Option<NodeTls>) -> io::Result<()> {
    let gateway = Arc::new(Gateway { api: Api::new(config), tls });
    let accept = move || {
        loop {
            if listener.accept().and_then(|(socket, _)| gateway.admit(socket)).is_err() {
                thread::sleep(ACCEPT_BACKOFF);
            }
        }
    };
    thread::Builder::new().name("http".to_owned()).stack_size(STACK_BYTES).spawn(accept).map(drop)
}

/// Serves the API from the process of `node`, which listens at `address`. With `tls`, the gateway uses the
/// node's certificate towards the cluster.
///
/// # Errors
/// If the thread cannot be started.
pub fn serve_node(
    listener: TcpListener,
    node: NodeId,
    address: SocketAddr,
    tls: Option<NodeTls>,
) -> io::Result<()> {
    tls.iter().for_each(|tls| tls.dialer().clone().install());
    let mut config = ClientConfig::new([address.to_string()]);
    config.dial.insert(node, address.to_string());
    config.prefer = Some(Prefer::Node(node));
    serve(listener, config, tls)
}

struct Gateway {
    api: Api,
    tls: Option<NodeTls>,
}

impl Gateway {
    fn admit(self: &Arc<Self>, socket: TcpStream) -> io::Result<()> {
        // The accepting thread holds one reference, and each connection another.
        if Arc::strong_count(self) > CONNECTIONS_MAX {
            if self.tls.is_none() {
                let response = Response::rejected(503, &format!("more than {CONNECTIONS_MAX} connections"));
                let _closed = response.write(&mut &socket, true, false);
            }
            return Ok(());
        }
        let gateway = Arc::clone(self);
        let thread = thread::Builder::new().name("http".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || gateway.converse(socket)).map(drop)
    }

    fn converse(&self, socket: TcpStream) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let is_local = self.tls.is_none() && socket.local_addr()?.ip().to_canonical().is_loopback();
        let socket = TimedSocket { socket, deadline: Instant::now() };
        let mut stream = BufReader::new(Stream::server(socket, self.tls.as_ref())?);
        loop {
            stream.get_mut().socket_mut().allow(TRANSFER_TIME_MAX);
            let (response, with_body, keep_alive) = match Request::read(&mut stream) {
                Ok(request) if is_cross_origin(&request, is_local) => {
                    (Response::rejected(403, "requests from web pages are refused"), true, false)
                }
                Ok(request) => (self.api.respond(&request), request.method != "HEAD", request.keep_alive),
                Err(ReadError::Invalid(response)) => (response, true, false),
                Err(ReadError::Closed) => break,
            };
            self.api.count(response.status);
            stream.get_mut().socket_mut().allow(TRANSFER_TIME_MAX);
            response.write(stream.get_mut(), with_body, keep_alive)?;
            if !keep_alive {
                break;
            }
        }
        let socket = stream.get_mut().socket_mut();
        socket.socket.shutdown(Shutdown::Write)?;
        socket.allow(LINGER_TIME);
        io::copy(socket, &mut io::sink()).map(drop)
    }
}

/// Whether a web page made the request. The API serves no pages, so any page has another origin.
fn is_cross_origin(request: &Request, is_local: bool) -> bool {
    // After DNS rebinding, a page appears to share our origin, but its requests carry its own host name.
    let is_rebound = |host: &str| {
        let name =
            host.rsplit_once(':').filter(|(_, port)| !port.contains(']')).map_or(host, |(name, _)| name);
        name != "localhost" && name.trim_matches(['[', ']']).parse::<IpAddr>().is_err()
    };
    request.header("origin").is_some()
        || request.header("sec-fetch-site").is_some_and(|site| site != "none")
        || (is_local && request.header("host").is_some_and(is_rebound))
}

/// A socket whose reads and writes share one deadline, so that a trickle of bytes cannot extend it.
struct TimedSocket {
    socket: TcpStream,
    deadline: Instant,
}

impl TimedSocket {
    fn allow(&mut self, time: Duration) {
        self.deadline = Instant::now() + time;
    }

    fn time_left(&self) -> io::Result<Option<Duration>> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(Some(left)) }
    }
}

impl Read for TimedSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.set_read_timeout(self.time_left()?)?;
        self.socket.read(buffer)
    }
}

impl Write for TimedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.set_write_timeout(self.time_left()?)?;
        self.socket.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
