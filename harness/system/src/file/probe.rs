//! A question or request to one node: an exchange on a socket, an HTTP request, a command, a request to the client process,
//! or a search of the node's log. Probes and admin steps have this one form.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::sandbox::command::Launch;
use ordeal_output::secrets;
use ordeal_output::secrets::Foreign;
use regex_lite::Regex;
use serde_json::Value as Json;
use socket2::{Domain, Type};

use super::attachment::Attachment;
use super::child;
use super::clients::Clients;
use super::launch::{NodeProcess, Programs};
use super::output::Output;
use super::probe_spec::{Expected, Probe};
use super::roles::Layout;
use super::schema::{Builtin, SystemFile};
use super::template::Scope;
use crate::clients::etcd::gateway::Session;
use crate::clients::etcd_login;
use crate::clients::http_request::HttpRequest;
use crate::clients::socket::Socket;

/// How long a TCP probe waits for more bytes once the reply has begun.
const QUIET_TIME: Duration = Duration::from_millis(20);
/// The same for a reply that has paused within a line, of which more is likely to come.
const MID_LINE_QUIET_TIME: Duration = Duration::from_millis(200);
const REPLY_BYTES_MAX: usize = 64 << 10;

/// The reply of a node that could be reached.
pub(super) struct Reply {
    pub(super) text: Foreign,
    /// The HTTP status, exit status or answer, if it signals a failure.
    failure: Option<String>,
    expect: Option<Regex>,
}

impl Probe {
    /// Renders the templates without contacting a node. Returns the names of the groups of `expect`.
    pub(super) fn dry_run(&self, scope: &Scope<'_>) -> anyhow::Result<Vec<String>> {
        for template in [&self.send, &self.body, &self.socket].into_iter().flatten() {
            scope.render(template)?;
        }
        self.http_request(scope, None)?;
        for pattern in [&self.log, &self.term].into_iter().flatten() {
            pattern.regex(scope)?;
        }
        let expect = self.expect.as_ref().map(|pattern| pattern.regex(scope)).transpose()?;
        self.command.iter().try_for_each(|argv| scope.command(argv, &BTreeMap::new()).map(drop))?;
        if let Some(argv) = &self.exec {
            match scope.file.image.is_some() || scope.file.lists_nodes() {
                true => _ = scope.words(argv)?,
                false => _ = scope.command(argv, &BTreeMap::new())?,
            }
        }
        Ok(expect.iter().flat_map(|regex| regex.capture_names().flatten()).map(str::to_owned).collect())
    }

    /// Renders its HTTP request, if it has one. The `body` is rendered already.
    fn http_request(&self, scope: &Scope<'_>, body: Option<String>) -> anyhow::Result<Option<HttpRequest>> {
        let Some(path) = &self.http else { return Ok(None) };
        let mut request = HttpRequest::new(scope.render(path)?, body);
        if let Some(method) = &self.method {
            request.set_method(&scope.render(method)?).context("`method`")?;
        }
        for (name, value) in &self.headers {
            request.set_header(name, &scope.render(&value.0)?).context("`headers`")?;
        }
        Ok(Some(request))
    }

    /// Extracts the term from a reply.
    pub(super) fn term(&self, scope: &Scope<'_>, reply: &Reply) -> Option<u64> {
        number(self.term.as_ref()?.regex(scope).ok()?.captures(reply.text.unmasked())?.get(1)?.as_str())
    }
}

/// Sends probes.
#[derive(Clone, Copy)]
pub(super) struct Prober<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) programs: Programs<'a>,
    pub(super) clients: Clients<'a>,
    pub(super) command_site: Site,
}

/// Where the `command` of a probe runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Site {
    Host,
    Node,
}

