//! ZooKeeper's client protocol. Each key is a znode below the root, and each connection is a new session.
//! It names the last zxid that the client has seen at any node, so a server that is further behind refuses it.
//! Only a new session is checked, so a client that has seen a later zxid elsewhere does not return to its old one.
//!
//! A conditional write names the version that it read, but a znode that is deleted and created again starts
//! over at version 0. Every delete therefore also raises the version of the root, which such a write checks.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use ordeal_history::{Answer, Call, Value};

use super::{Connection, LastSeen, NodeClient, Socket, reject, take, take_i32, text, unsupported};

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const SYNC: i32 = 9;
const CHECK: i32 = 13;
const MULTI: i32 = 14;
/// The type of a result in a `multi` that was not applied, and of the header that ends one.
const ERROR: i32 = -1;

const NO_NODE: i32 = -101;
const BAD_VERSION: i32 = -103;
const NODE_EXISTS: i32 = -110;

const ROOT: &str = "/";
const ANY_VERSION: i32 = -1;
const ALL_PERMISSIONS: i32 = 31;
const SESSION_TIMEOUT_MS: i32 = 30_000;
/// Only one request is outstanding at a time, so all can have the same id.
const XID: i32 = 1;

pub(super) struct ZooKeeper {
    connection: Connection,
    /// Whether each read is preceded by `sync`.
    sync: bool,
    zxid: LastSeen,
    /// The value of `zxid` after the last call to this node.
    own_zxid: i64,
}

/// An open connection.
struct Session<'a> {
    socket: &'a mut Socket,
    zxid: &'a LastSeen,
}

/// The versions of a znode and of the root, which together change with every write to the znode.
#[derive(Clone, Copy)]
struct Versions {
    znode: i32,
    root: i32,
}

/// A record in ZooKeeper's Jute encoding.
#[derive(Default)]
struct Record(Vec<u8>);

impl ZooKeeper {
    pub(super) fn new(connection: Connection, sync: bool, zxid: LastSeen) -> ZooKeeper {
        ZooKeeper { connection, sync, zxid, own_zxid: 0 }
    }
}

impl NodeClient for ZooKeeper {
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        let path = &format!("/{key}");
        let perform = |session: &mut Session<'_>| match call {
            Call::Read => {
                if self.sync {
                    request(session, &Record::request(SYNC, path))?;
                }
                Ok(Answer::Value(get(session, path)?.map(|(value, _)| value)))
            }
            Call::Write(value) => {
                let set = Record::request(SET_DATA, path).buffer(value.as_bytes()).int(ANY_VERSION);
                if request(session, &set)?.is_none() {
                    replace(session, path, None, value)?;
                }
                Ok(Answer::Done)
            }
            Call::Append(suffix) => {
                let (old, versions) = get_for_update(session, path)?.unzip();
                let new = format!("{}{suffix}", old.as_deref().unwrap_or_default());
                replace(session, path, versions, &new).map(|()| Answer::Done)
            }
            Call::Cas { expected, new } => {
                let (old, versions) = get_for_update(session, path)?.unzip();
                // This read may be stale, so a mismatch says nothing about the current value.
                if old != *expected {
                    return reject("read another value");
                }
                replace(session, path, versions, new).map(|()| Answer::CasDone)
            }
            Call::Delete => delete(session, path).map(|()| Answer::Done),
            Call::Txn(_) => unsupported(),
        };
        let zxid = &self.zxid;
        if zxid.load(Relaxed) > self.own_zxid {
            self.connection.socket = None;
        }
        let result = self.connection.with(
            deadline,
            |socket| open_session(&mut Session { socket, zxid }),
            |socket| perform(&mut Session { socket, zxid }),
        );
        self.own_zxid = zxid.load(Relaxed);
        result
    }
}

fn open_session(session: &mut Session<'_>) -> anyhow::Result<()> {
    // Protocol version, last zxid seen, timeout, session id, password, read-only flag.
    let zxid = session.zxid.load(Relaxed).to_be_bytes();
    let hello = Record::default().int(0).raw(&zxid).int(SESSION_TIMEOUT_MS).raw(&[0; 8]);
    exchange(session, &hello.buffer(&[0; 16]).raw(&[0])).map(drop)
}

