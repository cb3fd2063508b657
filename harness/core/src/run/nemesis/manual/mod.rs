//! Faults that are given by hand, one at a time, and the schedule that repeats them.
//!
//! They go through a run's injector, with two differences. A fault hits the nodes that it names or fails, where a run would
//! choose others. And without `for`, it lasts until it is ended by hand.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use super::injector::Injector;
use super::target::FaultTarget;
use crate::artifacts::fault_log::FaultLog;
use crate::artifacts::{Event, read_events};
use crate::cluster::{Action, Cluster, Evidence, NodeState};
use crate::lab::{Impairment, all_links};
use crate::node_id::NodeId;
use crate::plan::faults::added::stop;
use crate::plan::{
    Fault, FaultKind, Injection, MembersChange, NodeNames, PlannedFault, Role, Script, Victims, Words,
};
use crate::system::leaders;

const NS_PER_MS: u64 = 1_000_000;
/// How long a fault on the leader waits for one.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RUN_HINT: &str = "write it into a file, for `ordeal run --schedule`";
/// In the schedule, the time before the first fault, and the longest time without a fault.
pub const CALM_MS: u64 = 3_000;

/// Text that is not a fault, or names no node.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidWords(String);

/// The faults of a cluster that have been given so far.
pub struct ManualFaults<'a> {
    cluster: &'a Cluster,
    injector: Injector<'a>,
    names: NodeNames,
    /// The injector's log, and the number of its events that have been reported.
    events: (&'a Path, usize),
    /// By fault number.
    entries: BTreeMap<usize, Entry>,
    evidence: Vec<String>,
}

#[derive(Clone)]
struct Entry {
    label: String,
    /// Its lines in the schedule, which are all of one kind.
    faults: Vec<Fault>,
    at_ms: u64,
    /// When it has ended, or is to end.
    until_ms: Option<u64>,
    is_active: bool,
}

impl Entry {
    fn kind(&self) -> FaultKind {
        self.faults[0].kind()
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.faults[0].victims().map(|victims| victims.named().to_vec()).unwrap_or_default()
    }

    fn takes_nodes_down(&self) -> bool {
        let fault = &self.faults[0];
        matches!(fault, Fault::Kill { .. } | Fault::Power { .. } | Fault::Damage { .. }) || is_stop(fault)
    }

    fn is_pause(&self) -> bool {
        matches!(self.faults[0], Fault::Pause { .. })
    }
}

impl<'a> ManualFaults<'a> {
    /// `log` writes to the file `events`, and has the cluster's clock.
    pub fn new(cluster: &'a Cluster, log: FaultLog<'a>, events: &'a Path) -> Self {
        let mut injector = Injector::new(None, cluster, log);
        injector.cuts_any_link = true;
        let names = NodeNames::of(&cluster.system().capabilities());
        let (entries, evidence) = Default::default();
        ManualFaults { cluster, injector, names, events: (events, 0), entries, evidence }
    }

    /// Returns the names that may stand for nodes.
    pub fn names(&self) -> &NodeNames {
        &self.names
    }

    /// Returns a line for each step that has been verified since the last call.
    pub fn take_evidence(&mut self) -> Vec<String> {
        std::mem::take(&mut self.evidence)
    }

    /// Parses a line of a schedule without its time. Returns the fault, and its duration if it has one.
    pub fn parse(&self, line: &str) -> Result<(Fault, Option<u64>), InvalidWords> {
        let mut words = Words::of(line);
        let words = Vec::from_iter(std::iter::from_fn(|| words.next("").ok()));
        let (line, is_timed) = (words.join(" "), words.iter().rev().nth(1) == Some(&"for"));
        let capabilities = self.cluster.system().capabilities();
        let read = |end: &str| Script::for_system(&format!("0 {line}{end}"), &capabilities);
        let parsed = if is_timed { read("") } else { read(" for 0").or_else(|_| read("")) };
        let planned = parsed.map(|(mut script, _)| script.faults.remove(0)).map_err(|error| {
            let hint = match self.names.is_empty() {
                true => "a fault is like `kill leader` or `disk n2 full for 10`".to_owned(),
                false => format!("the names are {}", self.names.listing()),
            };
            InvalidWords(format!("{}\nhint: {hint}", error.without_position()))
        })?;
        if planned.anchor.is_some() || !planned.event_triggers().is_empty() {
            return Err(InvalidWords(format!("a trigger needs a run\nhint: {RUN_HINT}")));
        }
        Ok((planned.fault, is_timed.then_some(planned.for_ms)))
    }

