//! The blocking client. Every operation has one of three outcomes:
//!
//! * `Ok`: it took effect.
//! * `Err` where [`may_have_happened`](ClientError::may_have_happened) is false: it never takes effect.
//! * Any other `Err`: unknown.
//!
//! Retries are idempotent: each carries the same session and sequence number, and the cluster caches the
//! reply. Every new write gets a new number. A write with an unknown outcome may still take effect until a
//! later number of its session is applied, after which the cluster refuses it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::caller::Caller;
use crate::config::{ClientConfig, check_address};
use crate::error::{ClientError, LinkError};
use crate::link::{CallError, Expect, Link};
use crate::mutant::mutant;
use crate::retry::{RetryState, Stop, Target};
use crate::wire::txn::{Txn, TxnResult};
use crate::wire::{
    GroupId, KEY_BYTES_MAX, NodeId, NodeStatus, ReadLevel, Reply, Request, RequestBody, SessionId, ShardId,
    VALUE_BYTES_MAX, Version, Welcome, WriteOp,
};

/// A blocking client that performs one operation at a time; use one per thread. It connects lazily and keeps
/// at most one connection per node.
///
/// One endpoint is enough, because the client discovers the rest. It retries until `ClientConfig::deadline`.
/// Repeating a call whose outcome is unknown is a new write, so an append could apply twice. Guard such writes
/// with `cas` or a transaction, whose keys must share a shard.
///
/// ```no_run
/// use ordeal_client::wire::ReadLevel;
/// use ordeal_client::wire::txn::{Compare, Operand, Relation, Txn, TxnOp};
/// use ordeal_client::{CasAnswer, Client, ClientConfig};
///
/// fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let mut client = Client::new(ClientConfig::new(["127.0.0.1:7101"]))?;
///     let key = b"greeting";
///     client.put(key, b"hello")?;
///     if let CasAnswer::Failed { found, .. } = client.cas(key, Some(b"hello"), b"hi")? {
///         println!("found {found:?}");
///     }
///
///     // Delete the key unless it changed after this read.
///     let version = client.get(key, ReadLevel::Linearizable)?.version;
///     let txn = Txn {
///         compares: vec![Compare { key: key.to_vec(), relation: Relation::Equal, with: Operand::Version(version) }],
///         then: vec![TxnOp::Delete { key: key.to_vec() }],
///         otherwise: vec![],
///     };
///     println!("{}", client.txn(&txn)?.succeeded);
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct Client {
    pub(crate) caller: Caller,
    pub(crate) deadline: Duration,
    /// One session per shard, opened on first use.
    sessions: BTreeMap<ShardId, Session>,
}

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Got {
    /// The value; `None`: the key is absent.
    pub value: Option<Vec<u8>>,
    /// Its version; `None`: the key is absent.
    pub version: Option<Version>,
    /// The node that answered.
    pub node: NodeId,
}

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// The new version.
    pub created: Version,
    /// The version that it replaced; `None`: the key was absent.
    pub replaced: Option<Version>,
    /// The node that answered.
    pub node: NodeId,
}

/// The answer to a compare-and-set. Both are definite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CasAnswer {
    /// The value was as expected, and is replaced.
    Done(Written),
    /// The comparison failed, and nothing changed.
    Failed {
        /// The actual value and version; `None` if the key was absent.
        found: Option<(Vec<u8>, Version)>,
        /// The node that answered.
        node: NodeId,
    },
}

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnAnswer {
    /// Whether all comparisons held, so that `then` ran rather than `otherwise`.
    pub succeeded: bool,
    /// The version of all its writes.
    pub created: Version,
    /// The result of each operation in the executed branch.
    pub results: Vec<TxnResult>,
    /// The node that answered.
    pub node: NodeId,
}

#[derive(Debug)]
struct Session {
    id: SessionId,
    /// Sequence number of the next write.
    sequence: u64,
}

impl Client {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// [`ClientError::Config`] if the configuration is invalid.
    pub fn new(config: ClientConfig) -> Result<Client, ClientError> {
        config.check()?;
        Ok(Client { deadline: config.deadline, caller: Caller::new(config), sessions: BTreeMap::new() })
    }

