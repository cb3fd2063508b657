//! Clients of external systems: six built-in protocols, and a process that speaks JSON lines.
//!
//! No client ever resends a write. An operation has *failed* only if its write was never sent or the server
//! definitely rejected it. After any other error its outcome is *unknown*.

pub(crate) mod adapters;
pub(crate) mod etcd;
pub(crate) mod http_request;
mod json;
mod nats;
mod postgres;
pub(crate) mod process;
mod redis;
pub(crate) mod socket;
mod zookeeper;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_client::wire::NodeId;
use ordeal_history::{Answer, Call, Claim, Outcome, Value};

use self::etcd::gateway::Login;
use self::socket::Socket;
use crate::file::schema::Builtin;
use crate::file::template::{Hosts, Scope};
use crate::op::{Client, Completion, Keys, Op, Rejected, Value as Json, reject, unsupported};
use crate::{RoundRobin, SystemClient};

const LOGIN_OPTIONS: [&str; 2] = ["user", "password"];

/// The session that a client takes from node to node.
pub(crate) type SharedSession = Arc<Mutex<zookeeper::Session>>;

/// A client of one node. It connects on first use, and again after an error.
pub(crate) trait NodeClient: Send {
    /// Performs one operation. An error means an unknown outcome, unless it is a [`Rejected`].
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer>;

    /// Performs an operation that is not a key-value call. By default it is emulated with such calls.
    fn invoke(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<Json> {
        op.emulate(Keys(&mut |key, call| self.call(key, call, deadline)))
    }

    /// Removes all keys that begin with a prefix of letters, digits and `-`. Returns false if it cannot.
    fn remove_keys(&mut self, _prefix: &str, _deadline: Instant) -> anyhow::Result<bool> {
        Ok(false)
    }

    /// As [`Client::set_paused`].
    fn set_paused(&mut self, _is_paused: bool) {}

    /// Returns the server that answered, if the node directed the client to another.
    fn redirected_to(&self) -> Option<IpAddr> {
        None
    }
}

/// A [`NodeClient`] as a client of any workload.
pub(crate) struct Adapter {
    pub(crate) client: Box<dyn NodeClient>,
    pub(crate) hosts: Hosts,
}

/// A client of any workload as a key-value client.
pub(crate) struct Calls {
    pub(crate) client: RoundRobin,
    pub(crate) timeout: Duration,
}

/// A connection that is opened on demand and discarded when a reply may be outstanding.
struct Connection {
    address: SocketAddr,
    socket: Option<Socket>,
}

impl Builtin {
    /// Returns the workloads that the client can run, besides those that are emulated with its key-value calls, or
    /// `None` if that is up to the server.
    pub(crate) fn workloads(self) -> Option<&'static [&'static str]> {
        Some(match self {
            Builtin::Etcd => &["mixed", "register", "cas", "append", "bank", "lock", "watch", "listing"],
            Builtin::Redis | Builtin::Zookeeper => &["mixed", "register", "cas", "append"],
            Builtin::Postgres => &["list-append", "mixed", "register", "cas", "append", "bank"],
            Builtin::Nats => &["log", "queue", "set"],
            Builtin::Json => return None,
        })
    }

    /// Creates a client of the node at `ip`, without connecting. Any object that it needs besides the keys of its operations
    /// is named with `key_prefix`.
    pub(crate) fn client(
        self,
        scope: &Scope<'_>,
        ip: IpAddr,
        session: &SharedSession,
        key_prefix: &str,
    ) -> anyhow::Result<Box<dyn NodeClient>> {
        let mut options: BTreeMap<String, String> = scope.file.client.options.clone();
        let mut choose = |name: &str, choices: &[&'static str]| {
            let Some(template) = options.remove(name) else { return Ok(choices[0]) };
            let value = scope.render(&template)?;
            let choice = choices.iter().copied().find(|choice| *choice == value);
            choice.with_context(|| format!("option `{name}` is {value:?}, expected {}", choices.join(" or ")))
        };
        let connect = |port| scope.file.ports.get(port).map(|port| Connection::to((ip, port.get()).into()));
        let connection = connect("client").context("no client port")?;
        let client: Box<dyn NodeClient> = match self {
            Builtin::Etcd => {
                let serializable = choose("reads", &["linearizable", "serializable"])? == "serializable";
                let is_requested = choose("progress", &["periodic", "requested"])? == "requested";
                options.retain(|name, _| !LOGIN_OPTIONS.contains(&name.as_str()));
                let client = etcd::Etcd::new(connection, serializable).requesting_progress(is_requested);
                Box::new(client.with_login(etcd_login(scope)?))
            }
            Builtin::Redis => {
                let mut client = redis::Redis::new(connection, connect("sentinel"));
                if let Some(template) = options.remove("master") {
                    client.master_name = scope.render(&template)?;
                }
                Box::new(client)
            }
            Builtin::Zookeeper => {
                let sync = choose("reads", &["sync", "local"])? == "sync";
                Box::new(zookeeper::ZooKeeper {
                    server: connection.address,
                    sync,
                    root: format!("/{key_prefix}"),
                    session: Arc::clone(session),
                })
            }
            Builtin::Postgres => {
                let level = choose("isolation", &["serializable", "repeatable-read", "read-committed"])?;
                let has_long_transactions = choose("transactions", &["short", "long"])? == "long";
                // The end of a run may leave one prepared, which would hold back the vacuum of a cluster that stays up.
                let has_long_transactions = has_long_transactions && key_prefix.is_empty();
                Box::new(postgres::Postgres::new(connection, level.replace('-', " "), has_long_transactions))
            }
            Builtin::Json => Box::new(json::JsonLines::new(connection, scope.file.client.emulate.clone())),
            Builtin::Nats => {
                let replicas: usize = choose("replicas", &["3", "5"])?.parse()?;
                let reads_replicas = choose("reads", &["leader", "replica"])? == "replica";
                Box::new(
                    nats::Nats::new(connection, replicas.min(scope.node_count()))
                        .reading_replicas(reads_replicas)
                        .with_stream_prefix(key_prefix),
                )
            }
        };
        ensure!(options.is_empty(), "unknown options {:?}", Vec::from_iter(options.keys()));
        Ok(client)
    }
}

