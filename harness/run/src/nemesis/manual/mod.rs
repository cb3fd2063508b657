//! Faults that are given by hand, one at a time, in a local cluster.
//!
//! They go through a run's injector, with three differences:
//!
//! * A fault hits the nodes that it names or fails, where a run would choose others.
//! * Without `for`, it lasts until it is ended by hand.
//! * Commands come in any order, so one may end another's fault, as a kill ends a pause. Each command therefore finishes by
//!   closing the records of faults that are over.

mod for_run;
mod links;
mod record;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Cluster, Evidence, NodeState, Replacement};
use ordeal_lab::{Impairment, Link, all_links};
use ordeal_plan::faults::{packets, partition};
use ordeal_plan::injectable::{Aim, Topology};
use ordeal_plan::{
    AdminChange, Cut, Entry, Fault, FaultKind, ImpairedLinks, Injection, NodeNames, Role, Victims,
};
use ordeal_results::artifacts::fault_log::FaultLog;
use ordeal_system::faults::{Driver, Effect, Overlap};
use ordeal_system::leaders;

pub use self::for_run::KnownFault;
pub use self::record::CALM_MS;
use self::record::Record;
use self::words::RUN_HINT;
pub use self::words::{InvalidWords, ManualFault};
use super::action_error::ScheduleError;
use super::injector::{Injector, Outcome};
use super::target::FaultTarget;

const NS_PER_MS: u64 = 1_000_000;
/// How long a fault on the leader waits for one.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The faults of a cluster that have been given so far.
pub struct ManualFaults<'a> {
    cluster: &'a Cluster,
    injector: Injector<'a>,
    names: NodeNames,
    /// By fault number.
    records: BTreeMap<usize, Record>,
    /// The lines that have not been shown yet.
    evidence: Vec<String>,
    /// Whether the present command is that of a run.
    is_for_run: bool,
}

impl<'a> ManualFaults<'a> {
    /// `log` has the cluster's clock.
    pub fn new(cluster: &'a Cluster, log: FaultLog<'a>) -> Self {
        let mut injector = Injector::new(None, cluster, log);
        injector.cuts_any_link = true;
        let names = NodeNames::of(&cluster.system().capabilities());
        ManualFaults {
            cluster,
            injector,
            names,
            records: BTreeMap::new(),
            evidence: Vec::new(),
            is_for_run: false,
        }
    }

    /// Returns the names that may stand for nodes.
    pub fn names(&self) -> &NodeNames {
        &self.names
    }

    /// Returns a line for each step that has been verified since the last call.
    pub fn take_evidence(&mut self) -> Vec<String> {
        std::mem::take(&mut self.evidence)
    }

    /// Parses a line of a schedule without its time.
    pub fn parse(&self, line: &str) -> anyhow::Result<ManualFault> {
        words::read_fault(line, &self.cluster.system().capabilities())
    }

    /// Returns the nodes that these words stand for, as the target of a kill. `all` includes those that are down.
    pub fn nodes(&mut self, text: &str) -> anyhow::Result<Vec<NodeId>> {
        match words::read_victims(text, &self.names)? {
            Victims::Role { role: Role::All, .. } => Ok(self.cluster.nodes().to_vec()),
            victims => Ok(self.resolve(&Fault::kill(victims))?.nodes().to_vec()),
        }
    }

    /// Injects a fault.
    pub fn inject(&mut self, given: &ManualFault) -> anyhow::Result<()> {
        let fault = self.resolve(&given.fault)?;
        self.check(&fault)?;
        if fault.kind.driver() == Driver::Admin {
            self.change(&fault, given.for_ms)?;
        } else {
            for part in split_by_node(fault) {
                let number = self.injector.log.next_number();
                let record = self.new_record(part.to_string(), vec![part.clone()], given.for_ms);
                let outcome = self.injector.inject(number, &part, None);
                self.begin(number, record, outcome)?;
            }
        }
        self.end_due()
    }

    /// Cuts exactly these links. The earlier partitions end afterwards, so that no link heals between the two.
    pub fn partition(&mut self, label: &str, links: BTreeSet<Link>) -> anyhow::Result<()> {
        ensure!(!links.is_empty(), "{label}: there is no such link");
        let earlier = self.own_partitions();
        let faults = links::as_cuts(&links);
        self.apply(faults, partition::injection(Cut { name: label.to_owned(), links }), None)?;
        for number in earlier {
            self.end_as(number, label)?;
        }
        self.keep_last_evidence();
        Ok(())
    }

