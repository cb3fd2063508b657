//! Answers the requests of a running cluster, and ends its timed faults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use anyhow::{anyhow, bail};
use ordeal_base::rng::fresh_seed;
use ordeal_base::units::millis;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Cluster, NodeState};
use ordeal_lab::disk::Disks;
use ordeal_lab::{Impairment, Link, all_links};
use ordeal_output::exit::Explanation;
use ordeal_output::progress::{explain, say};
use ordeal_results::artifacts::EventLog;
use ordeal_results::artifacts::fault_log::FaultLog;
use ordeal_run::nemesis::manual::{InvalidWords, ManualFaults};
use ordeal_system::Gauge;
use ordeal_system::running::NoEffect;
use regex_lite::Regex;

use super::control::{NodeChange, NodeStatus, Observation, Request, Response};
use super::schedule::ScheduleFile;
use super::{dir_flag, ports, quarantine, split, tested};

/// The injector's log, from which `cluster logs` takes the faults.
pub(super) const EVENTS: &str = "events.jsonl";
/// How often the cluster checks that the run is alive whose faults it has.
const RUN_POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) enum Message {
    Request(Request, Sender<Response>),
    Stop(anyhow::Result<()>),
}

/// A request that needs the cluster to itself.
pub(super) struct Resize {
    pub(super) change: NodeChange,
    pub(super) reply: Sender<Response>,
}

/// A cluster that has started.
pub(super) struct Running<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) dir: &'a Path,
    pub(super) disks: Disks,
    /// Whether ports of the host lead to its nodes.
    pub(super) has_endpoints: bool,
    pub(super) now_ns: &'a (dyn Fn() -> u64 + Sync),
    pub(super) schedule: &'a ScheduleFile,
}

struct Operator<'a> {
    running: &'a Running<'a>,
    faults: ManualFaults<'a>,
    /// The applied index that each restarted node has to reach.
    catch_up_targets: BTreeMap<NodeId, u64>,
}

impl Running<'_> {
    /// Returns at the first [`Message::Stop`], with its error if it has one, or at the first resize that is possible.
    pub(super) fn serve(&self, messages: &Receiver<Message>) -> anyhow::Result<Option<Resize>> {
        let events = EventLog::append(&self.dir.join(EVENTS))?;
        let log = FaultLog { events: &events, now_ns: self.now_ns };
        let mut operator = Operator {
            running: self,
            faults: ManualFaults::new(self.cluster, log),
            catch_up_targets: BTreeMap::new(),
        };
        let ended = loop {
            operator.end_orphans();
            let longest = if operator.faults.has_faults_of_run() { RUN_POLL_INTERVAL } else { Duration::MAX };
            match messages.recv_timeout(operator.faults.next_end().unwrap_or(Duration::MAX).min(longest)) {
                Ok(Message::Request(Request::Resize(change), reply))
                    if operator.faults.can_be_forgotten() =>
                {
                    break Ok(Some(Resize { change, reply }));
                }
                // The caller may have disconnected.
                Ok(Message::Request(request, reply)) => _ = reply.send(operator.answer(&request)),
                Ok(Message::Stop(result)) => break result.map(|()| None),
                Err(RecvTimeoutError::Timeout) => operator.end_due(),
                Err(RecvTimeoutError::Disconnected) => break Err(anyhow!("the control thread has exited")),
            }
        };
        operator.save_schedule();
        ended
    }
}

