//! The faults that episodes inject. Each one that is verified becomes evidence.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Evidence, NodeState};
use ordeal_lab::disk::{Loss, Torn};
use ordeal_lab::{Impairment, LabKind, Link, all_links};
use ordeal_plan as plan;
use ordeal_plan::faults::packets::Packets;
use ordeal_plan::faults::{packets, partition};
use ordeal_plan::{Cut, Entry, Fault, FaultKind, ImpairedLinks, Reach, Role, Settings, Victims};
use ordeal_results::artifacts::fault_log::FaultEntry;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use super::{Context, FaultId, HOP, Step};
use crate::nemesis::make_tolerated;
use crate::recovery::Failovers;

/// A client's request crosses up to four links, and must not time out because they are slow.
const HOPS_PER_TIMEOUT: u32 = 8;
/// A restart that takes this long does not count against the time of its episode.
const SLOW_RESTART: Duration = Duration::from_secs(2);

impl Context<'_> {
    /// Injects a fault and verifies it. If the nodes do not encounter it, the episode continues but does not count
    /// as reached. It ends if a node that the fault names is not running.
    pub fn inject(&mut self, fault: &Fault) -> Step<FaultId> {
        self.check_fault(fault)?;
        let id = self.try_inject(fault)?;
        if !self.is_active(id) {
            self.not_reached(format!("`{fault}` was skipped"));
        }
        Ok(id)
    }

    /// Injects a fault that the episode can do without.
    pub(crate) fn try_inject(&mut self, fault: &Fault) -> Step<FaultId> {
        let id = self.next_id();
        match (&self.run.audit, fault.kind.family()) {
            (Some(audit), FaultKind::Damage) => audit.suspend(),
            (Some(audit), FaultKind::Disk) => audit.suspend_states(),
            _ => {}
        }
        let fault =
            &if self.run.spec.kinds.needs_graceful(fault.kind) { fault.graceful() } else { fault.clone() };
        match self.resolve(fault) {
            Ok(resolved) => self.injector.inject(id.0, &resolved, None)?,
            Err(reason) => {
                self.injector.log.skipped(id.0, fault, &reason)?;
                return Err(self.not_reached(format!("`{fault}` was skipped: {reason}")));
            }
        };
        self.note_fault(id, fault.kind);
        Ok(id)
    }

    /// Resolves a fault's victims. Damage to named nodes hits no substitute, since an episode prepares its victim.
    fn resolve(&self, fault: &Fault) -> Result<Fault, String> {
        let (FaultKind::Damage, Some(Victims::Nodes(nodes))) = (fault.kind.family(), &fault.victims) else {
            let resolved = self.injector.victims.resolve(fault)?;
            self.check_victims(fault, &resolved)?;
            return Ok(resolved);
        };
        // Undoing the damage starts the node, which would end the fault that has stopped it.
        let is_stopped = |node: NodeId| match self.cluster.processes().state(node) {
            NodeState::Up { .. } => false,
            NodeState::Down => self.cluster.files().corrupted() != Some(node),
            NodeState::Paused { .. } | NodeState::Crashed { .. } => true,
        };
        match nodes.iter().find(|&&node| is_stopped(node)) {
            Some(node) => Err(format!("{node} is not running")),
            None => Ok(fault.clone()),
        }
    }

    pub(crate) fn is_active(&self, fault: FaultId) -> bool {
        self.injector.name(fault.0).is_some()
    }

    /// Undoes one fault, unless it is already over.
    pub fn undo(&mut self, fault: FaultId) -> Step {
        let (since, left) = (Instant::now(), self.time_left());
        if self.is_active(fault) {
            Failovers { run: self.run, cluster: self.cluster, clients: self.clients }.await_service();
        }
        self.injector.undo(fault.0)?;
        if since.elapsed() >= SLOW_RESTART {
            self.allow(left);
        }
        Ok(())
    }

    fn note_fault(&mut self, id: FaultId, kind: FaultKind) {
        if let Some(name) = self.injector.name(id.0) {
            self.note_verified(kind, name.to_owned());
            self.changed = Instant::now();
        }
    }

    pub(crate) fn note_verified(&mut self, kind: FaultKind, evidence: String) {
        self.note(evidence);
        self.has_fault = true;
        if kind.is_base() || kind.is_graceful() {
            self.injected.insert(kind.family());
        }
    }

    pub(crate) fn next_id(&self) -> FaultId {
        FaultId(self.injector.log.next_number())
    }

    /// Draws one fault as the uniform strategy would.
    pub(crate) fn sample(&mut self, kind: FaultKind) -> Fault {
        let mut rng = self.rng.clone();
        let fault = self.sample_with(kind, &mut rng);
        self.rng = rng;
        fault
    }

    pub(crate) fn sample_with(&self, kind: FaultKind, rng: &mut Pcg64Mcg) -> Fault {
        let mut settings =
            Settings { seed: rng.random(), faults: vec![kind], time_ms: 30_000, ..self.settings.clone() };
        let aims_outward =
            kind == FaultKind::Packets && (settings.nodes == 1 || self.talks_only_to_other_roles());
        if aims_outward {
            settings.nodes = 2;
        }
        let entries = plan::draw(&settings).entries;
        let drawn = entries.choose(rng).and_then(Entry::fault).expect("every family has a generator");
        let mut fault = match drawn.parameters() {
            Some(&Packets { reach, impairment, seed, .. }) if aims_outward => {
                let reach = if reach == Reach::Along { Reach::Around } else { reach };
                Fault::packets(reach, Victims::Nodes(vec![self.nodes[0]]), impairment, seed)
            }
            _ => drawn.clone().renumbered(&self.role().nodes),
        };
        let mut capabilities = self.capabilities.clone();
        if self.cluster.system().assumes_bounded_drift() {
            capabilities.allows_clock_drift = false;
        }
        make_tolerated(&mut fault, &capabilities);
        fault
    }

    /// Kills nodes or cuts their power, whichever is allowed. Undoing the fault restarts them.
    pub fn crash(&mut self, nodes: &[NodeId]) -> Step<FaultId> {
        if self.allows(FaultKind::Power) && (!self.allows(FaultKind::Kill) || self.coin()) {
            return self.cut_power(nodes);
        }
        self.inject(&Fault::kill(Victims::Nodes(nodes.to_vec())))
    }

    /// Crashes and restarts nodes. In your own episode, it is an error if the run allows neither kills nor power losses.
    pub fn restart(&mut self, nodes: &[NodeId]) -> Step {
        if !self.allows(FaultKind::Kill) && !self.allows(FaultKind::Power) {
            return self.skip_restart();
        }
        let crash = self.crash(nodes)?;
        self.undo(crash)
    }

    pub(crate) fn cut_power(&mut self, nodes: &[NodeId]) -> Step<FaultId> {
        let loss = draw_loss(&mut self.rng);
        self.log_stalls()?;
        self.inject(&Fault::power(Victims::Nodes(nodes.to_vec()), loss))
    }

    /// Makes syncs hang until they are released or the node loses power.
    pub(crate) fn stall_syncs(&mut self, nodes: &[NodeId]) {
        for &node in nodes {
            self.cluster.disks().hold_sync(node, Some(1));
            self.stalled.insert(node, self.run.session.now_ns());
        }
    }

    pub(crate) fn release_syncs(&mut self) -> Step {
        self.log_stalls()?;
        for &node in self.cluster.nodes() {
            self.cluster.disks().hold_sync(node, None);
        }
        Ok(())
    }

    /// Logs the stalls that a node ran into.
    fn log_stalls(&mut self) -> Step {
        for (node, since_ns) in std::mem::take(&mut self.stalled) {
            if !self.cluster.disks().holds_sync(node) {
                continue;
            }
            let name = format!("sync stall of {node}");
            let proof = "the node waited for a sync";
            if self.kinds().contains(FaultKind::SyncStall) {
                self.log_at(node, FaultKind::SyncStall, name, since_ns, proof)?;
            } else {
                // It only times a power loss, and the user asked for no such fault.
                self.note(format!("{name}: {proof}"));
            }
        }
        Ok(())
    }

    /// Logs a fault of the role under attack that began at `since_ns`, is verified, and ends now.
    pub fn log(&mut self, kind: FaultKind, name: String, since_ns: u64, proof: &str) -> Step {
        self.log_at(self.role().nodes[0], kind, name, since_ns, proof)
    }

    /// Like [`Context::log`], for the role of `node`.
    fn log_at(&mut self, node: NodeId, kind: FaultKind, name: String, since_ns: u64, proof: &str) -> Step {
        let (fault, log) = (self.next_id().0, self.injector.log);
        let end = log.evidence((log.now_ns)(), proof);
        let start = Evidence { asked_ns: since_ns, applied_ns: since_ns, ..end.clone() };
        self.note_verified(kind, format!("{name}: {proof}"));
        log.began(FaultEntry { number: fault, kind, name }, BTreeSet::new(), vec![start], None)?;
        log.hit(fault, vec![node]);
        Ok(log.undone(fault, vec![end])?)
    }

    /// Delays every link by one [`HOP`] if packet faults are allowed, so that messages can be caught in
    /// flight.
    pub(crate) fn slow_links(&mut self) -> Step {
        self.delay_links(HOP)
    }

    pub(crate) fn delay_links(&mut self, delay: f64) -> Step {
        if !self.allows(FaultKind::Packets) {
            return Ok(());
        }
        let impairment = self.delay_of(delay);
        self.link_delay = Duration::from_micros(impairment.delay_us.into());
        let victims = Victims::Role { role: Role::All, otherwise: Vec::new() };
        self.inject(&Fault::packets(Reach::Around, victims, impairment, 0)).map(drop)
    }

    /// Returns a delay of this many failover times, or less if requests would time out.
    pub(crate) fn delay_of(&self, time: f64) -> Impairment {
        let longest = self.op_timeout() / HOPS_PER_TIMEOUT;
        let delay = self.failover().mul_f64(time).min(longest).max(Duration::from_millis(1));
        let delay_ms = u32::try_from(delay.as_millis()).expect("the operation timeout is bounded");
        Impairment { delay_us: delay_ms * 1_000, ..Impairment::default() }
    }

    /// Returns whether the role under attack takes graceful stops, and has not ignored one.
    pub(crate) fn can_stop(&self) -> bool {
        let is_allowed = FaultKind::Kill.graceful_form().is_some_and(|stop| self.kinds().contains(stop));
        is_allowed && !self.has_outlasted_grace(self.role())
    }

    pub(crate) fn can_reset(&self) -> bool {
        self.cluster.nodes().len() > 1
            && self.allows(FaultKind::Packets)
            && self.cluster.lab().kind() == LabKind::Kernel
    }

    /// Resets the connections between a node and its peers, even on links that are blocked.
    pub(crate) fn reset_connections(&mut self, node: NodeId) -> Step {
        let (mut links, since_ns) = (all_links(&self.cluster.all_nodes()), self.run.session.now_ns());
        links.retain(|link| link.from == node);
        match self.cluster.network().reset_connections(&links) {
            Ok(proof) => {
                self.log(FaultKind::Packets, format!("packets to and from {node}: reset"), since_ns, &proof)
            }
            Err(error) => {
                Err(self.not_reached(format!("the connections of {node} were not reset: {error:#}")))
            }
        }
    }

    /// Makes blocked links drop packets for the rest of the episode, if partitions are allowed.
    pub(crate) fn prefer_drops(&mut self) {
        self.drops = self.allows(FaultKind::Partition);
    }

    /// Blocks exactly the links between `side` and all other nodes. An empty side restores all links.
    pub fn isolate(&mut self, side: &[NodeId]) -> Step {
        self.check_nodes(side)?;
        self.block(|from, to| side.contains(&from) != side.contains(&to))?;
        if !side.is_empty() && !self.blocked.1.is_some_and(|fault| self.is_active(fault)) {
            self.note_no_effect("`isolate` blocked no link");
        }
        Ok(())
    }

    /// Blocks exactly the links that `is_blocked` selects. Newly blocked links close before any other opens.
    pub fn block(&mut self, is_blocked: impl Fn(NodeId, NodeId) -> bool) -> Step {
        self.block_links(self.links_where(&self.linked_nodes(), is_blocked))
    }

    pub(crate) fn linked_nodes(&self) -> Vec<NodeId> {
        let mut nodes = self.cluster.all_nodes();
        nodes.retain(|&node| self.cluster.nodes().contains(&node) || self.is_up(node));
        nodes
    }

    /// Like [`Context::block`], for links of any role.
    pub(crate) fn block_links(&mut self, links: BTreeSet<Link>) -> Step {
        if links == self.blocked.0 {
            return Ok(());
        }
        let id = (!links.is_empty()).then(|| self.next_id());
        if let Some(id) = id {
            let sides = describe(&self.linked_nodes(), &links);
            let (kind, injection) = if self.drops {
                (
                    FaultKind::Partition,
                    partition::injection(Cut { name: format!("cut {sides}"), links: links.clone() }),
                )
            } else {
                let held = ImpairedLinks { name: format!("packets held: {sides}"), links: links.clone() };
                (
                    FaultKind::Packets,
                    packets::injection(held, Impairment { hold: true, ..Impairment::default() }, 0),
                )
            };
            self.injector.apply(id.0, kind, injection, None)?;
            self.note_fault(id, kind);
        }
        self.count_deposed_reads();
        let (_, previous) = std::mem::replace(&mut self.blocked, (links, id));
        previous.map_or(Ok(()), |fault| self.undo(fault))
    }

    pub(crate) fn count_deposed_reads(&mut self) {
        if let Some((node, before)) = self.deposed.take() {
            *self.run.coverage.locked().deposed_leader_reads.get_or_insert(0) +=
                self.clients.reads_sent(node) - before;
        }
    }
}

/// Draws what a power loss does to unsynced data. Mostly it loses all.
pub(crate) fn draw_loss(rng: &mut Pcg64Mcg) -> Loss {
    let seed = rng.random::<u32>().into();
    let torn = Loss { keep_percent: rng.random_range(20..=80), torn: Torn::Sector, seed };
    if rng.random_bool(0.4) { torn } else { Loss::ALL }
}

/// `n1 | n2 n3` if the links split the nodes in two, and otherwise a list.
fn describe(nodes: &[NodeId], links: &BTreeSet<Link>) -> String {
    let (far, near): (Vec<NodeId>, Vec<NodeId>) =
        nodes.iter().partition(|&&to| links.contains(&Link { from: nodes[0], to }));
    let all = all_links(nodes);
    let names = |side: &[NodeId]| Vec::from_iter(side.iter().map(ToString::to_string)).join(" ");
    if all.iter().filter(|link| near.contains(&link.from) != near.contains(&link.to)).eq(links) {
        format!("{} | {}", names(&near), names(&far))
    } else if *links == all {
        "all links".to_owned()
    } else {
        Vec::from_iter(links.iter().map(ToString::to_string)).join(" ")
    }
}