    /// Impairs exactly these links. The earlier packet faults end first, because a hold among them would win.
    pub fn impair(
        &mut self,
        label: &str,
        links: BTreeSet<Link>,
        impairment: Impairment,
        seed: u64,
    ) -> anyhow::Result<()> {
        self.end_all(self.active_of_kind(FaultKind::Packets))?;
        if impairment.is_none() {
            return self.act(&Action::Impair { links, impairment, seed });
        }
        ensure!(!links.is_empty(), "{label}: there is no such link");
        let faults = links::as_packet_faults(&links, impairment, seed);
        let impaired = ImpairedLinks { name: label.to_owned(), links };
        self.apply(faults, packets::injection(impaired, impairment, seed), None)?;
        self.keep_last_evidence();
        Ok(())
    }

    /// Ends all faults, except that nodes stay down or paused.
    pub fn heal(&mut self) -> anyhow::Result<()> {
        let had_partition = !self.active_of_kind(FaultKind::Partition).is_empty();
        // 1. Packet faults end first, because held packets would block the verification of the links.
        let released = self.end_all(self.active_of_kind(FaultKind::Packets));
        // 2. The other faults end.
        self.end_all(
            self.active_where(|record| !matches!(record.kind().effect(), Effect::Down | Effect::Paused)),
        )?;
        // 3. Verify what is not yet verified. The end of a partition has verified the links, but until then it may have
        // blocked the verification of step 1.
        if !had_partition {
            released?;
            self.act(&Action::Heal)?;
        } else if released.is_err() {
            self.act(&self.no_impairment())?;
        }
        Ok(())
    }

    /// Starts nodes that are down. Others are left alone, unless none is down.
    pub fn start(&mut self, nodes: &[NodeId]) -> anyhow::Result<()> {
        let down: Vec<NodeId> = nodes.iter().copied().filter(|&node| self.is_down(node)).collect();
        ensure!(!down.is_empty(), "{} already running", subject(nodes));
        // 1. End the faults that keep only these nodes down.
        self.end_all(self.active_within(Effect::Down, &down))?;
        // 2. A node that is still down has crashed, or has lost power together with one that stays down.
        for node in down {
            if self.is_down(node) {
                self.release_from_power_loss(node);
                self.act(&Action::Start { node })?;
            }
        }
        self.close_finished()
    }

    /// Resumes the paused ones of these nodes.
    pub fn resume(&mut self, nodes: &[NodeId]) -> anyhow::Result<()> {
        let pauses = self.active_within(Effect::Paused, nodes);
        ensure!(!pauses.is_empty(), "{} not paused", subject(nodes));
        self.end_all(pauses)
    }

    /// Shuts the running ones of these nodes down gracefully, and starts them all.
    pub fn restart(&mut self, nodes: &[NodeId]) -> anyhow::Result<()> {
        // A paused node could not react to its signal.
        self.end_all(self.active_within(Effect::Paused, nodes))?;
        for &node in nodes {
            if !self.is_down(node) {
                let fault = Fault::kill(Victims::Nodes(vec![node])).graceful();
                self.inject(&ManualFault { fault, for_ms: None })?;
            }
        }
        self.start(nodes)
    }

    /// Gives nodes new files, one after the other, and starts them.
    pub fn wipe(&mut self, nodes: &[NodeId]) -> anyhow::Result<()> {
        let limit = self.cluster.system().capabilities().start_timeout;
        for &node in nodes {
            let asked_ns = (self.injector.log.now_ns)();
            let label = format!("wipe {node}");
            let proof = Replacement { cluster: self.cluster, node, limit }.wipe().context(label.clone())?;
            self.note(&label, &[self.injector.log.evidence(asked_ns, proof)]);
        }
        self.close_finished()
    }

    /// Returns the time until the next fault is to end.
    pub fn next_end(&self) -> Option<Duration> {
        let until_ms = self.active().filter_map(|record| record.until_ms).min()?;
        Some(Duration::from_millis(until_ms.saturating_sub(self.now_ms())))
    }

