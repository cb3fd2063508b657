//! Asks a running node of a system file for its status: readiness, role, applied index and snapshots.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_output::secrets;
use serde_json::Value as Json;

use super::client::NodeClient;
use super::probe::number;
use super::probe_spec::Probe;
use super::states::is_marker;
use super::{ExternalSystem, PROBE_TIMEOUT};
use crate::op::Op;
use crate::{Gauge, GroupView, NodeView};

/// The default time limit of `[applied]` and `[snapshots]`.
const GAUGE_TIMEOUT: Duration = Duration::from_millis(300);

type ProbeKey = (Option<PathBuf>, NodeId, String);
type SharedClient = Arc<Mutex<Box<dyn NodeClient>>>;

/// The client processes that answer probes, by network namespace, node and name of the request. They are started on
/// first use and then kept, so that a slow runtime starts only once.
#[derive(Default)]
pub(super) struct ProbeClients(Mutex<BTreeMap<ProbeKey, SharedClient>>);

impl ExternalSystem {
    /// Runs the readiness probe once. `output` returns what the node has printed since it started.
    pub fn check_ready(&self, node: NodeId, output: impl FnOnce() -> String) -> anyhow::Result<()> {
        let scope = self.scope_at(node, self.hosts()?);
        let Some(probe) = &self.ready_probe_of(node) else { return Ok(()) };
        if let Some(pattern) = &probe.log {
            let regex = pattern.regex(&scope)?;
            let found =
                secrets::restore(&output()).lines().any(|line| !is_marker(line) && regex.is_match(line));
            ensure!(found, "no line of its output matches {:?}", secrets::mask(regex.as_str()));
            return Ok(());
        }
        self.run_probe(probe, node, &scope, PROBE_TIMEOUT)?.check()
    }

    /// Returns the readiness probe of a node, unless it is ready as soon as it runs.
    pub(super) fn ready_probe_of(&self, node: NodeId) -> Option<Probe> {
        let file = self.file_of(node);
        let probe = file.ready.clone().or_else(|| self.health_check(node)).unwrap_or_default();
        (!probe.is_empty() || file.ports.contains_key("client")).then_some(probe)
    }

    /// Runs the leader probe.
    pub(super) fn role(&self, node: NodeId, timeout: Duration) -> Option<NodeView> {
        let (probe, hosts) = (self.file_of(node).leader.as_ref()?, self.hosts.get()?);
        let scope = self.scope_at(node, hosts);
        let reply = self.run_probe(probe, node, &scope, timeout).ok()?;
        let term = probe.term(&scope, &reply);
        // Leaders whose terms are unknown must not count as leaders of the same term.
        let leads = reply.check().is_ok() && (term.is_some() || !self.file.one_leader_per_term);
        let (group, voters) = (self.group_of(node), self.peers(node, hosts).into_keys().collect());
        let group = GroupView { group, term: term.unwrap_or(0), leads, voters, ..GroupView::default() };
        Some(NodeView { node, groups: vec![group] })
    }

    /// Runs the probe of a gauge. A log pattern gives the number in its last match, or the number of matches.
    pub(super) fn read_gauge(&self, node: NodeId, gauge: Gauge, output: &dyn Fn() -> String) -> Option<u64> {
        let probe = match gauge {
            Gauge::Applied => self.file_of(node).applied.as_ref()?,
            Gauge::Snapshots => self.file_of(node).snapshots.as_ref()?,
        };
        let scope = self.scope_at(node, self.hosts.get().filter(|hosts| hosts.contains_key(&node))?);
        let Some(pattern) = &probe.log else {
            return self.run_probe(probe, node, &scope, GAUGE_TIMEOUT).ok()?.number();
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

    /// Sends `{"f": function, "value": body}` to a client process of `node`, and returns the value of its reply.
    pub(super) fn query_client(
        &self,
        node: NodeId,
        function: &str,
        body: Option<String>,
        timeout: Duration,
    ) -> anyhow::Result<Json> {
        let client = {
            let mut clients = self.probe_clients.0.locked();
            // The workers of a crash test have the same addresses in separate networks.
            let key = (std::fs::read_link("/proc/thread-self/ns/net").ok(), node, function.to_owned());
            if !clients.contains_key(&key) {
                let client =
                    self.node_client(node, self.hosts()?, timeout, &super::SharedSession::default())?;
                clients.insert(key.clone(), Arc::new(Mutex::new(client)));
            }
            Arc::clone(&clients[&key])
        };
        let mut op = Op::new(function, body);
        op.origin = Some(("probe".into(), None));
        let mut client = client.locked();
        client
            .invoke(&op, Instant::now() + timeout)
            .with_context(|| format!("ask the client for `{function}`"))
    }
}

impl std::fmt::Debug for ProbeClients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ProbeClients")
    }
}