    /// Returns the nodes that these words stand for, as the target of a fault. `all` includes those that are down.
    pub fn nodes(&mut self, words: &str) -> anyhow::Result<Vec<NodeId>> {
        let is_reserved =
            |word: &str| word.parse::<NodeId>().is_ok() || Role::ALL.iter().any(|it| it.to_string() == word);
        // The parser would refuse the name of a role that takes no kills.
        let numbered =
            words.split_whitespace().map(|word| match self.names.find(word).filter(|_| !is_reserved(word)) {
                Some(nodes) => String::from_iter(nodes.iter().map(|node| format!("{node} "))),
                None => format!("{word} "),
            });
        match self.parse(&format!("kill {}", String::from_iter(numbered)))?.0 {
            Fault::Kill { victims: Victims::Role { role: Role::All, .. } } => {
                Ok(self.cluster.nodes().to_vec())
            }
            fault => Ok(self.resolve(&fault)?.victims().map(|it| it.named().to_vec()).unwrap_or_default()),
        }
    }

    /// Injects a fault, which ends after `for_ms` if that is given.
    pub fn inject(&mut self, fault: &Fault, for_ms: Option<u64>) -> anyhow::Result<()> {
        let fault = self.resolve(fault)?;
        let nodes = fault.victims().map(|victims| victims.named().to_vec()).unwrap_or_default();
        let is_of_links = matches!(fault.kind(), FaultKind::Partition | FaultKind::Packets);
        let needs_running_nodes =
            !is_of_links && !matches!(fault, Fault::Power { .. } | Fault::Members { .. });
        if let Some(node) = nodes.iter().find(|&&node| needs_running_nodes && self.is_down(node)) {
            bail!("{node} is down");
        }
        // Each node then has a fault of its own, which can end before the others.
        let is_split = needs_running_nodes && nodes.len() > 1 && (fault.added().is_none() || is_stop(&fault));
        let parts = match is_split {
            true => nodes.iter().map(|&node| fault.with_victims(Victims::Nodes(vec![node]))).collect(),
            false => vec![fault],
        };
        parts.iter().try_for_each(|fault| self.inject_one(fault, for_ms))?;
        self.end_due()
    }

    /// Injects a network fault in one step, and ends the earlier ones of its kind. `faults` describe it in a schedule.
    pub fn replace(&mut self, label: &str, action: Action, faults: Vec<Fault>) -> anyhow::Result<()> {
        let (kind, undo) = match &action {
            Action::Treat { links, seed, .. } => {
                (FaultKind::Packets, Action::impair(links.clone(), Impairment::default(), *seed))
            }
            _ => (FaultKind::Partition, Action::Heal),
        };
        // An earlier hold would win. Links, however, must not heal between two partitions.
        self.end_where(|entry| entry.kind() == kind && kind == FaultKind::Packets)?;
        if action == undo {
            return self.act(&action);
        }
        ensure!(!faults.is_empty(), "{label}: there is no such link");
        let earlier =
            Vec::from_iter(self.active().filter(|(_, it)| it.kind() == kind).map(|(number, _)| number));
        let injection = Injection { name: label.to_owned(), steps: vec![(action, undo)] };
        self.begin(label.to_owned(), faults, None, |injector, number| {
            injector.apply(number, kind, injection, None)
        })?;
        earlier.into_iter().try_for_each(|number| self.end_as(number, label))?;
        // The last step has verified all links.
        self.evidence = Vec::from_iter(self.evidence.pop());
        Ok(())
    }

    /// Ends all faults, except that nodes stay down or paused.
    pub fn heal(&mut self) -> anyhow::Result<()> {
        let has_partition = self.active().any(|(_, entry)| entry.kind() == FaultKind::Partition);
        // Held packets would block the verification of the links, and cut links may block that of the packets.
        let released = self.end_where(|entry| entry.kind() == FaultKind::Packets);
        self.end_where(|entry| !entry.takes_nodes_down() && !entry.is_pause())?;
        match has_partition {
            true if released.is_err() => self.act(&self.no_impairment()),
            true => Ok(()),
            false => released.and_then(|()| self.act(&Action::Heal)),
        }
    }