impl Prober<'_> {
    /// Sends a probe to `node`, within its own time limit or else `timeout`. An error means that there was no
    /// reply.
    pub(super) fn run_probe(
        &self,
        probe: &Probe,
        node: NodeId,
        scope: &Scope<'_>,
        timeout: Duration,
    ) -> anyhow::Result<Reply> {
        self.exchange(probe, node, scope, timeout).map_err(secrets::mask_error)
    }

    fn exchange(
        &self,
        probe: &Probe,
        node: NodeId,
        scope: &Scope<'_>,
        timeout: Duration,
    ) -> anyhow::Result<Reply> {
        let timeout = probe.timeout.map_or(timeout, |own| own.0);
        let expect = probe.expect.as_ref().map(|pattern| pattern.regex(scope)).transpose()?;
        let body = probe.body.as_ref().map(|body| scope.render(body)).transpose()?;
        let on_node = match self.command_site {
            Site::Host => probe.exec.as_ref(),
            Site::Node => probe.exec.as_ref().or(probe.command.as_ref()),
        };
        if let Some((argv, deployment)) = on_node.zip(self.attachment.deployment.get()) {
            let (code, text) = deployment.exec(node, &scope.words(argv)?, timeout)?;
            return Ok(Reply { text, failure: (code != 0).then(|| format!("exit status: {code}")), expect });
        }
        if let Some(command) = self.command(probe, node, scope)? {
            let (status, text) = child::output(command, timeout)?;
            return Ok(Reply { text, failure: (!status.success()).then(|| status.to_string()), expect });
        }
        if let Some(function) = &probe.client {
            let value = self.clients.query_client(node, function, body, timeout)?;
            let failure = (value == Json::Bool(false)).then(|| "the client answered".to_owned());
            return Ok(Reply {
                text: Foreign::new(value.as_str().map_or_else(|| value.to_string(), str::to_owned)),
                failure,
                expect,
            });
        }
        let (mut socket, address) = self.connect(probe, node, scope, timeout)?;
        if let Some(request) = probe.http_request(scope, body)? {
            let response = self.send_http(&mut socket, &request, node, scope);
            let (status, body) = response.with_context(|| format!("http://{address}{}", request.path()))?;
            let failure = (!(200..300).contains(&status)).then(|| format!("HTTP status {status}"));
            return Ok(Reply { text: Foreign::new(String::from_utf8_lossy(&body)), failure, expect });
        }
        if let Some(request) = &probe.send {
            socket.send(scope.render(request)?.as_bytes())?;
        }
        let mut reply = Reply { text: Foreign::default(), failure: None, expect };
        let mut received = Vec::new();
        let mut buffer = [0; 4096];
        let deadline = socket.deadline();
        while reply.check().is_err() && received.len() < REPLY_BYTES_MAX {
            match socket.read(&mut buffer) {
                Err(error) if received.is_empty() => return Err(error).context(format!("read {address}")),
                Ok(0) | Err(_) => break,
                Ok(count) => received.extend(&buffer[..count]),
            }
            reply.text = Foreign::new(String::from_utf8_lossy(&received));
            let quiet_time = if received.ends_with(b"\n") { QUIET_TIME } else { MID_LINE_QUIET_TIME };
            socket.set_deadline(deadline.min(Instant::now() + quiet_time));
        }
        Ok(reply)
    }

    /// A request to etcd goes the way of its built-in client's, which depends on the release and the login.
    fn send_http(
        &self,
        socket: &mut Socket,
        request: &HttpRequest,
        node: NodeId,
        scope: &Scope<'_>,
    ) -> anyhow::Result<(u16, Vec<u8>)> {
        if !matches!(self.file.client.builtin, Some(Builtin::Etcd)) {
            return socket.exchange(request);
        }
        let known = self.attachment.etcd_sessions.locked().get(&node).cloned();
        let mut session = match known {
            Some(session) => session,
            None => Session::new(etcd_login(scope)?),
        };
        let response = session.probe(socket, request);
        self.attachment.etcd_sessions.locked().insert(node, session);
        response
    }

    /// Returns the program of a probe, if it has one.
    fn command(&self, probe: &Probe, node: NodeId, scope: &Scope<'_>) -> anyhow::Result<Option<Command>> {
        let Some(argv) = probe.command.as_ref().or(probe.exec.as_ref()) else { return Ok(None) };
        let has_image = self.layout.file_of(node).image.is_some();
        if probe.exec.is_some() && has_image {
            return Ok(Some(self.programs.exec_process(node, &scope.words(argv)?)?.wrapped()));
        }
        let command = scope.command(argv, &BTreeMap::new())?;
        if probe.command.is_some() && self.command_site == Site::Host {
            return Ok(Some(command));
        }
        let process = match has_image {
            // A container lacks the host's programs, so it only lends its network.
            true => NodeProcess { command, machine: None, non_root: false },
            false => self.programs.beside_main(&self.programs.place_of(node)?, command)?,
        };
        let namespace = self.attachment.namespaces.locked().get(&node).cloned();
        Ok(Some(Launch { namespace: namespace.as_deref(), ..process.launch() }.wrap(&process.command)))
    }

    /// Connects to the port or the Unix socket of a probe. Also returns its address, for messages.
    fn connect(
        &self,
        probe: &Probe,
        node: NodeId,
        scope: &Scope<'_>,
        timeout: Duration,
    ) -> anyhow::Result<(Socket, String)> {
        let deadline = Instant::now() + timeout;
        if let Some(template) = &probe.socket {
            let path = scope.render(template)?;
            return Ok((Socket::of(self.connect_inside(node, &path, timeout)?, deadline)?, path));
        }
        let ip =
            self.layout.ip_of(node, self.attachment.hosts()?).context("the node is not in this cluster")?;
        let address = SocketAddr::new(ip, scope.file.ports[probe.port()].get());
        let socket = Socket::connect(address, deadline).with_context(|| format!("connect to {address}"))?;
        Ok((socket, address.to_string()))
    }

    fn connect_inside(&self, node: NodeId, path: &str, timeout: Duration) -> anyhow::Result<socket2::Socket> {
        let socket = socket2::Socket::new(Domain::UNIX, Type::STREAM, None)?;
        let process = self.programs.beside(&self.programs.place_of(node)?, &[path.to_owned()])?;
        let mut command = Launch { connects: true, ..process.launch() }.wrap(&process.command);
        command.stdin(OwnedFd::from(socket.try_clone()?));
        let log = Output::new()?;
        let status = child::wait(&mut command, &log, timeout, &|| Ok(()))
            .with_context(|| format!("connect to the socket {path}"))?;
        ensure!(status.success(), "{}", log.end().masked().trim().trim_start_matches("ordeal lab-exec: "));
        Ok(socket)
    }
}

