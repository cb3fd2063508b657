//! A client's ZooKeeper session, which outlives its connections.
//!
//! As in ZooKeeper's own driver, a client has one connection at a time. When that breaks, or the client turns to another
//! server, it resumes its session with the id, the password and the last zxid that it has seen. A server that is
//! further behind refuses it, which is what keeps the client's view in order. A request whose reply was lost is never
//! sent again, and may still take effect.
//!
//! The zxid also hides a server that has lost data. Some connections therefore begin a fresh session, which names no
//! zxid, and so does one whose session has expired. ZooKeeper promises no order between two sessions. If the server
//! turns out to be behind, the operation ends with an unknown outcome, after which the history counts the client as a
//! new one.
//!
//! There are no pings. The session owns no ephemeral znodes, so an idle client loses nothing when it expires.

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{bail, ensure};

use super::super::{Socket, reject, take, take_i32};
use super::record::Record;
use super::{BAD_VERSION, GET_DATA, NO_NODE, NODE_EXISTS, ROOT};

const TIMEOUT_MS: i32 = 30_000;
/// One attempt to connect in this many is for a fresh session. It is coprime to the usual numbers of nodes.
const FRESH_EVERY: u64 = 7;

#[derive(Default)]
pub(crate) struct Session {
    /// Absent until a server has granted a session, and after it has expired.
    credentials: Option<Credentials>,
    link: Option<Link>,
    /// The highest zxid in any reply.
    last_zxid: i64,
    /// The id of the last request. A follower matches a commit to its request by the session and this id, so an id that
    /// was used again could be answered with the result of a request from an earlier connection.
    last_xid: i32,
    connection_attempts: u64,
}

#[derive(Clone, Default)]
struct Credentials {
    id: [u8; 8],
    password: [u8; 16],
}

/// A connection on which no reply is outstanding.
struct Link {
    server: SocketAddr,
    socket: Socket,
}

struct Reply {
    zxid: i64,
    /// Zero, or an error.
    code: i32,
    body: Vec<u8>,
}

impl Session {
    /// Makes `server` the one that gets the requests of the next operation.
    pub(super) fn attach(&mut self, server: SocketAddr, deadline: Instant) -> anyhow::Result<()> {
        if let Some(link) = &mut self.link
            && link.server == server
            && link.socket.is_idle()
        {
            link.socket.set_deadline(deadline);
            return Ok(());
        }
        self.link = None;
        match self.connect(server, deadline) {
            Ok(zxid) if zxid >= self.last_zxid => Ok(()),
            Ok(zxid) => {
                let seen = std::mem::replace(&mut self.last_zxid, zxid);
                bail!("a fresh session is at zxid {zxid:#x}, although the client had seen {seen:#x}")
            }
            Err(error) => reject(format!("connect: {error:#}")),
        }
    }

    /// Returns the body of the reply, or `None` if the znode does not exist.
    pub(super) fn request(&mut self, record: &Record) -> anyhow::Result<Option<Vec<u8>>> {
        let Some(mut link) = self.link.take() else { return reject("the connection was lost") };
        let reply = self.exchange(&mut link.socket, record)?;
        self.last_zxid = self.last_zxid.max(reply.zxid);
        let result = match reply.code {
            0 => Ok(Some(reply.body)),
            NO_NODE => Ok(None),
            BAD_VERSION | NODE_EXISTS => reject("conflict with another write"),
            code => bail!("ZooKeeper error {code}"),
        };
        self.link = Some(link);
        result
    }

    /// Closes the connection, which an error such as "session moved" has made useless.
    pub(super) fn detach(&mut self) {
        self.link = None;
    }

    /// Resumes the session or begins a fresh one. Returns a zxid that the server has reached.
    fn connect(&mut self, server: SocketAddr, deadline: Instant) -> anyhow::Result<i64> {
        self.connection_attempts += 1;
        if let Some(credentials) = &self.credentials
            && !self.connection_attempts.is_multiple_of(FRESH_EVERY)
        {
            let mut socket = Socket::connect(server, deadline)?;
            if handshake(&mut socket, credentials, self.last_zxid)?.is_some() {
                self.link = Some(Link { server, socket });
                return Ok(self.last_zxid);
            }
            self.credentials = None;
        }
        let mut socket = Socket::connect(server, deadline)?;
        let granted = handshake(&mut socket, &Credentials::default(), 0)?;
        ensure!(granted.is_some(), "the server refused a new session");
        let mut zxid = 0;
        if self.last_zxid > 0 {
            zxid = self.exchange(&mut socket, &Record::request(GET_DATA, ROOT).raw(&[0]))?.zxid;
        }
        self.credentials = granted;
        self.link = Some(Link { server, socket });
        Ok(zxid)
    }

    fn exchange(&mut self, socket: &mut Socket, record: &Record) -> anyhow::Result<Reply> {
        // Negative ids have special meanings.
        self.last_xid = self.last_xid.checked_add(1).unwrap_or(1);
        let reply = round_trip(socket, &Record::default().int(self.last_xid).raw(&record.0))?;
        let reply = &mut &reply[..];
        ensure!(take_i32(reply)? == self.last_xid, "unexpected reply");
        let zxid = i64::from_be_bytes(take(reply, 8)?.try_into()?);
        let code = take_i32(reply)?;
        Ok(Reply { zxid, code, body: reply.to_vec() })
    }
}

/// Asks for a session, which is a new one if the id is zero. Returns `None` if it has expired.
fn handshake(
    socket: &mut Socket,
    credentials: &Credentials,
    zxid: i64,
) -> anyhow::Result<Option<Credentials>> {
    // Protocol version, last zxid seen, timeout, session id, password, read-only flag.
    let hello = Record::default().int(0).raw(&zxid.to_be_bytes()).int(TIMEOUT_MS);
    let reply = round_trip(socket, &hello.raw(&credentials.id).buffer(&credentials.password).raw(&[0]))?;
    let reply = &mut &reply[..];
    let _version = take_i32(reply)?;
    if take_i32(reply)? <= 0 {
        return Ok(None);
    }
    let id = take(reply, 8)?.try_into()?;
    let length = take_i32(reply)?.try_into()?;
    Ok(Some(Credentials { id, password: take(reply, length)?.try_into()? }))
}

fn round_trip(socket: &mut Socket, record: &Record) -> anyhow::Result<Vec<u8>> {
    socket.send(&Record::default().buffer(&record.0).0)?;
    let length = take_i32(&mut &socket.exactly(4)?[..])?;
    socket.exactly(length.try_into()?)
}