    /// Starts nodes that are down. Others are left alone, unless none is down.
    pub fn start(&mut self, nodes: &[NodeId]) -> anyhow::Result<()> {
        let down = Vec::from_iter(nodes.iter().copied().filter(|&node| self.is_down(node)));
        ensure!(!down.is_empty(), "{} already running", subject(nodes));
        self.end_where(|entry| {
            entry.takes_nodes_down() && entry.nodes().iter().all(|node| down.contains(node))
        })?;
        for node in down {
            if self.is_down(node) {
                self.release_from_power_loss(node);
                self.act(&Action::Start { node })?;
            }
        }
        self.sweep()
    }

    /// Resumes the paused ones of these nodes.
    pub fn resume(&mut self, nodes: &[NodeId]) -> anyhow::Result<()> {
        let is_wanted = |entry: &Entry| entry.is_pause() && nodes.contains(&entry.nodes()[0]);
        ensure!(self.active().any(|(_, entry)| is_wanted(entry)), "{} not paused", subject(nodes));
        self.end_where(is_wanted)
    }

    /// Stops the running ones of these nodes gracefully, and starts them all.
    pub fn restart(&mut self, nodes: &[NodeId]) -> anyhow::Result<()> {
        self.end_where(|entry| entry.is_pause() && nodes.contains(&entry.nodes()[0]))?;
        for &node in nodes {
            if !self.is_down(node) {
                self.inject(&self.parse(&format!("{} {node}", stop::NAME))?.0, None)?;
            }
        }
        self.start(nodes)
    }

    /// Returns the time until the next fault is to end.
    pub fn next_end(&self) -> Option<Duration> {
        let until_ms = self.active().filter_map(|(_, entry)| entry.until_ms).min()?;
        Some(Duration::from_millis(until_ms.saturating_sub(self.now_ms())))
    }

    /// Ends the faults whose time is over.
    pub fn end_due(&mut self) -> anyhow::Result<()> {
        let now_ms = self.now_ms();
        self.end_where(|entry| entry.until_ms.is_some_and(|until_ms| until_ms <= now_ms))
    }

    /// Describes the active faults.
    pub fn descriptions(&self) -> Vec<String> {
        let describe = |(_, entry): (_, &Entry)| {
            let left = entry.until_ms.map(|until_ms| until_ms.saturating_sub(self.now_ms()).div_ceil(1_000));
            let left = left.map(|seconds| format!(", for {seconds} s more")).unwrap_or_default();
            self.names.in_own_text(&format!("{}{left}", entry.label))
        };
        self.active().map(describe).collect()
    }

    /// Returns all faults so far, with long calm times shortened. Those without an end last until now.
    pub fn schedule(&self) -> Vec<PlannedFault> {
        let mut entries = Vec::from_iter(self.entries.values());
        entries.sort_by_key(|entry| entry.at_ms);
        let (mut planned, mut busy_until_ms) = (Vec::new(), None);
        let (mut last_at_ms, mut at_ms) = (0, CALM_MS);
        for entry in entries {
            if let Some(busy_until_ms) = busy_until_ms {
                at_ms += entry.at_ms.min(busy_until_ms + CALM_MS) - last_at_ms;
            }
            let until_ms = entry.until_ms.unwrap_or(self.now_ms());
            (last_at_ms, busy_until_ms) = (entry.at_ms, busy_until_ms.max(Some(until_ms)));
            let line = |fault| PlannedFault { at_ms, for_ms: until_ms - entry.at_ms, anchor: None, fault };
            planned.extend(entry.faults.iter().cloned().map(line));
        }
        planned
    }

    /// Replaces a role by its nodes, and checks that the nodes exist.
    fn resolve(&mut self, fault: &Fault) -> anyhow::Result<Fault> {
        let (victims, all) = (fault.victims(), self.cluster.nodes());
        let mut named = victims.as_ref().map(|victims| victims.named().to_vec()).unwrap_or_default();
        named.extend(fault.between().into_iter().flat_map(|between| between.others));
        if let Some(node) = named.iter().find(|node| !all.contains(node)) {
            let members = Vec::from_iter(all.iter().map(NodeId::to_string)).join(" ");
            bail!("{node} is not in this cluster\nhint: its nodes are {members}");
        }
        let Some(Victims::Role { role, otherwise }) = victims else { return Ok(fault.clone()) };
        let is_of_leader = matches!(role, Role::Leader | Role::Follower) && otherwise.is_empty();
        self.injector.role = self.cluster.roles().iter().position(|it| it.reports_leader && is_of_leader);
        let since = Instant::now();
        while self.injector.role.is_some()
            && FaultTarget::leader(self.cluster).is_none()
            && since.elapsed() < ELECTION_TIME_MAX
        {
            std::thread::sleep(POLL_INTERVAL);
        }
        let resolved = self.injector.resolve(fault).map_err(anyhow::Error::msg)?;
        ensure!(
            matches!(resolved.victims(), Some(Victims::Role { .. })) || !otherwise.is_empty(),
            "no node is {role} now\nhint: name a node"
        );
        Ok(resolved)
    }