impl Reply {
    /// Checks that the reply is positive. Groups named `node` and `leader` must capture the same text.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        self.check_status()?;
        let Some(expect) = &self.expect else { return Ok(()) };
        let matches = expect.captures(self.text.unmasked()).is_some_and(|found| {
            let pair = found.name("node").zip(found.name("leader"));
            pair.is_none_or(|(node, leader)| node.as_str() == leader.as_str())
        });
        ensure!(
            matches,
            "the reply {} does not match {:?}",
            self.text.excerpt(),
            secrets::mask(expect.as_str())
        );
        Ok(())
    }

    /// Returns why [`Reply::check`] fails, without quoting the reply.
    pub(super) fn problem(&self) -> Option<&str> {
        self.check().err()?;
        Some(self.failure.as_deref().unwrap_or("the reply does not match `expect`"))
    }

    /// Checks the status alone, unless that is all that the probe looks at.
    pub(super) fn check_answered(&self) -> anyhow::Result<()> {
        if self.expect.is_some() { self.check_status() } else { Ok(()) }
    }

    /// Adds what the named groups of `expect` captured to the variables.
    pub(super) fn bind<'a>(&self, scope: Scope<'a>) -> Scope<'a> {
        let Some((expect, found)) =
            self.expect.as_ref().and_then(|it| Some((it, it.captures(self.text.unmasked())?)))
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
            Some(expect) => number(expect.captures(self.text.unmasked())?.get(1)?.as_str()),
            None => number(self.text.unmasked().trim()),
        }
    }

    fn check_status(&self) -> anyhow::Result<()> {
        self.failure.as_ref().map_or(Ok(()), |failure| anyhow::bail!("{failure}: {}", self.text.excerpt()))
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

/// Parses a number that is decimal or starts with `0x`.
pub(super) fn number(digits: &str) -> Option<u64> {
    digits.strip_prefix("0x").map_or_else(|| digits.parse(), |hex| u64::from_str_radix(hex, 16)).ok()
}
