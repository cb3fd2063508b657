//! ZooKeeper's client protocol. Each key is a znode below the root. The clients of the nodes share one [`Session`].
//!
//! A conditional write names the version that it read, but a znode that is deleted and created again starts
//! over at version 0. Every delete therefore also raises the version of the root, which such a write checks. The
//! root of a cluster that was already running is not ours to change, so a znode of the run takes its part there.

mod record;
mod session;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context, bail};
use ordeal_base::threads::Lock;
use ordeal_history::{Answer, Call, Value};

use self::record::Record;
pub(crate) use self::session::Session;
use super::{Json, Keys, NodeClient, Op, SharedSession, reject, take, take_i32, text, unsupported};

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const GET_CHILDREN: i32 = 8;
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

pub(super) struct ZooKeeper {
    pub(super) server: SocketAddr,
    /// Whether each read is preceded by `sync`.
    pub(super) sync: bool,
    /// The znode whose version counts the deletes.
    pub(super) root: String,
    pub(super) session: SharedSession,
}

/// The versions of a znode and of the root, which together change with every write to the znode.
#[derive(Clone, Copy)]
struct Versions {
    znode: i32,
    root: i32,
}

impl NodeClient for ZooKeeper {
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        let mut session = self.session.locked();
        session.attach(self.server, deadline)?;
        self.perform(&mut session, key, call)
    }

    /// Attaches only once, because an emulation may turn the unknown outcome of one of its calls into a failure.
    fn invoke(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<Json> {
        let mut session = self.session.locked();
        session.attach(self.server, deadline)?;
        op.emulate(Keys(&mut |key, call| self.perform(&mut session, key, call)))
    }

    fn remove_keys(&mut self, prefix: &str, deadline: Instant) -> anyhow::Result<bool> {
        let mut session = self.session.locked();
        session.attach(self.server, deadline)?;
        session.request(&Record::request(SYNC, ROOT))?;
        let names = session.request(&Record::request(GET_CHILDREN, ROOT).raw(&[0]))?.context("no root")?;
        let names = &mut &names[..];
        for _ in 0..take_i32(names)? {
            let length = usize::try_from(take_i32(names)?)?;
            let name = text(take(names, length)?);
            if name.starts_with(prefix) {
                session.request(&Record::request(DELETE, &format!("/{name}")).int(ANY_VERSION))?;
            }
        }
        Ok(true)
    }
}

impl ZooKeeper {
    fn perform(&self, session: &mut Session, key: &str, call: &Call) -> anyhow::Result<Answer> {
        let path = &format!("/{key}");
        let root = &self.root;
        match call {
            Call::Read => {
                if self.sync {
                    session.request(&Record::request(SYNC, path))?;
                }
                Ok(Answer::Value(get(session, path)?.map(|(value, _)| value)))
            }
            Call::Write(value) => {
                let set = Record::request(SET_DATA, path).buffer(value.as_bytes()).int(ANY_VERSION);
                if session.request(&set)?.is_none() {
                    create(session, path, value)?;
                }
                Ok(Answer::Done)
            }
            Call::Append(suffix) => {
                let (old, versions) = get_for_update(session, root, path)?.unzip();
                let new = format!("{}{suffix}", old.as_deref().unwrap_or_default());
                replace(session, root, path, versions, &new).map(|()| Answer::Done)
            }
            Call::Cas { expected, new } => {
                let (old, versions) = get_for_update(session, root, path)?.unzip();
                // This read may be stale, so a mismatch says nothing about the current value.
                if old != *expected {
                    return reject("read another value");
                }
                replace(session, root, path, versions, new).map(|()| Answer::CasDone)
            }
            Call::Delete => delete(session, root, path).map(|()| Answer::Done),
            Call::Txn(_) => unsupported(),
        }
    }
}

/// Returns the data and version of a znode.
fn get(session: &mut Session, path: &str) -> anyhow::Result<Option<(Value, i32)>> {
    let Some(body) = session.request(&Record::request(GET_DATA, path).raw(&[0]))? else { return Ok(None) };
    let body = &mut &body[..];
    let length = usize::try_from(take_i32(body)?).unwrap_or(0);
    let value = text(take(body, length)?);
    // Two zxids and two timestamps precede the version.
    take(body, 32)?;
    Ok(Some((value, take_i32(body)?)))
}

/// Reads the root first, so that its version predates any delete that the read of the znode misses.
fn get_for_update(
    session: &mut Session,
    root: &str,
    path: &str,
) -> anyhow::Result<Option<(Value, Versions)>> {
    let root = root_version(session, root)?;
    Ok(get(session, path)?.map(|(value, znode)| (value, Versions { znode, root })))
}

/// Creates the root if it is a znode of the run that does not exist yet.
fn root_version(session: &mut Session, root: &str) -> anyhow::Result<i32> {
    match get(session, root)? {
        Some((_, version)) => Ok(version),
        None => create(session, root, "").map(|()| 0),
    }
}

fn create(session: &mut Session, path: &str, value: &str) -> anyhow::Result<()> {
    let create = Record::request(CREATE, path).buffer(value.as_bytes());
    // An ACL of one entry, and no flags.
    let create = create.int(1).int(ALL_PERMISSIONS).buffer(b"world").buffer(b"anyone").int(0);
    session.request(&create)?.map_or_else(|| reject("no such znode"), |_| Ok(()))
}

/// Writes a znode if it has `versions`, or creates it if `versions` is `None`.
fn replace(
    session: &mut Session,
    root: &str,
    path: &str,
    versions: Option<Versions>,
    value: &str,
) -> anyhow::Result<()> {
    let Some(versions) = versions else { return create(session, path, value) };
    let set = Record::default().int(MULTI).step(SET_DATA, path).buffer(value.as_bytes()).int(versions.znode);
    match multi(session, set.step(CHECK, root).int(versions.root))? {
        None => Ok(()),
        Some(_) => reject("conflict with another write"),
    }
}

fn delete(session: &mut Session, root: &str, path: &str) -> anyhow::Result<()> {
    if root != ROOT {
        root_version(session, root)?;
    }
    let delete = Record::default().int(MULTI).step(DELETE, path).int(ANY_VERSION);
    match multi(session, delete.step(SET_DATA, root).buffer(b"").int(ANY_VERSION))? {
        None | Some(NO_NODE) => Ok(()),
        Some(code) => bail!("ZooKeeper error {code}"),
    }
}

/// Applies all steps or none. If none, returns the error code of the first, which is 0 if a later one failed.
fn multi(session: &mut Session, steps: Record) -> anyhow::Result<Option<i32>> {
    let results = session.request(&steps.int(ERROR).raw(&[1]).int(-1))?.context("no such znode")?;
    let results = &mut &results[..];
    let kind = take_i32(results)?;
    let _is_last = take(results, 1)?;
    match take_i32(results)? {
        _ if kind != ERROR => Ok(None),
        code @ (0 | NO_NODE | BAD_VERSION) => Ok(Some(code)),
        code => {
            session.detach();
            bail!("ZooKeeper error {code}")
        }
    }
}