    fn inject_one(&mut self, fault: &Fault, for_ms: Option<u64>) -> anyhow::Result<()> {
        let (label, faults) = (fault.to_string(), vec![fault.clone()]);
        let (action, undo) = match fault {
            Fault::Members { change: MembersChange::Leaves(victims) }
                if self.cluster.system().capabilities().admits_spares =>
            {
                let node = victims.named()[0];
                (Action::Remove { node }, Some(Action::Add { node }))
            }
            &Fault::JoinLeave { group } => (Action::Leave { group }, Some(Action::Join { group })),
            &Fault::MoveShards { shard, steps } => (Action::MoveShard { shard, steps }, None),
            Fault::Transfer { order } => {
                let (group, (_, leader)) =
                    leaders(&self.cluster.views()).pop_last().context("no node leads")?;
                let to = order.iter().find(|node| **node != leader);
                (
                    Action::Transfer { group, to: *to.with_context(|| format!("{leader} leads already"))? },
                    None,
                )
            }
            _ if fault.kind().is_change() || fault.kind() == FaultKind::Episode => {
                bail!("`{fault}` needs a run\nhint: {RUN_HINT}")
            }
            _ => {
                return self
                    .begin(label, faults, for_ms, |injector, number| injector.inject(number, fault, None));
            }
        };
        let Some(undo) = undo else {
            let at_ms = self.now_ms();
            self.act(&action)?;
            let entry = Entry { label, faults, at_ms, until_ms: Some(self.now_ms()), is_active: false };
            self.entries.insert(self.injector.log.next_number(), entry);
            return Ok(());
        };
        let injection = Injection { name: label.clone(), steps: vec![(action, undo)] };
        self.begin(label, faults, for_ms, |injector, number| {
            injector.apply(number, fault.kind(), injection, None)
        })
    }