    /// Reads a key. [`ReadLevel::Follower`] and [`ReadLevel::Stale`] reads go to the preferred node if it can
    /// serve them; [`Got::node`] names the node that did.
    ///
    /// # Errors
    /// Any [`ClientError`] except `Unknown`, since a read has no effect.
    pub fn get(&mut self, key: &[u8], level: ReadLevel) -> Result<Got, ClientError> {
        check_length("key", key, KEY_BYTES_MAX)?;
        let mut retry = RetryState::new(Instant::now(), self.deadline);
        let outcome = self.read(&mut retry, key, level);
        retry.may_be_received = false;
        let (node, reply) = outcome.map_err(|stop| retry.error(stop, Instant::now()))?;
        let Reply::Value(found) = reply else { unreachable!("the reply's type matches the request") };
        let (value, version) = found.unzip();
        Ok(Got { value, version, node })
    }

    /// Sets a key.
    ///
    /// # Errors
    /// Any [`ClientError`]; ask it whether it [may have happened](ClientError::may_have_happened).
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<Written, ClientError> {
        check_length("value", value, VALUE_BYTES_MAX)?;
        self.write_expecting_version(key, &WriteOp::Put(value.to_vec()))
    }

    /// Appends bytes to a key's value; an absent key counts as empty.
    ///
    /// # Errors
    /// As [`Client::put`]; [`ClientError::TooLong`] also when the whole would be too long.
    pub fn append(&mut self, key: &[u8], value: &[u8]) -> Result<Written, ClientError> {
        check_length("value", value, VALUE_BYTES_MAX)?;
        self.write_expecting_version(key, &WriteOp::Append(value.to_vec()))
    }

    /// Removes a key, if it exists.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub fn delete(&mut self, key: &[u8]) -> Result<Written, ClientError> {
        self.write_expecting_version(key, &WriteOp::Delete)
    }

    /// Sets a key to `new` if its value is `expected`, where `None` means absent.
    ///
    /// # Errors
    /// As [`Client::put`]. A mismatch is not an error but [`CasAnswer::Failed`].
    pub fn cas(&mut self, key: &[u8], expected: Option<&[u8]>, new: &[u8]) -> Result<CasAnswer, ClientError> {
        check_length("value", new, VALUE_BYTES_MAX)?;
        check_length("expected value", expected.unwrap_or_default(), VALUE_BYTES_MAX)?;
        let op = WriteOp::Cas { expected: expected.map(<[u8]>::to_vec), new: new.to_vec() };
        match self.write(key, &op)? {
            (node, Reply::CasFailed { found }) => Ok(CasAnswer::Failed { found, node }),
            (node, reply) => Ok(CasAnswer::Done(written(node, &reply))),
        }
    }

    /// Executes a single-shard transaction atomically.
    ///
    /// # Errors
    /// As [`Client::put`]; [`ClientError::Txn`] if it is invalid, [`ClientError::Refused`] if it spans
    /// shards.
    pub fn txn(&mut self, txn: &Txn) -> Result<TxnAnswer, ClientError> {
        let op = WriteOp::Txn(txn.to_bytes()?);
        let key = txn.keys().next().expect("an encodable transaction has a key");
        match self.write(key, &op)? {
            (node, Reply::Txn { succeeded, created, results }) => {
                Ok(TxnAnswer { succeeded, created, results, node })
            }
            _ => unreachable!("the reply's type matches the request"),
        }
    }

    /// Sets the time for each operation from now on.
    pub fn set_deadline(&mut self, deadline: Duration) {
        self.deadline = deadline;
    }

    /// Sends all further reads, writes and transactions to `node` only, in order to observe that node.
    ///
    /// Each gets one attempt, which may take the whole deadline. A refusal or a failed connection attempt
    /// fails at once, and a write whose reply is lost is unknown. Fetching the shard map and opening a
    /// session still use any node.
    pub fn pin(&mut self, node: NodeId) {
        self.caller.pinned = Some(node);
    }

    fn read(
        &mut self,
        retry: &mut RetryState,
        key: &[u8],
        level: ReadLevel,
    ) -> Result<(NodeId, Reply), Stop> {
        let shard = self.caller.shard(retry, key)?;
        let router = &self.caller.router;
        let target = match level {
            ReadLevel::Linearizable => Target::Leader(shard),
            // Only the group's members can serve the read.
            ReadLevel::Follower | ReadLevel::Stale
                if router.group(shard).is_some_and(|group| {
                    router.is_on_subset(group) && !router.prefers_member_of(group, Instant::now())
                }) =>
            {
                Target::Leader(shard)
            }
            ReadLevel::Follower | ReadLevel::Stale => Target::Any,
        };
        self.caller.send(retry, target, RequestBody::Read { key: key.to_vec(), level })
    }

    fn write_expecting_version(&mut self, key: &[u8], op: &WriteOp) -> Result<Written, ClientError> {
        self.write(key, op).map(|(node, reply)| written(node, &reply))
    }

    fn write(&mut self, key: &[u8], op: &WriteOp) -> Result<(NodeId, Reply), ClientError> {
        check_length("key", key, KEY_BYTES_MAX)?;
        let mut retry = RetryState::new(Instant::now(), self.deadline);
        loop {
            match self.write_in_session(&mut retry, key, op) {
                Ok(answer) => return Ok(answer),
                // No attempt can have taken effect, so retrying in a new session is safe.
                Err(Stop::SessionLost { .. }) if !retry.may_be_received => {}
                Err(stop) => return Err(retry.error(stop, Instant::now())),
            }
            if let Err(stop) = self.caller.pause(&mut retry) {
                return Err(retry.error(stop, Instant::now()));
            }
        }
    }

    /// Executes the write in its shard's session, and drops the session if it has expired.
    fn write_in_session(
        &mut self,
        retry: &mut RetryState,
        key: &[u8],
        op: &WriteOp,
    ) -> Result<(NodeId, Reply), Stop> {
        let shard = self.caller.shard(retry, key)?;
        let (session, sequence) = self.next_sequence(retry, shard)?;
        // Writes are sequential, so all earlier ones are answered or abandoned.
        let settled = sequence - 1;
        let body = RequestBody::Write { session, sequence, settled, key: key.to_vec(), op: op.clone() };
        let outcome = self.caller.send(retry, Target::Leader(shard), body);
        if mutant("sequence-reused-after-timeout") && outcome.is_err() {
            self.sessions.insert(shard, Session { id: session, sequence });
        }
        retry.may_be_received |= mutant("control-failure-reported-as-unknown");
        if let Err(Stop::SessionLost { .. }) = outcome {
            self.sessions.remove(&shard);
        }
        outcome
    }

    /// A session of the shard, and a sequence number that was never used in it.
    fn next_sequence(&mut self, retry: &mut RetryState, shard: ShardId) -> Result<(SessionId, u64), Stop> {
        if !self.sessions.contains_key(&shard) {
            let opened = self.caller.send(retry, Target::Leader(shard), RequestBody::OpenSession { shard });
            // A lost `OpenSession` affects no key, and an unused session expires.
            retry.may_be_received = false;
            let (_, Reply::SessionOpened(id)) = opened? else {
                unreachable!("the reply's type matches the request")
            };
            self.sessions.insert(shard, Session { id, sequence: 1 });
        }
        let session = self.sessions.get_mut(&shard).expect("the session is open");
        let sequence = session.sequence;
        session.sequence += 1;
        Ok((session.id, sequence))
    }
}