    /// Ends the faults whose time is over.
    pub fn end_due(&mut self) -> anyhow::Result<()> {
        let now_ms = self.now_ms();
        self.end_all(self.active_where(|record| record.until_ms.unwrap_or(u64::MAX) <= now_ms))
    }

    /// Returns whether the active faults only keep nodes down until they are started, which needs no record.
    pub fn can_be_forgotten(&self) -> bool {
        self.active().all(|record| record.kind().effect() == Effect::Down && record.until_ms.is_none())
    }

    /// Describes the active faults.
    pub fn descriptions(&self) -> Vec<String> {
        let mut descriptions = Vec::new();
        for record in self.active() {
            let mut text = record.label.clone();
            if let Some(until_ms) = record.until_ms {
                text += &format!(", for {} s more", until_ms.saturating_sub(self.now_ms()).div_ceil(1_000));
            }
            descriptions.push(self.names.in_own_text(&text));
        }
        descriptions
    }

    /// Returns all faults so far, as a schedule.
    pub fn schedule(&self) -> Vec<Entry> {
        record::schedule(self.records.values().collect(), self.now_ms())
    }

    /// Checks that the named nodes exist, and replaces a word such as `leader` by its nodes.
    fn resolve(&mut self, fault: &Fault) -> anyhow::Result<Fault> {
        let members = self.cluster.nodes();
        for node in fault.mentioned_nodes() {
            ensure!(
                members.contains(&node),
                "{node} is not in this cluster\nhint: its nodes are {}",
                Victims::Nodes(members.to_vec())
            );
        }
        let Some(Victims::Role { role, otherwise: fallbacks }) = &fault.victims else {
            return Ok(fault.clone());
        };

        // Without further words, the leader is that of the first role that reports one.
        self.injector.victims.role = None;
        if matches!(role, Role::Leader | Role::Follower)
            && fallbacks.is_empty()
            && let Some(position) = self.cluster.roles().iter().position(|role| role.reports_leader)
        {
            self.injector.victims.role = Some(position);
            self.await_leader();
        }

        // If no node has the role, the injector takes any other. That will do only if the user has named fallbacks.
        let resolved = self.injector.victims.resolve(fault).map_err(anyhow::Error::msg)?;
        let has_role = matches!(resolved.victims, Some(Victims::Role { .. }));
        ensure!(has_role || !fallbacks.is_empty(), "no node is {role} now\nhint: name a node");
        Ok(resolved)
    }