    fn begin(
        &mut self,
        label: String,
        faults: Vec<Fault>,
        for_ms: Option<u64>,
        inject: impl FnOnce(&mut Injector<'a>, usize) -> Result<(), super::ScheduleError>,
    ) -> anyhow::Result<()> {
        let (number, at_ms) = (self.injector.log.next_number(), self.now_ms());
        let injected = inject(&mut self.injector, number);
        let reported = self.report(&label);
        if injected.is_err() || reported.is_err() {
            // A run would end here. The cluster goes on, so the network must be as the active faults say.
            match faults[0].kind() {
                FaultKind::Packets => self.injector.reapply(&self.no_impairment()),
                FaultKind::Partition => self.injector.reapply(&Action::Heal),
                _ => {}
            }
            return reported.and(injected.map_err(Into::into));
        }
        let until_ms = for_ms.map(|for_ms| at_ms + for_ms);
        self.entries.insert(number, Entry { label, faults, at_ms, until_ms, is_active: true });
        self.sweep()
    }

    /// Undoes the selected faults. The first error is returned after the others have been tried.
    fn end_where(&mut self, is_selected: impl Fn(&Entry) -> bool) -> anyhow::Result<()> {
        let numbers =
            Vec::from_iter(self.active().filter(|(_, it)| is_selected(it)).map(|(number, _)| number));
        let mut result = Ok(());
        for number in numbers {
            result = result.and(self.end(number));
        }
        result.and(self.sweep())
    }

    fn end(&mut self, number: usize) -> anyhow::Result<()> {
        let entry = &self.entries[&number];
        let name = self.injector.undo_name(number).unwrap_or_else(|| match entry.takes_nodes_down() {
            true => Action::StartAll { nodes: entry.nodes().into_iter().collect() }.to_string(),
            false => format!("undo {}", entry.label),
        });
        self.end_as(number, &name)
    }

    fn end_as(&mut self, number: usize, name: &str) -> anyhow::Result<()> {
        // Two faults may hold one node down, and the end of the first has started it.
        if self.is_overtaken(&self.entries[&number]) {
            self.injector.forget(number);
        }
        self.mark_ended(number);
        let undone = self.injector.undo(number);
        self.report(name).and(undone.map(drop).map_err(Into::into))
    }

    /// Ends the faults that others have ended already, as a kill ends a pause, and a restart a clock fault.
    fn sweep(&mut self) -> anyhow::Result<()> {
        let is_over =
            |(number, entry): &(usize, &Entry)| self.is_overtaken(entry) || self.injector.has_ended(*number);
        let numbers = Vec::from_iter(self.active().filter(is_over).map(|(number, _)| number));
        numbers.into_iter().try_for_each(|number| self.end(number))
    }

    fn is_overtaken(&self, entry: &Entry) -> bool {
        let is_paused = |node: &NodeId| matches!(self.cluster.state(*node), NodeState::Paused { .. });
        (entry.is_pause() && !entry.nodes().iter().any(is_paused))
            || (entry.takes_nodes_down() && !entry.nodes().iter().any(|&node| self.is_down(node)))
    }

    /// Gives a node that starts before the others of a power loss its own line in the schedule.
    fn release_from_power_loss(&mut self, node: NodeId) {
        let shared =
            self.active().find(|(_, entry)| entry.takes_nodes_down() && entry.nodes().contains(&node));
        let Some((number, entry)) = shared.map(|(number, entry)| (number, entry.clone())) else { return };
        let own = self.injector.log.next_number();
        let (alone, others): (Vec<_>, Vec<_>) = entry.nodes().into_iter().partition(|it| *it == node);
        for (number, nodes) in [(own, alone), (number, others)] {
            let fault = entry.faults[0].with_victims(Victims::Nodes(nodes));
            self.entries
                .insert(number, Entry { label: fault.to_string(), faults: vec![fault], ..entry.clone() });
        }
        self.mark_ended(own);
    }

    fn mark_ended(&mut self, number: usize) {
        let now_ms = self.now_ms();
        self.entries.entry(number).and_modify(|entry| {
            (entry.until_ms, entry.is_active) = (Some(entry.until_ms.unwrap_or(now_ms).min(now_ms)), false);
        });
    }

    /// Collects the evidence that the injector has logged, and fails if it has logged a failure.
    fn report(&mut self, name: &str) -> anyhow::Result<()> {
        let events = read_events(self.events.0)?;
        let seen = std::mem::replace(&mut self.events.1, events.len());
        for event in events.into_iter().skip(seen) {
            match event {
                Event::FaultBegan { evidence, .. } | Event::FaultUndone { evidence, .. } => {
                    self.note(name, &evidence);
                }
                Event::FaultMissed { reason, .. } | Event::NotVerified { reason, .. } => {
                    bail!("{name}: {reason}")
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn act(&mut self, action: &Action) -> anyhow::Result<()> {
        let evidence = FaultTarget::act(self.cluster, action)?;
        self.note(&action.to_string(), &[evidence]);
        Ok(())
    }

    fn note(&mut self, name: &str, evidence: &[Evidence]) {
        self.evidence
            .push(format!("{name}: {}", Vec::from_iter(evidence.iter().map(|it| &*it.proof)).join("; ")));
    }

    fn no_impairment(&self) -> Action {
        Action::impair(all_links(self.cluster.nodes()), Impairment::default(), 0)
    }

    fn active(&self) -> impl Iterator<Item = (usize, &Entry)> {
        self.entries.iter().filter(|(_, entry)| entry.is_active).map(|(number, entry)| (*number, entry))
    }

    fn is_down(&self, node: NodeId) -> bool {
        matches!(self.cluster.state(node), NodeState::Down | NodeState::Crashed { .. })
    }

    fn now_ms(&self) -> u64 {
        (self.injector.log.now_ns)() / NS_PER_MS
    }
}

fn is_stop(fault: &Fault) -> bool {
    fault.added().is_some_and(|added| added.kind.name == stop::NAME)
}

fn subject(nodes: &[NodeId]) -> String {
    let names = Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(" ");
    format!("{names} {}", if nodes.len() == 1 { "is" } else { "are" })
}