impl Client for Adapter {
    fn invoke(&mut self, op: &Op, deadline: Instant) -> Completion {
        let result = match op.call() {
            Some(call) => (self.client.call(op.key_str(), call, deadline))
                .map(|answer| Completion::Answered(answer, Claim::default())),
            None => self.client.invoke(op, deadline).map(Completion::Ok),
        };
        result.unwrap_or_else(|error| Completion::of_error(&error))
    }

    fn set_paused(&mut self, is_paused: bool) {
        self.client.set_paused(is_paused);
    }

    fn node(&self) -> Option<NodeId> {
        let mut nodes = self.hosts.iter().filter(|(_, ip)| Some(**ip) == self.client.redirected_to());
        // Nodes that are already running may share an address.
        if let (Some((node, _)), None) = (nodes.next(), nodes.next()) { Some(*node) } else { None }
    }
}

impl SystemClient for Calls {
    fn call(&mut self, key: &str, call: &Call) -> (Outcome, Option<NodeId>) {
        let completion = self.client.invoke(&Op::of_call(key, call.clone()), Instant::now() + self.timeout);
        (completion.outcome(), self.client.node())
    }
}

impl Connection {
    fn to(address: SocketAddr) -> Connection {
        Connection { address, socket: None }
    }

    /// Runs `exchange`, after connecting and running `handshake` if necessary.
    fn with<T>(
        &mut self,
        deadline: Instant,
        handshake: impl FnOnce(&mut Socket) -> anyhow::Result<()>,
        exchange: impl FnOnce(&mut Socket) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let open = || {
            let mut socket = Socket::connect(self.address, deadline)?;
            handshake(&mut socket).map(|()| socket)
        };
        let idle = self.socket.take().and_then(|mut socket| socket.is_idle().then_some(socket));
        let mut socket = idle.map_or_else(open, Ok).or_else(|error| reject(format!("connect: {error:#}")))?;
        socket.set_deadline(deadline);
        let result = exchange(&mut socket);
        if result.as_ref().err().is_none_or(anyhow::Error::is::<Rejected>) {
            self.socket = Some(socket);
        }
        result
    }
}

/// Returns the user as whom the client and the probes of etcd log in, if its options name one.
pub(crate) fn etcd_login(scope: &Scope<'_>) -> anyhow::Result<Option<Login>> {
    match LOGIN_OPTIONS.map(|name| scope.file.client.options.get(name)) {
        [Some(user), Some(password)] => {
            Ok(Some(Login { user: scope.render(user)?, password: scope.render(password)? }))
        }
        [None, None] => Ok(None),
        _ => bail!("the options `user` and `password` belong together\nhint: give both, or neither"),
    }
}

/// The answer to a compare-and-set that atomically found another value.
fn mismatch(found: Option<Value>) -> Answer {
    if found.is_some() { Answer::CasFailed(found) } else { Answer::CasFailedAbsent }
}

/// Clients write only text, so the checker will report any other bytes as a value that was never written.
fn text(bytes: &[u8]) -> Value {
    String::from_utf8_lossy(bytes).into_owned().into()
}

/// Parses a stored integer. Anything else stays text, which the checker will report as never written.
fn element(bytes: &[u8]) -> Json {
    let text = String::from_utf8_lossy(bytes);
    text.parse::<i64>().map_or_else(|_| text.as_ref().into(), Json::from)
}

/// Returns an argument of an operation as an integer.
fn integer(argument: &Json) -> anyhow::Result<i64> {
    argument.as_i64().map_or_else(|| reject(format!("the argument {argument} is not an integer")), Ok)
}

/// Removes `count` bytes from the front of a message.
fn take<'a>(message: &mut &'a [u8], count: usize) -> anyhow::Result<&'a [u8]> {
    message.split_off(..count).context("truncated reply")
}

/// Removes a big-endian integer from the front of a message.
fn take_i32(message: &mut &[u8]) -> anyhow::Result<i32> {
    Ok(i32::from_be_bytes(take(message, 4)?.try_into()?))
}

#[cfg(test)]
mod tests;