/// Fetches one node's status, without retrying.
///
/// # Errors
/// [`ClientError::Node`] without a valid reply in time, [`ClientError::Config`] for an invalid address.
pub fn status(address: &str, timeout: Duration) -> Result<NodeStatus, ClientError> {
    check_address(address)?;
    let failed = |reason| ClientError::Node { address: address.to_owned(), reason };
    let started = Instant::now();
    let (mut link, _) = Link::dial(address, Expect::default(), timeout).map_err(failed)?;
    let request = Request { id: 1, epoch: 0, body: RequestBody::Status };
    match link.call(&request, GroupId(0), timeout.saturating_sub(started.elapsed()), started + timeout) {
        Ok(answer) => match answer.reply {
            Reply::Status(status) => Ok(*status),
            reply => Err(failed(LinkError::Protocol(format!("expected a status, got {reply:?}")))),
        },
        Err(CallError::NotSent(reason) | CallError::Lost(reason)) => Err(failed(reason)),
    }
}

/// Performs the handshake with one node and returns its reply.
///
/// # Errors
/// As [`status`].
pub fn welcome(address: &str, timeout: Duration) -> Result<Welcome, ClientError> {
    check_address(address)?;
    match Link::dial(address, Expect::default(), timeout) {
        Ok((_, welcome)) => Ok(welcome),
        Err(reason) => Err(ClientError::Node { address: address.to_owned(), reason }),
    }
}

fn written(node: NodeId, reply: &Reply) -> Written {
    match *reply {
        Reply::Written { created, replaced } => Written { created, replaced, node },
        _ => unreachable!("the reply's type matches the request"),
    }
}

pub(crate) fn check_length(what: &str, bytes: &[u8], limit: usize) -> Result<(), ClientError> {
    if bytes.len() <= limit {
        return Ok(());
    }
    let wide = |count: usize| u64::try_from(count).expect("a length fits 64 bits");
    Err(ClientError::TooLong { what: what.to_owned(), bytes: wide(bytes.len()), limit: wide(limit) })
}
