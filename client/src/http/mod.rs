//! The HTTP API (docs/store/http.md): a gateway that serves each connection on its own thread and talks to the
//! cluster as an ordinary client, so that it never runs on a node's event loop.
//!
//! [`protocol`] and [`socket`] know nothing of the API's paths, and `ordeal serve` uses them too.

mod api;
mod conditions;
mod metrics;
pub mod protocol;
mod slots;
pub mod socket;

use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::audience::{Audience, REFUSAL};
use crate::config::{ClientConfig, Prefer};
use crate::tls::{NodeTls, Stream};
use crate::wire::NodeId;
use api::Api;
use protocol::{Framing, ReadError, Request, Response};
use slots::{Slot, Slots};
use socket::TimedSocket;

/// The time for a request to arrive, including the idle time before it, and for a response to be read.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a rejected request may keep arriving. Closing earlier would reset the connection and lose the
/// response.
const LINGER_TIME: Duration = Duration::from_secs(1);
/// Thread stacks count towards a node's memory limit.
const STACK_BYTES: usize = 512 << 10;
const BACKLOG: i32 = 1_024;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Serves the API in the background until the process exits. `/metrics` reports the nodes at
/// `config.endpoints`. With `tls`, HTTP clients need a certificate. Without it, a loopback port answers only this
/// process's user, unless it `is_shared`.
///
/// # Errors
/// If the thread cannot be started.
pub fn serve(
    listener: TcpListener,
    config: ClientConfig,
    tls: Option<NodeTls>,
    is_shared: bool,
) -> io::Result<()> {
    Gateway { api: Api::new(config, None), tls }.start(listener, is_shared)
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
    is_shared: bool,
) -> io::Result<()> {
    tls.iter().for_each(|tls| tls.dialer().clone().install());
    let mut config = ClientConfig::new([address.to_string()]);
    config.dial.insert(node, address.to_string());
    config.prefer = Some(Prefer::Node(node));
    Gateway { api: Api::new(config, Some(node)), tls }.start(listener, is_shared)
}

struct Gateway {
    api: Api,
    tls: Option<NodeTls>,
}

impl Gateway {
    fn start(self, listener: TcpListener, is_shared: bool) -> io::Result<()> {
        let audience = Audience::of(listener.local_addr()?, is_shared || self.tls.is_some());
        // Beyond the standard library's short backlog, a connection is retried only after a second.
        rustix::net::listen(&listener, BACKLOG)?;
        let (gateway, mut slots) = (Arc::new(self), Slots::default());
        spawn(move || {
            loop {
                let Ok((socket, _)) = listener.accept() else {
                    thread::sleep(ACCEPT_BACKOFF);
                    continue;
                };
                if audience.admit(&socket).is_err() {
                    gateway.refuse(&socket, &Response::rejected(403, &format!("this gateway {REFUSAL}")));
                    continue;
                }
                match slots.admit(socket) {
                    Ok(slot) => {
                        let (thread_gateway, thread_slot) = (Arc::clone(&gateway), Arc::clone(&slot));
                        if spawn(move || drop(thread_gateway.serve_connection(&thread_slot))).is_err() {
                            gateway.refuse(&slot.socket, &overloaded());
                        }
                    }
                    Err(socket) => gateway.refuse(&socket, &overloaded()),
                }
            }
        })
    }

    /// Refuses a connection that gets no thread. A TLS handshake would block, so such a client gets no response.
    fn refuse(&self, socket: &TcpStream, response: &Response) {
        self.api.count(response.status);
        if self.tls.is_none() {
            let _closed = socket::refuse(socket, response);
        }
    }

    fn serve_connection(&self, slot: &Slot) -> io::Result<()> {
        slot.socket.set_nodelay(true)?;
        let is_local = self.tls.is_none() && slot.socket.local_addr()?.ip().to_canonical().is_loopback();
        let socket = TimedSocket::new(&slot.socket, Duration::ZERO);
        let mut stream = BufReader::new(Stream::server(socket, self.tls.as_ref())?);
        while let Some((response, framing)) = self.next_response(&mut stream, slot, is_local) {
            self.api.count(response.status);
            let time = if slot.is_evicted() { LINGER_TIME } else { TRANSFER_TIME_MAX };
            stream.get_mut().socket_mut().allow(time);
            response.write(stream.get_mut(), framing)?;
            if !framing.keep_alive {
                slot.linger();
                break;
            }
            slot.wait(Shutdown::Read);
        }
        let stream = stream.get_mut();
        stream.socket_mut().allow(LINGER_TIME);
        stream.send_close_notify()?;
        slot.socket.shutdown(Shutdown::Write)?;
        io::copy(stream.socket_mut(), &mut io::sink()).map(drop)
    }

    /// Reads and executes one request. Returns `None` if the connection ends without one.
    fn next_response(
        &self,
        stream: &mut BufReader<Stream<TimedSocket<'_>>>,
        slot: &Slot,
        is_local: bool,
    ) -> Option<(Response, Framing)> {
        stream.get_mut().socket_mut().allow(TRANSFER_TIME_MAX);
        let start = stream.fill_buf().unwrap_or_default();
        let (is_idle, last) = (start.is_empty(), Framing::last(start));
        if is_idle {
            return (slot.is_evicted() && !slot.is_persistent).then(|| (overloaded(), last));
        }
        slot.wait(Shutdown::Read);
        let request = Request::read(stream);
        let _permit = if request.as_ref().is_ok_and(api::is_probe) {
            // It has arrived, so it is answered even if its connection has just been evicted.
            slot.execute();
            None
        } else if let Some(permit) = slot.execute_call() {
            Some(permit)
        } else {
            return Some((overloaded(), last));
        };
        let request = match request {
            Ok(request) if is_cross_origin(&request, is_local) => {
                return Some((Response::rejected(403, "requests from web pages are refused"), last));
            }
            Ok(request) => request,
            Err(ReadError::Invalid { status, message }) => {
                return Some((Response::rejected(status, &message), last));
            }
            Err(ReadError::Closed) => {
                slot.wait(Shutdown::Read);
                return None;
            }
        };
        let response = self.api.respond(&request);
        // The response to a read may be long, and losing it leaves no outcome unknown.
        if request.is_read() {
            slot.wait(Shutdown::Both);
        }
        let keep_alive = request.keep_alive && slot.is_persistent && !slot.is_evicted();
        Some((response, Framing { with_body: request.method != "HEAD", keep_alive }))
    }
}

fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("http".to_owned()).stack_size(STACK_BYTES).spawn(work).map(drop)
}

fn overloaded() -> Response {
    Response::rejected(503, "too many connections").with("Retry-After", "1")
}

/// Whether a web page made the request. The API serves no pages, so any page has another origin.
fn is_cross_origin(request: &Request, is_local: bool) -> bool {
    // After DNS rebinding, a page appears to share our origin, but its requests carry its own host name.
    let is_dns_rebinding = |host: &str| {
        let name =
            host.rsplit_once(':').filter(|(_, port)| !port.contains(']')).map_or(host, |(name, _)| name);
        name != "localhost" && name.trim_matches(['[', ']']).parse::<IpAddr>().is_err()
    };
    request.header("origin").is_some()
        || request.header("sec-fetch-site").is_some_and(|site| site != "none")
        || (is_local && request.host.as_deref().is_some_and(is_dns_rebinding))
}
