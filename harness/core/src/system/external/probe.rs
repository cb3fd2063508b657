//! A question or request to one node: a TCP exchange, an HTTP request, a command, a request to the client process,
//! or a search of the node's log. Probes and admin steps have this one form.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use regex_lite::Regex;
use serde::Deserialize;
use serde_json::Value as Json;

use super::file::{Argv, Pattern, SystemFile, Timeout};
use super::socket::Socket;
use super::template::{self, Scope};
use super::{ExternalSystem, child, excerpt};
use crate::node_id::NodeId;

/// How long a TCP probe waits for more bytes once the reply has begun.
const QUIET_TIME: Duration = Duration::from_millis(20);
const REPLY_BYTES_MAX: usize = 64 << 10;

/// A table such as `[ready]` or `[leader]`. The default only connects to the client port.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Probe {
    port: Option<String>,
    send: Option<String>,
    http: Option<String>,
    body: Option<String>,
    command: Option<Argv>,
    client: Option<String>,
    pub(super) log: Option<Expected>,
    expect: Option<Expected>,
    pub(super) term: Option<Expected>,
    timeout: Option<Timeout>,
}

/// A regular expression that may be a template.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
pub(super) enum Expected {
    Fixed(Regex),
    Template(String),
}

/// The reply of a node that could be reached.
pub(super) struct Reply {
    pub(super) text: String,
    /// The HTTP status, exit status or answer, if it signals a failure.
    failure: Option<String>,
    expect: Option<Regex>,
}

impl Probe {
    pub(super) fn validate(&self, file: &SystemFile) -> anyhow::Result<()> {
        let kinds = self.requests() + usize::from(self.log.is_some());
        ensure!(kinds <= 1, "use only one of send, http, command, client and log");
        ensure!(
            self.body.is_none() || self.http.is_some() || self.client.is_some(),
            "`body` needs `http` or `client`"
        );
        ensure!(self.send.is_none() || self.expect.is_some(), "`send` needs `expect`");
        ensure!(self.log.is_none() || self.expect.is_none(), "`log` is a pattern and takes no `expect`");
        ensure!(
            self.client.is_none() || file.client.command.is_some(),
            "`client` needs a `command` in [client]"
        );
        ensure!(self.client.as_deref() != Some(""), "`client` is the `f` of a request, like \"role\"");
        ensure!(self.timeout.is_none_or(|timeout| !timeout.0.is_zero()), "`timeout` is zero");
        ensure!(
            self.http.as_ref().is_none_or(|path| path.starts_with('/')),
            "`http` is a path, like /health"
        );
        ensure!(file.ports.contains_key(self.port()), "port {:?} is not declared in [ports]", self.port());
        Ok(())
    }

    pub(super) fn validate_as_request(&self, file: &SystemFile) -> anyhow::Result<()> {
        self.validate(file)?;
        ensure!(self.requests() == 1, "use one of send, http, command and client");
        Ok(())
    }

    pub(super) fn validate_as_gauge(&self, file: &SystemFile) -> anyhow::Result<()> {
        if self.log.is_some() { self.validate(file) } else { self.validate_as_request(file) }
    }

    /// Renders the templates without contacting a node. Returns the names of the groups of `expect`.
    pub(super) fn dry_run(&self, scope: &Scope<'_>) -> anyhow::Result<Vec<String>> {
        for template in [&self.send, &self.http, &self.body].into_iter().flatten() {
            scope.render(template)?;
        }
        [&self.log, &self.term]
            .into_iter()
            .flatten()
            .try_for_each(|pattern| pattern.regex(scope).map(drop))?;
        let expect = self.expect.as_ref().map(|pattern| pattern.regex(scope)).transpose()?;
        self.command.iter().try_for_each(|argv| scope.command(argv, &BTreeMap::new()).map(drop))?;
        Ok(expect.iter().flat_map(|regex| regex.capture_names().flatten()).map(str::to_owned).collect())
    }

    /// Extracts the term from a reply.
    pub(super) fn term(&self, scope: &Scope<'_>, reply: &Reply) -> Option<u64> {
        number(self.term.as_ref()?.regex(scope).ok()?.captures(&reply.text)?.get(1)?.as_str())
    }

    fn requests(&self) -> usize {
        let kinds = [self.send.is_some(), self.http.is_some(), self.command.is_some(), self.client.is_some()];
        kinds.into_iter().filter(|&is_set| is_set).count()
    }

    fn port(&self) -> &str {
        self.port.as_deref().unwrap_or("client")
    }
}