/// Returns the data and version of a znode.
fn get(session: &mut Session<'_>, path: &str) -> anyhow::Result<Option<(Value, i32)>> {
    let Some(body) = request(session, &Record::request(GET_DATA, path).raw(&[0]))? else { return Ok(None) };
    let body = &mut &body[..];
    let length = usize::try_from(take_i32(body)?).unwrap_or(0);
    let value = text(take(body, length)?);
    // Two zxids and two timestamps precede the version.
    take(body, 32)?;
    Ok(Some((value, take_i32(body)?)))
}

/// Reads the root first, so that its version predates any delete that the read of the znode misses.
fn get_for_update(session: &mut Session<'_>, path: &str) -> anyhow::Result<Option<(Value, Versions)>> {
    let (_, root) = get(session, ROOT)?.context("the root does not exist")?;
    Ok(get(session, path)?.map(|(value, znode)| (value, Versions { znode, root })))
}

/// Writes a znode if it has `versions`, or creates it if `versions` is `None`.
fn replace(
    session: &mut Session<'_>,
    path: &str,
    versions: Option<Versions>,
    value: &str,
) -> anyhow::Result<()> {
    let Some(Versions { znode, root }) = versions else {
        let create = Record::request(CREATE, path).buffer(value.as_bytes());
        // An ACL of one entry, and no flags.
        let create = create.int(1).int(ALL_PERMISSIONS).buffer(b"world").buffer(b"anyone").int(0);
        return request(session, &create)?.map_or_else(|| reject("no such znode"), |_| Ok(()));
    };
    let set = Record::multi().step(SET_DATA, path).buffer(value.as_bytes()).int(znode);
    match multi(session, set.step(CHECK, ROOT).int(root))? {
        None => Ok(()),
        Some(_) => reject("conflict with another write"),
    }
}

fn delete(session: &mut Session<'_>, path: &str) -> anyhow::Result<()> {
    let delete = Record::multi().step(DELETE, path).int(ANY_VERSION);
    match multi(session, delete.step(SET_DATA, ROOT).buffer(b"").int(ANY_VERSION))? {
        None | Some(NO_NODE) => Ok(()),
        Some(code) => bail!("ZooKeeper error {code}"),
    }
}

/// Applies all steps or none. If none, returns the error code of the first, which is 0 if a later one failed.
fn multi(session: &mut Session<'_>, steps: Record) -> anyhow::Result<Option<i32>> {
    let results = request(session, &steps.int(ERROR).raw(&[1]).int(-1))?.context("no such znode")?;
    let results = &mut &results[..];
    let kind = take_i32(results)?;
    let _is_last = take(results, 1)?;
    Ok((kind == ERROR).then_some(take_i32(results)?))
}

/// Returns the body of the reply, or `None` if the znode does not exist.
fn request(session: &mut Session<'_>, record: &Record) -> anyhow::Result<Option<Vec<u8>>> {
    let reply = exchange(session, record)?;
    let reply = &mut &reply[..];
    ensure!(take_i32(reply)? == XID, "unexpected reply");
    session.zxid.fetch_max(i64::from_be_bytes(take(reply, 8)?.try_into()?), Relaxed);
    match take_i32(reply)? {
        0 => Ok(Some(reply.to_vec())),
        NO_NODE => Ok(None),
        BAD_VERSION | NODE_EXISTS => reject("conflict with another write"),
        code => bail!("ZooKeeper error {code}"),
    }
}

fn exchange(session: &mut Session<'_>, record: &Record) -> anyhow::Result<Vec<u8>> {
    session.socket.send(&Record::default().buffer(&record.0).0)?;
    let length = take_i32(&mut &session.socket.exactly(4)?[..])?;
    session.socket.exactly(length.try_into()?)
}

impl Record {
    fn request(opcode: i32, path: &str) -> Record {
        Record::default().int(XID).int(opcode).buffer(path.as_bytes())
    }

    fn multi() -> Record {
        Record::default().int(XID).int(MULTI)
    }

    /// Begins a step of a `multi`: its type, that it is not the end, and an unused error code.
    fn step(self, opcode: i32, path: &str) -> Record {
        self.int(opcode).raw(&[0]).int(-1).buffer(path.as_bytes())
    }

    fn raw(mut self, bytes: &[u8]) -> Record {
        self.0.extend(bytes);
        self
    }

    fn int(self, number: i32) -> Record {
        self.raw(&number.to_be_bytes())
    }

    fn buffer(self, bytes: &[u8]) -> Record {
        self.int(i32::try_from(bytes.len()).expect("values are far below 2 GiB")).raw(bytes)
    }
}
