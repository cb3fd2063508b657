//! A request that the server accepts: a `GET` or a `HEAD` of a path, addressed to this machine by a local name.

use std::ffi::OsString;
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::Arc;

use nix::sys::socket::{MsgFlags, recv};
use ordeal_client::http::protocol;
use percent_encoding::percent_decode_str;

use super::response::Error;

/// After DNS rebinding, another site appears to share our origin, but its requests carry its own name.
const LOCAL_HOSTS: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];

pub(super) struct Request {
    /// Decoded, and without its first slash.
    pub path: PathBuf,
    query: Vec<(String, Vec<u8>)>,
    socket: Arc<TcpStream>,
}

impl Request {
    pub fn new(head: protocol::Request, socket: &Arc<TcpStream>) -> Result<Request, Error> {
        if !head.host.as_deref().is_some_and(is_local) {
            return Err(Error::new(403, "the Host header must name localhost or 127.0.0.1"));
        }
        if !head.is_read() {
            return Err(Error::new(405, "this server only reads"));
        }
        let Some(path) = head.path.strip_prefix('/') else {
            return Err(Error::new(400, "the target must be a path"));
        };
        let path = OsString::from_vec(percent_decode_str(path).collect());
        Ok(Request { path: path.into(), query: head.query, socket: Arc::clone(socket) })
    }

    /// Returns the first value of a parameter.
    pub fn parameter(&self, name: &str) -> Option<String> {
        self.parameters(name).next().map(|value| String::from_utf8_lossy(value).into_owned())
    }

    pub fn parameters(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.query.iter().filter(move |(found, _)| found == name).map(|(_, value)| value.as_slice())
    }

    /// Whether the visitor has closed the connection.
    pub fn is_abandoned(&self) -> bool {
        match recv(self.socket.as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT) {
            Ok(count) => count == 0,
            Err(error) => error == nix::Error::ECONNRESET,
        }
    }
}

/// Any port is accepted, because a tunnel may lead here from another.
fn is_local(host: &str) -> bool {
    let is_port = |rest: &str| rest.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
    LOCAL_HOSTS.iter().filter_map(|name| host.strip_prefix(name)).any(|rest| rest.is_empty() || is_port(rest))
}
