//! Readiness and leader probes: a TCP exchange, an HTTP request, a command, or a line of the node's log.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde::Deserialize;

use super::file::{Argv, Pattern};
use super::socket::Socket;
use super::template::Scope;
use super::{child, excerpt};

/// How long a TCP probe waits for more bytes once the reply has begun.
const QUIET_TIME: Duration = Duration::from_millis(20);
const REPLY_BYTES_MAX: usize = 64 << 10;

/// A `[ready]` or `[leader]` table. The default only connects to the client port.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Probe {
    port: Option<String>,
    send: Option<String>,
    http: Option<String>,
    body: Option<String>,
    command: Option<Argv>,
    pub(super) log: Option<Pattern>,
    expect: Option<Pattern>,
    pub(super) term: Option<Pattern>,
}

/// The reply of a node that could be reached.
pub(super) struct Reply {
    text: String,
    /// The HTTP status or exit status, if it signals a failure.
    failure: Option<String>,
}

impl Probe {
    pub(super) fn validate(&self, ports: &BTreeMap<String, NonZeroU16>) -> anyhow::Result<()> {
        let kinds = [self.send.is_some(), self.http.is_some(), self.command.is_some(), self.log.is_some()];
        ensure!(kinds.iter().filter(|&&set| set).count() <= 1, "use only one of send, http, command and log");
        ensure!(self.body.is_none() || self.http.is_some(), "`body` needs `http`");
        ensure!(self.send.is_none() || self.expect.is_some(), "`send` needs `expect`");
        ensure!(self.log.is_none() || self.expect.is_none(), "`log` is a pattern and takes no `expect`");
        ensure!(
            self.http.as_ref().is_none_or(|path| path.starts_with('/')),
            "`http` is a path, like /health"
        );
        ensure!(ports.contains_key(self.port()), "port {:?} is not declared in [ports]", self.port());
        Ok(())
    }

    pub(super) fn validate_as_leader(&self) -> anyhow::Result<()> {
        ensure!(
            self.send.is_some() || self.http.is_some() || self.command.is_some(),
            "use one of send, http and command"
        );
        Ok(())
    }

    /// Renders the templates without contacting a node.
    pub(super) fn dry_run(&self, scope: &Scope<'_>) -> anyhow::Result<()> {
        for template in [&self.send, &self.http, &self.body].into_iter().flatten() {
            scope.render(template)?;
        }
        self.command.iter().try_for_each(|argv| scope.command(argv, &BTreeMap::new()).map(drop))
    }

    /// Probes the node at `ip`. An error means that the node did not reply.
    pub(super) fn ask(&self, scope: &Scope<'_>, ip: IpAddr, timeout: Duration) -> anyhow::Result<Reply> {
        if let Some(argv) = &self.command {
            let (status, text) = child::output(scope.command(argv, &BTreeMap::new())?, timeout)?;
            return Ok(Reply { text, failure: (!status.success()).then(|| status.to_string()) });
        }
        let address = SocketAddr::new(ip, scope.file.ports[self.port()].get());
        let socket = Socket::connect(address, Instant::now() + timeout);
        let mut socket = socket.with_context(|| format!("connect to {address}"))?;
        if let Some(path) = &self.http {
            let body = self.body.as_ref().map(|body| scope.render(body)).transpose()?;
            let path = scope.render(path)?;
            let (status, body) =
                socket.http(&path, body.as_deref()).with_context(|| format!("http://{address}{path}"))?;
            let failure = (!(200..300).contains(&status)).then(|| format!("HTTP status {status}"));
            return Ok(Reply { text: String::from_utf8_lossy(&body).into_owned(), failure });
        }
        if let Some(request) = &self.send {
            socket.send(scope.render(request)?.as_bytes())?;
        }
        let mut reply = Reply { text: String::new(), failure: None };
        let mut buffer = [0; 4096];
        while self.check(&reply).is_err() && reply.text.len() < REPLY_BYTES_MAX {
            match socket.read(&mut buffer) {
                Err(error) if reply.text.is_empty() => return Err(error).context(format!("read {address}")),
                Ok(0) | Err(_) => break,
                Ok(count) => reply.text += &String::from_utf8_lossy(&buffer[..count]),
            }
            socket.set_deadline(socket.deadline().min(Instant::now() + QUIET_TIME));
        }
        Ok(reply)
    }

    /// Checks that a reply is positive. Groups named `node` and `leader` must capture the same text.
    pub(super) fn check(&self, reply: &Reply) -> anyhow::Result<()> {
        if let Some(failure) = &reply.failure {
            anyhow::bail!("{failure}: {}", excerpt(&reply.text));
        }
        let Some(Pattern(expect)) = &self.expect else { return Ok(()) };
        let matches = expect.captures(&reply.text).is_some_and(|found| {
            let pair = found.name("node").zip(found.name("leader"));
            pair.is_none_or(|(node, leader)| node.as_str() == leader.as_str())
        });
        ensure!(matches, "the reply {} does not match {:?}", excerpt(&reply.text), expect.as_str());
        Ok(())
    }

    /// Extracts the term, which is decimal or starts with `0x`.
    pub(super) fn term(&self, reply: &Reply) -> Option<u64> {
        let digits = self.term.as_ref()?.0.captures(&reply.text)?.get(1)?.as_str();
        digits.strip_prefix("0x").map_or_else(|| digits.parse(), |hex| u64::from_str_radix(hex, 16)).ok()
    }

    fn port(&self) -> &str {
        self.port.as_deref().unwrap_or("client")
    }
}