impl ExternalSystem {
    /// Sends a probe to `node`, within its own time limit or else `timeout`. An error means that there was no
    /// reply.
    pub(super) fn run_probe(
        &self,
        probe: &Probe,
        node: NodeId,
        scope: &Scope<'_>,
        timeout: Duration,
    ) -> anyhow::Result<Reply> {
        let timeout = probe.timeout.map_or(timeout, |own| own.0);
        let expect = probe.expect.as_ref().map(|pattern| pattern.regex(scope)).transpose()?;
        let body = probe.body.as_ref().map(|body| scope.render(body)).transpose()?;
        if let Some(argv) = &probe.command {
            let (status, text) = child::output(scope.command(argv, &BTreeMap::new())?, timeout)?;
            return Ok(Reply { text, failure: (!status.success()).then(|| status.to_string()), expect });
        }
        if let Some(function) = &probe.client {
            let value = self.query_client(node, function, body, timeout)?;
            let failure = (value == Json::Bool(false)).then(|| "the client answered".to_owned());
            return Ok(Reply {
                text: value.as_str().map_or_else(|| value.to_string(), str::to_owned),
                failure,
                expect,
            });
        }
        let address = SocketAddr::new(self.hosts()?[&node], scope.file.ports[probe.port()].get());
        let socket = Socket::connect(address, Instant::now() + timeout);
        let mut socket = socket.with_context(|| format!("connect to {address}"))?;
        if let Some(path) = &probe.http {
            let path = scope.render(path)?;
            let (status, body) =
                socket.http(&path, body.as_deref()).with_context(|| format!("http://{address}{path}"))?;
            let failure = (!(200..300).contains(&status)).then(|| format!("HTTP status {status}"));
            return Ok(Reply { text: String::from_utf8_lossy(&body).into_owned(), failure, expect });
        }
        if let Some(request) = &probe.send {
            socket.send(scope.render(request)?.as_bytes())?;
        }
        let mut reply = Reply { text: String::new(), failure: None, expect };
        let mut buffer = [0; 4096];
        while reply.check().is_err() && reply.text.len() < REPLY_BYTES_MAX {
            match socket.read(&mut buffer) {
                Err(error) if reply.text.is_empty() => return Err(error).context(format!("read {address}")),
                Ok(0) | Err(_) => break,
                Ok(count) => reply.text += &String::from_utf8_lossy(&buffer[..count]),
            }
            socket.set_deadline(socket.deadline().min(Instant::now() + QUIET_TIME));
        }
        Ok(reply)
    }
}

impl Reply {
    /// Checks that the reply is positive. Groups named `node` and `leader` must capture the same text.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        self.check_status()?;
        let Some(expect) = &self.expect else { return Ok(()) };
        let matches = expect.captures(&self.text).is_some_and(|found| {
            let pair = found.name("node").zip(found.name("leader"));
            pair.is_none_or(|(node, leader)| node.as_str() == leader.as_str())
        });
        ensure!(matches, "the reply {} does not match {:?}", excerpt(&self.text), expect.as_str());
        Ok(())
    }

    /// Checks the status alone, unless that is all that the probe looks at.
    pub(super) fn check_answered(&self) -> anyhow::Result<()> {
        if self.expect.is_some() { self.check_status() } else { Ok(()) }
    }

    /// Adds what the named groups of `expect` captured to the variables.
    pub(super) fn bind<'a>(&self, scope: Scope<'a>) -> Scope<'a> {
        let Some((expect, found)) = self.expect.as_ref().and_then(|it| Some((it, it.captures(&self.text)?)))
        else {
            return scope;
        };
        let text = |name| found.name(name).map_or("", |group| group.as_str());
        expect.capture_names().flatten().fold(scope, |scope, name| scope.with(name, text(name)))
    }

    /// Returns the number in the first group of `expect` or, without one, in the whole reply.
    pub(super) fn number(&self) -> Option<u64> {
        self.check_status().ok()?;
        match &self.expect {
            Some(expect) => number(expect.captures(&self.text)?.get(1)?.as_str()),
            None => number(self.text.trim()),
        }
    }

    fn check_status(&self) -> anyhow::Result<()> {
        self.failure.as_ref().map_or(Ok(()), |failure| anyhow::bail!("{failure}: {}", excerpt(&self.text)))
    }
}

impl Expected {
    pub(super) fn regex(&self, scope: &Scope<'_>) -> anyhow::Result<Regex> {
        match self {
            Expected::Fixed(regex) => Ok(regex.clone()),
            Expected::Template(template) => scope.pattern(template),
        }
    }
}

impl TryFrom<String> for Expected {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        // A regular expression such as `\{{2}` only looks like a template.
        if template::has_tags(&text) && (template::compiles(&text) || Regex::new(&text).is_err()) {
            return Ok(Expected::Template(text));
        }
        Pattern::try_from(text).map(|pattern| Expected::Fixed(pattern.0))
    }
}

/// Parses a number that is decimal or starts with `0x`.
pub(super) fn number(digits: &str) -> Option<u64> {
    digits.strip_prefix("0x").map_or_else(|| digits.parse(), |hex| u64::from_str_radix(hex, 16)).ok()
}
