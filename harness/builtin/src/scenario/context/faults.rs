//! The faults that scripts inject. Each is logged with its evidence.

use std::collections::BTreeSet;

use ordeal_base::threads::concurrently;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Cluster, Evidence, NodeState};
use ordeal_lab::{CutMode, FaultProfile, Lab, Link, all_links};
use ordeal_plan::FaultKind;
use ordeal_results::artifacts::Event;
use ordeal_results::artifacts::fault_log::FaultEntry;
use ordeal_run::nemesis::target::FaultTarget;

use super::Testbed;
use crate::scenario::{Halt, Step};

impl Testbed<'_> {
    /// Isolates nodes in both directions: frames are dropped and connections stay open. Verified by probes.
    pub(crate) fn disconnect(&mut self, nodes: &[NodeId]) -> Step {
        self.isolated.extend(nodes);
        self.cut_isolated()
    }

    /// Reconnects isolated nodes.
    pub(crate) fn connect(&mut self, nodes: &[NodeId]) -> Step {
        self.isolated.retain(|node| !nodes.contains(node));
        self.cut_isolated()
    }

    /// Restores all links.
    pub(crate) fn connect_all(&mut self) -> Step {
        self.isolated.clear();
        self.cut_isolated()
    }

    /// Isolates every node except `nodes`.
    pub(crate) fn connect_only(&mut self, nodes: &[NodeId]) -> Step {
        self.isolated = self.others(nodes).into_iter().collect();
        self.cut_isolated()
    }

    fn cut_isolated(&mut self) -> Step {
        let (links, name) = around(&self.nodes(), &self.isolated);
        self.cut(links, name)
    }

    /// Cuts all links between two sides. Verified by probes.
    pub(crate) fn partition(&mut self, left: &[NodeId], right: &[NodeId]) -> Step {
        self.isolated.clear();
        let (links, name) = between(left, right);
        self.cut(links, name)
    }

    /// Partitions without waiting for probes. The count of dropped frames is the evidence.
    pub(crate) fn partition_quickly(&mut self, left: &[NodeId], right: &[NodeId]) -> Step {
        self.isolated.clear();
        let (links, name) = between(left, right);
        self.cut_quickly(links, name)
    }

    /// Isolates exactly these nodes, without probes.
    pub(crate) fn isolate_quickly(&mut self, isolated: BTreeSet<NodeId>) -> Step {
        self.isolated = isolated;
        let (links, name) = around(&self.nodes(), &self.isolated);
        self.cut_quickly(links, name)
    }

    /// Restores all links, without probes.
    pub(crate) fn connect_all_quickly(&mut self) -> Step {
        self.isolate_quickly(BTreeSet::new())
    }

    /// Makes later cuts reset connections instead of dropping frames, which to a peer looks like a crash.
    pub(crate) fn cut_by_resets(&mut self) -> Step {
        self.requested.resets = true;
        Ok(self.lab.set_cut_mode(CutMode::Reset)?)
    }

    fn cut(&mut self, links: BTreeSet<Link>, name: String) -> Step {
        let action = match links.is_empty() {
            true => Action::Heal,
            false => Action::Cut { links: links.clone() },
        };
        let evidence = act(self.cluster, &action)?;
        self.record_cut(links, name, evidence)
    }

    fn cut_quickly(&mut self, links: BTreeSet<Link>, name: String) -> Step {
        let asked_ns = (self.log.now_ns)();
        self.lab.cut(&links)?;
        self.requested.quick_cuts |= !links.is_empty();
        let evidence = self.log.evidence(asked_ns, "the proxy counts the frames dropped on cut links");
        self.record_cut(links, name, evidence)
    }

    fn record_cut(&mut self, links: BTreeSet<Link>, name: String, evidence: Evidence) -> Step {
        if let Some(fault) = self.faults.cut.take() {
            self.log.undone(fault, vec![evidence.clone()])?;
        }
        if !links.is_empty() {
            let fault = self.begin(FaultKind::Partition, name, links, evidence)?;
            self.faults.cut = Some(fault);
        }
        self.check()
    }

    /// Sends SIGKILL.
    pub(crate) fn crash(&mut self, node: NodeId) -> Step {
        self.crash_all(&[node])
    }

    /// Sends SIGKILL to several nodes concurrently.
    pub(crate) fn crash_all(&mut self, nodes: &[NodeId]) -> Step {
        let evidence = self.act_on_all(nodes, |node| Action::Kill { node })?;
        for (&node, evidence) in nodes.iter().zip(evidence) {
            self.local_readers.remove(&node);
            let fault = self.begin(FaultKind::Kill, format!("kill {node}"), BTreeSet::new(), evidence)?;
            self.faults.down.insert(node, fault);
        }
        Ok(())
    }

    /// Restarts a node on its data directory.
    pub(crate) fn restart(&mut self, node: NodeId) -> Step {
        self.restart_all(&[node])
    }

    /// Restarts several nodes concurrently.
    pub(crate) fn restart_all(&mut self, nodes: &[NodeId]) -> Step {
        let evidence = self.act_on_all(nodes, |node| Action::Start { node })?;
        for (node, evidence) in nodes.iter().zip(evidence) {
            if let Some(fault) = self.faults.down.remove(node) {
                self.log.undone(fault, vec![evidence])?;
            }
        }
        self.check()
    }

    /// Sends SIGSTOP to several nodes concurrently. Their connections stay open.
    pub(crate) fn pause_all(&mut self, nodes: &[NodeId]) -> Step {
        let evidence = self.act_on_all(nodes, |node| Action::Pause { node })?;
        for (&node, evidence) in nodes.iter().zip(evidence) {
            let fault = self.begin(FaultKind::Pause, format!("pause {node}"), BTreeSet::new(), evidence)?;
            self.faults.paused.insert(node, fault);
        }
        Ok(())
    }

    /// Sends SIGCONT to all paused nodes.
    pub(crate) fn resume_all(&mut self) -> Step {
        let nodes: Vec<NodeId> = self.faults.paused.keys().copied().collect();
        let evidence = self.act_on_all(&nodes, |node| Action::Resume { node })?;
        for (fault, evidence) in std::mem::take(&mut self.faults.paused).into_values().zip(evidence) {
            self.log.undone(fault, vec![evidence])?;
        }
        self.check()
    }

    /// The running nodes.
    pub(crate) fn up(&self) -> Vec<NodeId> {
        let states = self.cluster.processes().states().into_iter();
        states.filter(|(_, state)| matches!(state, NodeState::Up { .. })).map(|(node, _)| node).collect()
    }

    /// The nodes that are not running.
    pub(crate) fn down(&self) -> Vec<NodeId> {
        self.others(&self.up())
    }

    /// Drops 10% of the frames between nodes, and delays requests.
    pub(crate) fn unreliable(&mut self, on: bool) -> Step {
        self.requested.unreliable |= on;
        self.set_profile(FaultProfile { unreliable: on, ..self.profile })
    }

    /// Like [`Testbed::unreliable`], and also for frames between nodes and clients.
    pub(crate) fn unreliable_for_all(&mut self, on: bool) -> Step {
        self.requested.unreliable |= on;
        self.set_profile(FaultProfile { unreliable: on, clients_too: on, ..self.profile })
    }

    /// Delays two thirds of all replies by up to 2 s, letting later ones overtake.
    pub(crate) fn long_reordering(&mut self, on: bool) -> Step {
        self.requested.long_reordering |= on;
        self.set_profile(FaultProfile { long_reordering: on, ..self.profile })
    }

    /// Delays two thirds of all migration messages by up to 2 s, letting later ones overtake.
    pub(crate) fn delay_migration_messages(&mut self, on: bool) -> Step {
        self.requested.delayed_migration |= on;
        self.set_profile(FaultProfile { late_letters: on, ..self.profile })
    }

    /// Drops these nodes' replies to clients. Requests still arrive.
    pub(crate) fn drop_replies(&mut self, nodes: &[NodeId]) -> Step {
        self.requested.dropped_replies |= !nodes.is_empty();
        self.lab.set_mute(&nodes.iter().copied().collect())?;
        let phase = format!("dropping replies to clients from: {}", names(nodes));
        Ok(self.log.events.write(&Event::Phase { at_ns: (self.log.now_ns)(), phase })?)
    }

    fn set_profile(&mut self, profile: FaultProfile) -> Step {
        self.profile = profile;
        self.lab.set_profile(profile)?;
        let what = match (profile.unreliable, profile.long_reordering) {
            (false, false) if profile.late_letters => "network: delayed migration messages",
            (false, false) => "network: reliable",
            (true, false) => "network: unreliable",
            (false, true) => "network: long reordering",
            (true, true) => "network: unreliable, long reordering",
        };
        Ok(self.log.events.write(&Event::Phase { at_ns: (self.log.now_ns)(), phase: what.to_owned() })?)
    }

    /// Clears all faults.
    pub(crate) fn heal(&mut self) -> Step {
        self.lab.set_cut_mode(CutMode::Swallow)?;
        if self.profile != FaultProfile::default() {
            self.set_profile(FaultProfile::default())?;
        }
        if self.faults.cut.is_some() {
            self.connect_all()?;
        }
        self.lab.set_mute(&BTreeSet::new())?;
        self.resume_all()?;
        let down = self.down();
        if down.is_empty() { Ok(()) } else { self.restart_all(&down) }
    }

    /// Logs the start of a fault, and returns its number.
    pub(crate) fn begin(
        &mut self,
        kind: FaultKind,
        name: String,
        links: BTreeSet<Link>,
        evidence: Evidence,
    ) -> Step<usize> {
        let fault = self.log.next_number();
        self.progress(|| name.clone());
        self.log.began(FaultEntry { number: fault, kind, name }, links, vec![evidence], None)?;
        Ok(fault)
    }

    fn act_on_all(&self, nodes: &[NodeId], action: impl Fn(NodeId) -> Action) -> Step<Vec<Evidence>> {
        let cluster = self.cluster;
        concurrently(nodes.iter().map(|&node| action(node)), |action| act(cluster, &action))
    }
}

fn act(cluster: &Cluster, action: &Action) -> Step<Evidence> {
    FaultTarget::perform(cluster, action).map_err(|error| Halt::Fails(error.cause, error.reason.to_string()))
}

/// Returns all links from or to an isolated node, and the partition's name.
fn around(nodes: &[NodeId], isolated: &BTreeSet<NodeId>) -> (BTreeSet<Link>, String) {
    let concerns = |link: &Link| isolated.contains(&link.from) || isolated.contains(&link.to);
    (all_links(nodes).into_iter().filter(concerns).collect(), format!("cut off {}", names(isolated)))
}

/// Returns all links between two sides, and the partition's name.
fn between(left: &[NodeId], right: &[NodeId]) -> (BTreeSet<Link>, String) {
    let pairs = left.iter().flat_map(|&from| right.iter().map(move |&to| [(from, to), (to, from)]));
    let links = pairs.flatten().map(|(from, to)| Link { from, to }).collect();
    (links, format!("({} | {})", names(left), names(right)))
}

fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    nodes.into_iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
}
