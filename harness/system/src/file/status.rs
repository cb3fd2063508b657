//! Asks a running node of a system file for its status: readiness, role, applied index and snapshots.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::ensure;
use ordeal_client::wire::NodeId;
use ordeal_output::secrets;

use super::PROBE_TIMEOUT;
use super::attachment::Attachment;
use super::launch::Programs;
use super::probe::{Prober, number};
use super::probe_spec::Probe;
use super::roles::Layout;
use super::schema::SystemFile;
use super::states::is_marker;
use super::variables::Variables;
use crate::{Gauge, GroupView, NodeView};

/// The default time limit of `[applied]` and `[snapshots]`.
const GAUGE_TIMEOUT: Duration = Duration::from_millis(300);

/// Runs the probes that only ask.
#[derive(Clone, Copy)]
pub(super) struct Status<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) variables: Variables<'a>,
    pub(super) programs: Programs<'a>,
    pub(super) prober: Prober<'a>,
}

impl Status<'_> {
    /// Returns whether a node accepts connections on any of its ports, if it has any. That needs no quorum.
    pub(super) fn is_listening(&self, node: NodeId, ip: IpAddr) -> bool {
        let ports = &self.layout.file_of(node).ports;
        let mut addresses = ports.values().map(|port| SocketAddr::new(ip, port.get()));
        ports.is_empty()
            || addresses
                .any(|address| TcpStream::connect_timeout(&address, Duration::from_millis(200)).is_ok())
    }

    /// Runs the readiness probe once. `output` returns what the node has printed since it started.
    pub(super) fn check_ready(&self, node: NodeId, output: impl FnOnce() -> String) -> anyhow::Result<()> {
        let scope = self.variables.scope_at(node, self.attachment.hosts()?);
        let Some(probe) = &self.ready_probe_of(node) else { return Ok(()) };
        if let Some(pattern) = &probe.log {
            let regex = pattern.regex(&scope)?;
            let found =
                secrets::restore(&output()).lines().any(|line| !is_marker(line) && regex.is_match(line));
            ensure!(found, "no line of its output matches {:?}", secrets::mask(regex.as_str()));
            return Ok(());
        }
        self.prober.run_probe(probe, node, &scope, PROBE_TIMEOUT)?.check()
    }

    /// Returns the readiness probe of a node, unless it is ready as soon as it runs.
    pub(super) fn ready_probe_of(&self, node: NodeId) -> Option<Probe> {
        let file = self.layout.file_of(node);
        let probe = file.ready.clone().or_else(|| self.programs.health_check(node)).unwrap_or_default();
        (!probe.is_empty() || file.ports.contains_key("client")).then_some(probe)
    }

    /// Returns whether a node answers one of its probes in time, or `None` if none would show that.
    pub(super) fn answers(&self, node: NodeId, timeout: Duration) -> Option<bool> {
        let file = self.layout.file_of(node);
        let scope = self.variables.scope_at(node, self.attachment.hosts.get()?);
        let ask = |probe: &Probe| self.prober.run_probe(&probe.without_timeout(), node, &scope, timeout);
        // 1. Any reply over the network is an answer. A proxy in front of a dead node closes the connection without one.
        let mut probes = [&file.leader, &file.applied, &file.ready].into_iter().flatten();
        if let Some(probe) = probes.find(|probe| probe.http.is_some() || probe.send.is_some()) {
            return Some(
                ask(probe).is_ok_and(|reply| probe.http.is_some() || !reply.text.unmasked().is_empty()),
            );
        }
        // 2. A program may fail for any reason, so only its success counts. It may be slow to start.
        let is_program =
            |probe: &&Probe| probe.command.is_some() || probe.exec.is_some() || probe.client.is_some();
        if let Some(probe) = [&file.applied, &file.ready].into_iter().flatten().find(is_program) {
            return Some(ask(probe).is_ok_and(|reply| reply.check().is_ok()));
        }
        // 3. The node's own client needs the node.
        self.prober.clients.answers_read(node, timeout)
    }

    /// Runs the leader probe.
    pub(super) fn role(&self, node: NodeId, timeout: Duration) -> Option<NodeView> {
        let (probe, hosts) = (self.layout.file_of(node).leader.as_ref()?, self.attachment.hosts.get()?);
        let scope = self.variables.scope_at(node, hosts);
        let reply = self.prober.run_probe(probe, node, &scope, timeout).ok()?;
        let term = probe.term(&scope, &reply);
        // Leaders whose terms are unknown must not count as leaders of the same term.
        let leads = reply.check().is_ok() && (term.is_some() || !self.file.one_leader_per_term);
        let (group, voters) =
            (self.layout.group_of(node), self.layout.peers(node, hosts).into_keys().collect());
        let group = GroupView { group, term: term.unwrap_or(0), leads, voters, ..GroupView::default() };
        Some(NodeView { node, groups: vec![group] })
    }

    /// Runs the probe of a gauge. A log pattern gives the number in its last match, or the number of matches.
    pub(super) fn read_gauge(&self, node: NodeId, gauge: Gauge, output: &dyn Fn() -> String) -> Option<u64> {
        let probe = match gauge {
            Gauge::Applied => self.layout.file_of(node).applied.as_ref()?,
            Gauge::Snapshots => self.layout.file_of(node).snapshots.as_ref()?,
        };
        let scope = self
            .variables
            .scope_at(node, self.attachment.hosts.get().filter(|hosts| hosts.contains_key(&node))?);
        let Some(pattern) = &probe.log else {
            return self.prober.run_probe(probe, node, &scope, GAUGE_TIMEOUT).ok()?.number();
        };
        let (regex, output) = (pattern.regex(&scope).ok()?, output());
        let output = secrets::restore(&output);
        let mut matches =
            output.lines().rev().filter(|line| !is_marker(line)).filter_map(|line| regex.captures(line));
        match regex.captures_len() {
            1 => Some(matches.count() as u64),
            _ => matches.next().map_or(Some(0), |last| number(last.get(1)?.as_str())),
        }
    }
}
