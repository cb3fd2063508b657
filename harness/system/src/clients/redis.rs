//! Redis over RESP2. With Sentinel, the client asks its own node's Sentinel for the master and confirms the
//! master's role before using it.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_history::{Answer, Call, Value};

use super::{Connection, Json, Keys, NodeClient, Op, Socket, element, mismatch, reject, text, unsupported};

/// The name under which the preset's Sentinel monitors the master.
const MASTER: &str = "ordeal";
/// How long the master's address is cached. This stands in for a subscription to `+switch-master`.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(100);
/// Errors that Redis returns instead of executing a command.
const REJECTIONS: [&str; 4] = ["READONLY", "NOREPLICAS", "LOADING", "MASTERDOWN"];
/// Sets the key to `ARGV[1]` if it equals `ARGV[2]`, or if both are absent. Returns the previous value.
const CAS: &str = "local old = redis.call('GET', KEYS[1]) \
                   if old == (ARGV[2] or false) then redis.call('SET', KEYS[1], ARGV[1]) end return old";

pub(super) struct Redis {
    pub(super) master_name: String,
    master: Connection,
    sentinel: Option<Connection>,
    discovered: Option<Instant>,
}

impl Redis {
    pub(super) fn new(master: Connection, sentinel: Option<Connection>) -> Redis {
        Redis { master_name: MASTER.to_owned(), master, sentinel, discovered: None }
    }

    fn with_master<T>(
        &mut self,
        deadline: Instant,
        exchange: impl FnOnce(&mut Socket) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.discover(deadline).or_else(|error| reject(format!("Sentinel: {error:#}")))?;
        self.master.with(deadline, confirm_master, exchange)
    }

    fn discover(&mut self, deadline: Instant) -> anyhow::Result<()> {
        let is_fresh = self.discovered.is_some_and(|at| at.elapsed() < DISCOVERY_INTERVAL);
        let Some(sentinel) = self.sentinel.as_mut().filter(|_| !is_fresh) else { return Ok(()) };
        let name = &self.master_name;
        let query_master =
            |socket: &mut Socket| command(socket, &["SENTINEL", "get-master-addr-by-name", name]);
        let [ip, port] = &sentinel.with(deadline, |_| Ok(()), query_master)?[..] else {
            bail!("no master is named `{name}`");
        };
        let address = SocketAddr::new(ip.parse()?, port.parse()?);
        if address != self.master.address {
            self.master = Connection::to(address);
        }
        self.discovered = Some(Instant::now());
        Ok(())
    }
}

impl NodeClient for Redis {
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        self.with_master(deadline, |socket| match call {
            Call::Read => Ok(Answer::Value(command(socket, &["GET", key])?.pop())),
            Call::Write(value) => command(socket, &["SET", key, value]).map(|_| Answer::Done),
            Call::Append(value) => command(socket, &["APPEND", key, value]).map(|_| Answer::Done),
            Call::Delete => command(socket, &["DEL", key]).map(|_| Answer::Done),
            Call::Cas { expected, new } => {
                let mut words = vec!["EVAL", CAS, "1", key, new];
                words.extend(expected.as_deref());
                let old = command(socket, &words)?.pop();
                Ok(if old == *expected { Answer::CasDone } else { mismatch(old) })
            }
            Call::Txn(_) => unsupported(),
        })
    }

    fn invoke(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<Json> {
        let (key, argument) = (op.key_str(), &op.value.to_string());
        let mut run = |words: &[&str]| self.with_master(deadline, |socket| command(socket, words));
        match (op.workload(), op.f.as_str()) {
            ("set", "add") => run(&["SADD", key, argument]).map(|_| Json::Null),
            ("set", "read") => Ok(run(&["SMEMBERS", key])?.iter().map(|it| element(it.as_bytes())).collect()),
            ("counter", "add") => run(&["INCRBY", key, argument]).map(|_| Json::Null),
            ("counter", "read") => {
                Ok(run(&["GET", key])?.pop().map_or(Ok(0), |sum| sum.parse::<i64>())?.into())
            }
            _ => op.emulate(Keys(&mut |key, call| self.call(key, call, deadline))),
        }
    }

    fn remove_keys(&mut self, prefix: &str, deadline: Instant) -> anyhow::Result<bool> {
        self.with_master(deadline, |socket| {
            let mut cursor = Value::from("0");
            loop {
                let page =
                    command(socket, &["SCAN", &cursor, "MATCH", &format!("{prefix}*"), "COUNT", "1000"])?;
                let (next, keys) = page.split_first().context("the reply lacks a cursor")?;
                if !keys.is_empty() {
                    command(
                        socket,
                        &Vec::from_iter(["DEL"].into_iter().chain(keys.iter().map(Value::as_str))),
                    )?;
                }
                cursor = next.clone();
                if cursor.as_str() == "0" {
                    return Ok(true);
                }
            }
        })
    }

    fn redirected_to(&self) -> Option<IpAddr> {
        Some(self.master.address.ip())
    }
}

fn confirm_master(socket: &mut Socket) -> anyhow::Result<()> {
    let role = command(socket, &["ROLE"])?;
    ensure!(role.first().is_some_and(|role| role.as_str() == "master"), "the server is a replica");
    Ok(())
}

/// Sends a command and returns the scalars of its reply, with arrays flattened and nulls left out.
fn command(socket: &mut Socket, words: &[&str]) -> anyhow::Result<Vec<Value>> {
    let mut request = format!("*{}\r\n", words.len());
    request.extend(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())));
    socket.send(request.as_bytes())?;
    let (mut values, mut pending) = (Vec::new(), 1u64);
    while pending > 0 {
        pending -= 1;
        match socket.line()?.split_at_checked(1).context("the reply is not RESP")? {
            ("+" | ":", value) => values.push(value.into()),
            ("$" | "*", "-1") => {}
            ("$", length) => {
                values.push(text(&socket.exactly(length.parse()?)?));
                socket.line()?;
            }
            ("*", count) => pending += u64::from(count.parse::<u32>()?),
            ("-", error) if REJECTIONS.iter().any(|code| error.starts_with(code)) => return reject(error),
            (_, error) => bail!("{error}"),
        }
    }
    Ok(values)
}