impl Operator<'_> {
    fn answer(&mut self, request: &Request) -> Response {
        self.try_answer(request).unwrap_or_else(|error| {
            let mut message = self.for_caller(&explain(&error));
            if error.is::<InvalidWords>() {
                return Response::Invalid(message);
            }
            if error.is::<NoEffect>() {
                return Response::NoEffect(message);
            }
            if Explanation::of(&error).hints.is_empty() {
                message += &format!("\nhint: see: ordeal cluster status{}", dir_flag(self.running.dir));
            }
            Response::Refused(
                message + &String::from_iter(self.evidence().iter().map(|line| format!("\ndone: {line}"))),
            )
        })
    }

    fn try_answer(&mut self, request: &Request) -> anyhow::Result<Response> {
        let (cluster, before_ns) = (self.running.cluster, (self.running.now_ns)());
        let changed = match request {
            Request::Status => return Ok(Response::Status(self.status())),
            Request::Observe { since_ms } => return Ok(Response::Observed(self.observe(*since_ms))),
            Request::Down => return Ok(Response::Done("stopping".to_owned())),
            Request::Nodes(words) => return Ok(Response::Nodes(self.faults.nodes(words)?)),
            Request::Ready(nodes) => return self.readiness(nodes),
            Request::CaughtUp(node) => return self.catch_up(*node),
            Request::StartProblem => {
                let problem = cluster
                    .supervisor()
                    .start_problem()
                    .map(|problem| Response::Refused(self.for_caller(problem)));
                return Ok(problem.unwrap_or(Response::Done(String::new())));
            }
            Request::CanResize if self.faults.can_be_forgotten() => return Ok(Response::Done(String::new())),
            Request::CanResize | Request::Resize(_) => bail!(
                "nodes cannot be added or removed during faults: {}\nhint: end them with `heal`, `resume` or `start`; a node that was killed without `for` may stay down",
                self.faults.descriptions().join("; ")
            ),
            Request::SaveSchedule => Ok(()),
            Request::Fault(line) => self.inject(line),
            Request::Start(words) => self.faults.nodes(words).and_then(|nodes| self.faults.start(&nodes)),
            Request::Resume(words) => self.faults.nodes(words).and_then(|nodes| self.faults.resume(&nodes)),
            Request::Restart(words) => self.faults.nodes(words).and_then(|nodes| self.faults.restart(&nodes)),
            Request::Wipe(nodes) => self.faults.wipe(nodes),
            Request::Partition(text) => self.partition(text),
            Request::Packets(links, impairment) => self.impair(links, *impairment),
            Request::Heal => self.faults.heal(),
            Request::Act(action) => self.faults.act_for_run(action),
            Request::EndFaults { of_run } => self.faults.end_faults(*of_run),
        };
        self.catch_up_targets.clear();
        self.save_schedule();
        changed?;
        let mut started = cluster.nodes().to_vec();
        started.retain(|&node| cluster.supervisor().born_since(node, before_ns).is_some());
        Ok(Response::Changed { evidence: self.evidence(), started })
    }

    fn inject(&mut self, line: &str) -> anyhow::Result<()> {
        let given = self.faults.parse(line)?;
        if given.fault.kind.family().is_of_disks() && self.running.disks == Disks::Plain {
            bail!(
                "{} faults need the simulated disk\nhint: start a new cluster with: ordeal cluster up --simulated-disk --dir NEW",
                given.fault.kind
            );
        }
        self.faults.inject(&given)
    }

    fn partition(&mut self, text: &str) -> anyhow::Result<()> {
        let links = split::parse_links(text, self.running.cluster.nodes(), self.faults.names())?;
        self.faults.partition(&format!("partition {text}"), links)
    }

    fn impair(&mut self, text: &str, impairment: Impairment) -> anyhow::Result<()> {
        let nodes = self.running.cluster.nodes();
        let links: BTreeSet<Link> = if text == "all" {
            all_links(nodes)
        } else {
            split::parse_links(text, nodes, self.faults.names())?
        };
        self.faults.impair(&format!("packets {text}: {impairment}"), links, impairment, fresh_seed())
    }

    fn end_due(&mut self) {
        let ended = self.faults.end_due();
        self.report_ends(ended);
    }

    /// Ends the faults of a run that has died.
    fn end_orphans(&mut self) {
        if self.faults.has_faults_of_run() && !tested::has_run(self.running.dir) {
            let ended = self.faults.end_faults(true);
            self.report_ends(ended);
        }
    }

    fn report_ends(&mut self, ended: anyhow::Result<()>) {
        self.evidence().iter().for_each(|line| say(line));
        if let Err(error) = ended {
            say(&format!("warning: {}", self.for_caller(&explain(&error))));
        }
        self.save_schedule();
    }

    fn observe(&self, since_ms: u64) -> Observation {
        let cluster = self.running.cluster;
        let mut crashes = BTreeMap::<_, Vec<_>>::new();
        for (node, cause) in cluster.processes().crashed() {
            crashes.entry(node).or_default().push(cause);
        }
        let address = |&node: &NodeId| Some((node, cluster.network().address(node)?));
        Observation {
            now_ms: millis(Duration::from_nanos((self.running.now_ns)())),
            addresses: cluster.nodes().iter().filter_map(address).collect(),
            faults: self.faults.known_since(since_ms),
            crashes,
        }
    }

    fn readiness(&self, nodes: &[NodeId]) -> anyhow::Result<Response> {
        let cluster = self.running.cluster;
        for &node in nodes {
            let reason = match cluster.processes().state(node) {
                NodeState::Up { .. } => cluster.supervisor().unready_reason(node),
                NodeState::Crashed { how, .. } => {
                    bail!(
                        "{node} has exited: {how}\nhint: see: ordeal cluster logs {node}{}",
                        dir_flag(self.running.dir)
                    )
                }
                // Another command has hit it since.
                NodeState::Down | NodeState::Paused { .. } => None,
            };
            if let Some(reason) = reason {
                let has_faults = !self.faults.descriptions().is_empty()
                    || cluster
                        .processes()
                        .states()
                        .values()
                        .any(|state| !matches!(state, NodeState::Up { .. }));
                let reason = self.for_caller(&format!("{node} is not ready: {reason}"));
                return Ok(Response::NotReady {
                    reason,
                    timeout_ms: millis(cluster.supervisor().ready_timeout(has_faults)),
                });
            }
        }
        Ok(Response::Done(String::new()))
    }

    /// Like [`Operator::readiness`]. The node must also have applied what its leader had when it was first asked.
    fn catch_up(&mut self, node: NodeId) -> anyhow::Result<Response> {
        let cluster = self.running.cluster;
        let timeout_ms = millis(cluster.supervisor().ready_timeout(false));
        if let Response::NotReady { reason, .. } = self.readiness(&[node])? {
            return Ok(Response::NotReady { reason, timeout_ms });
        }
        let done = Response::Done(String::new());
        if !cluster.role_of(node).reports_leader {
            return Ok(done);
        }
        let membership = cluster.membership();
        let Some(leader) = membership.leader(cluster.group_of(node)) else {
            return Ok(Response::NotReady { reason: "no node leads".to_owned(), timeout_ms });
        };
        let Some(ahead) = membership.gauge(leader, Gauge::Applied) else { return Ok(done) };
        let target = *self.catch_up_targets.entry(node).or_insert(ahead);
        if membership.gauge(node, Gauge::Applied).is_some_and(|applied| applied >= target) {
            return Ok(done);
        }
        Ok(Response::NotReady { reason: self.for_caller(&format!("{node} has not caught up")), timeout_ms })
    }

    fn status(&self) -> Vec<NodeStatus> {
        let Running { cluster, dir, .. } = self.running;
        let (views, roles) = (cluster.membership().views(), cluster.system().capabilities().roles);
        let published = ports::read(dir);
        let line = |(node, address): (NodeId, String)| {
            let leads = |view: &ordeal_system::NodeView| {
                view.groups.iter().filter(|group| group.leads).map(|group| group.group).collect()
            };
            let (state, pid) = match cluster.processes().state(node) {
                NodeState::Down => ("down".to_owned(), None),
                NodeState::Up { pid }
                    if !views.contains_key(&node) && quarantine::is_quarantined(cluster, node) =>
                {
                    (quarantine::STATE.to_owned(), Some(pid))
                }
                NodeState::Up { pid } => ("up".to_owned(), Some(pid)),
                NodeState::Paused { pid } => ("paused".to_owned(), Some(pid)),
                NodeState::Crashed { how: reason, .. } => (format!("crashed: {reason}"), None),
            };
            let role = roles.iter().find(|role| !role.name.is_empty() && role.nodes.contains(&node));
            let hostname =
                role.and_then(|role| role.hostnames.get(role.nodes.iter().position(|it| *it == node)?));
            let ports = published.iter().filter(|port| port.node == node);
            NodeStatus {
                node,
                state,
                pid,
                address,
                leads: views.get(&node).map(leads).unwrap_or_default(),
                in_force: self.faults.descriptions(),
                role: role.map(|role| role.name.clone()),
                hostname: hostname.cloned(),
                published: BTreeMap::from_iter(ports.map(|it| (it.port, it.address.clone()))),
            }
        };
        self.addresses().into_iter().map(line).collect()
    }

    /// Returns where the caller reaches each node: at its endpoint, or else from a command that `exec` runs.
    fn addresses(&self) -> BTreeMap<NodeId, String> {
        let network = self.running.cluster.network();
        let mut addresses = network.addresses();
        if !self.running.has_endpoints {
            for (node, address) in &mut addresses {
                if let Some(inner) = network.address(*node) {
                    *address = inner.to_string();
                }
            }
        }
        addresses
    }

    fn save_schedule(&self) {
        if let Err(error) = self.running.schedule.save(self.faults.schedule()) {
            say(&format!("warning: {error:#}"));
        }
    }

    fn evidence(&mut self) -> Vec<String> {
        self.faults.take_evidence().iter().map(|line| self.for_caller(line)).collect()
    }

    /// The sandbox's pids and addresses mean nothing to the caller.
    fn for_caller(&self, text: &str) -> String {
        let (cluster, mut text) = (self.running.cluster, without_pids(text));
        for (node, address) in self.addresses() {
            if let Some(inner) = cluster.network().address(node) {
                text = text.replace(&format!("listens on {inner}"), &format!("listens on {address}"));
            }
        }
        self.faults.names().in_own_text(&text)
    }
}

fn without_pids(text: &str) -> String {
    let rules = [(r",? as pid \d+", ""), (r"\bpid \d+: ", ""), (r"\bpid \d+", "it")];
    rules.into_iter().fold(text.to_owned(), |text, (pattern, replacement)| {
        Regex::new(pattern).expect("a valid pattern").replace_all(&text, replacement).into_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_omit_the_pids_of_the_sandbox() {
        for (proof, expected) in [
            ("kill n1: pid 103 is gone (signal 9)", "kill n1: it is gone (signal 9)"),
            ("pid 103: 9 of 9 threads are in state T", "9 of 9 threads are in state T"),
            ("it runs already, as pid 43", "it runs already"),
            ("all 6 links answer", "all 6 links answer"),
        ] {
            assert_eq!(without_pids(proof), expected);
        }
    }
}