    fn await_leader(&self) {
        let since = Instant::now();
        while FaultTarget::leader(self.cluster).is_none() && since.elapsed() < ELECTION_TIME_MAX {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Refuses a fault that cannot work on all of its nodes, before it hits the first.
    fn check(&self, fault: &Fault) -> anyhow::Result<()> {
        if needs_running_nodes(fault) {
            for &node in fault.nodes() {
                ensure!(!self.is_down(node), "{node} is down");
            }
        }
        let system = self.cluster.system().capabilities();
        let topology = Topology {
            system: &system,
            nodes: self.cluster.nodes(),
            clients: None,
            groups: None,
            shards: None,
        };
        let admin = self.cluster.system().admin();
        ensure!(
            fault.kind != FaultKind::Members || admin.is_some_and(|admin| admin.changes_members()),
            "{fault}: the system cannot change its members\nhint: describe that under [admin] in its file"
        );
        fault.check(&topology).map_err(|reason| anyhow!("{fault}: {reason}"))
    }

    /// Makes a change through the admin API. Unlike in a run, it is tried only once.
    fn change(&mut self, fault: &Fault, for_ms: Option<u64>) -> anyhow::Result<()> {
        let (action, undo) = match fault.parameters() {
            Some(AdminChange::Remove) => {
                let node = fault.nodes()[0];
                (Action::Remove { node }, Some(Action::Add { node }))
            }
            Some(&AdminChange::Leave { group }) => (Action::Leave { group }, Some(Action::Join { group })),
            Some(&AdminChange::MoveShard { shard, steps }) => (Action::MoveShard { shard, steps }, None),
            Some(AdminChange::Transfer { order }) => (self.transfer(order)?, None),
            _ => bail!("`{fault}` needs a run\nhint: {RUN_HINT}"),
        };
        if let Some(undo) = undo {
            return self.apply(
                vec![fault.clone()],
                Injection::single(fault.to_string(), action, undo),
                for_ms,
            );
        }
        // There is nothing to undo, so the fault is over once it is verified.
        let mut record = self.new_record(fault.to_string(), vec![fault.clone()], None);
        self.act(&action)?;
        record.end(self.now_ms());
        self.records.insert(self.injector.log.next_number(), record);
        Ok(())
    }

    /// Returns the transfer of the last group to the first candidate that does not lead it.
    fn transfer(&self, candidates: &[NodeId]) -> anyhow::Result<Action> {
        let (group, (_, leader)) =
            leaders(&self.cluster.membership().views()).pop_last().context("no node leads")?;
        match candidates.iter().find(|node| **node != leader) {
            Some(&to) => Ok(Action::Transfer { group, to }),
            None => bail!("{leader} leads already"),
        }
    }

    /// Carries out actions as one fault, which `faults` describe in the schedule.
    fn apply(&mut self, faults: Vec<Fault>, injection: Injection, for_ms: Option<u64>) -> anyhow::Result<()> {
        let number = self.injector.log.next_number();
        let record = self.new_record(injection.name.clone(), faults, for_ms);
        let outcome = self.injector.apply(number, record.kind(), injection, None);
        self.begin(number, record, outcome)
    }

    fn new_record(&self, label: String, faults: Vec<Fault>, for_ms: Option<u64>) -> Record {
        let at_ms = self.now_ms();
        let until_ms = for_ms.map(|for_ms| at_ms + for_ms);
        Record { label, faults, at_ms, until_ms, is_active: true, is_of_run: self.is_for_run }
    }

    /// Keeps the record of a fault that has begun. Any other outcome is an error.
    fn begin(
        &mut self,
        number: usize,
        record: Record,
        outcome: Result<Outcome, ScheduleError>,
    ) -> anyhow::Result<()> {
        let error = match outcome {
            Ok(Outcome::Began(evidence)) => {
                self.note(&record.label, &evidence);
                self.records.insert(number, record);
                return self.close_finished();
            }
            Ok(Outcome::Skipped { reason }) => anyhow!("{}: {reason}", record.label),
            Err(error) => failure(&record.label, error),
        };
        // A run would end here. The cluster goes on, so the network must be as the active faults say.
        if record.kind() == FaultKind::Packets {
            self.injector.reapply(&self.no_impairment());
        } else if record.kind() == FaultKind::Partition {
            self.injector.reapply(&Action::Heal);
        }
        Err(error)
    }

    /// Undoes faults. The first error is returned after the others have been tried.
    fn end_all(&mut self, numbers: Vec<usize>) -> anyhow::Result<()> {
        let mut result = Ok(());
        for number in numbers {
            result = result.and(self.end(number));
        }
        result.and(self.close_finished())
    }

    fn end(&mut self, number: usize) -> anyhow::Result<()> {
        let record = &self.records[&number];
        let label = match self.injector.first_undo(number) {
            Some(action) => action.to_string(),
            None if record.kind().effect() == Effect::Down => {
                Action::StartAll { nodes: record.nodes().iter().copied().collect() }.to_string()
            }
            None => format!("undo {}", record.label),
        };
        self.end_as(number, &label)
    }

    /// Undoes a fault, and notes the evidence under a label.
    fn end_as(&mut self, number: usize, label: &str) -> anyhow::Result<()> {
        if self.has_lost_effect(&self.records[&number]) {
            self.injector.forget(number);
        }
        let now_ms = self.now_ms();
        if let Some(record) = self.records.get_mut(&number) {
            record.end(now_ms);
        }
        match self.injector.undo(number) {
            Ok(Some(evidence)) => self.note(label, &evidence),
            Ok(None) => {}
            Err(error) => return Err(failure(label, error)),
        }
        Ok(())
    }

    /// Ends the faults that others have ended already, as a kill ends a pause, and a restart a clock fault.
    fn close_finished(&mut self) -> anyhow::Result<()> {
        for number in self.injector.active() {
            let Some(record) = self.records.get(&number) else { continue };
            if self.has_lost_effect(record) || self.injector.has_ended(number) {
                self.end(number)?;
            }
        }
        Ok(())
    }

    /// Returns whether none of a fault's nodes is still in the state into which it has put them.
    fn has_lost_effect(&self, record: &Record) -> bool {
        let mut nodes = record.nodes().iter().copied();
        match record.kind().effect() {
            Effect::Down => !nodes.any(|node| self.is_down(node)),
            Effect::Paused => {
                !nodes.any(|node| matches!(self.cluster.processes().state(node), NodeState::Paused { .. }))
            }
            Effect::Degraded | Effect::Links | Effect::HeldSyncs => false,
        }
    }

    /// Gives a node that starts before the others of a power loss its own line in the schedule.
    fn release_from_power_loss(&mut self, node: NodeId) {
        let shared = self
            .active_where(|record| record.kind().effect() == Effect::Down && record.nodes().contains(&node));
        let Some(&number) = shared.first() else { return };
        let record = &self.records[&number];
        let mut own = record.narrowed_to(vec![node]);
        own.end(self.now_ms());
        let others =
            record.narrowed_to(record.nodes().iter().copied().filter(|other| *other != node).collect());
        self.records.insert(self.injector.log.next_number(), own);
        self.records.insert(number, others);
    }

    fn act(&mut self, action: &Action) -> anyhow::Result<()> {
        let evidence = FaultTarget::act(self.cluster, action)?;
        self.note(&action.to_string(), &[evidence]);
        Ok(())
    }

    fn note(&mut self, label: &str, evidence: &[Evidence]) {
        let proofs: Vec<&str> = evidence.iter().map(|step| step.proof.as_str()).collect();
        self.evidence.push(format!("{label}: {}", proofs.join("; ")));
    }

    /// The last step of a network fault verifies all links, which makes the earlier evidence outdated.
    fn keep_last_evidence(&mut self) {
        self.evidence = Vec::from_iter(self.evidence.pop());
    }

    fn no_impairment(&self) -> Action {
        Action::Impair { links: all_links(self.cluster.nodes()), impairment: Impairment::default(), seed: 0 }
    }

    fn active(&self) -> impl Iterator<Item = &Record> {
        self.records.values().filter(|record| record.is_active)
    }

    /// Returns the active partitions that a new one replaces.
    fn own_partitions(&self) -> Vec<usize> {
        self.active_where(|record| {
            record.kind() == FaultKind::Partition && record.is_of_run == self.is_for_run
        })
    }

    fn active_of_kind(&self, kind: FaultKind) -> Vec<usize> {
        self.active_where(|record| record.kind() == kind)
    }

    /// Returns the numbers of the active faults that have an effect, and hit none but these nodes.
    fn active_within(&self, effect: Effect, nodes: &[NodeId]) -> Vec<usize> {
        self.active_where(|record| {
            record.kind().effect() == effect && record.nodes().iter().all(|node| nodes.contains(node))
        })
    }

    fn active_where(&self, is_selected: impl Fn(&Record) -> bool) -> Vec<usize> {
        let mut numbers = Vec::new();
        for (&number, record) in &self.records {
            if record.is_active && is_selected(record) {
                numbers.push(number);
            }
        }
        numbers
    }

    fn is_down(&self, node: NodeId) -> bool {
        matches!(self.cluster.processes().state(node), NodeState::Down | NodeState::Crashed { .. })
    }

    fn now_ms(&self) -> u64 {
        (self.injector.log.now_ns)() / NS_PER_MS
    }
}

fn needs_running_nodes(fault: &Fault) -> bool {
    fault.kind.driver() == Driver::Injector
        && fault.kind.effect() != Effect::Links
        && fault.parameters.aim() == Aim::RunningNodes
}

/// Gives each node a fault of its own if the kind allows that, so that one can end before the others.
fn split_by_node(fault: Fault) -> Vec<Fault> {
    if fault.nodes().len() < 2 || !needs_running_nodes(&fault) || fault.kind.overlap() == Overlap::Never {
        return vec![fault];
    }
    fault.nodes().iter().map(|&node| fault.with_victims(Victims::Nodes(vec![node]))).collect()
}

/// Words the injector's error with the user's own name for the fault.
fn failure(label: &str, error: ScheduleError) -> anyhow::Error {
    match error {
        ScheduleError::NotVerified { reason, .. } | ScheduleError::NotStarted { reason, .. } => {
            anyhow!("{label}: {}", reason.reason)
        }
        ScheduleError::Store(error) => error.into(),
    }
}

fn subject(nodes: &[NodeId]) -> String {
    format!("{} {}", Victims::Nodes(nodes.to_vec()), if nodes.len() == 1 { "is" } else { "are" })
}
