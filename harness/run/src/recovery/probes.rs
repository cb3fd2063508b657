//! Finds out what the nodes of a healed cluster can do. The probes write keys that no workload uses, and are not in the
//! history.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ordeal_base::rng::{Stream, derive};
use ordeal_client::wire::{NodeId, ReadLevel};
use ordeal_cluster::{Cluster, NodeState};
use ordeal_history::{Answer, Call, Outcome};
use ordeal_plan::Settings;
use ordeal_system::op::{Client, Completion, Op};
use ordeal_system::{ClientSetup, Gauge, NodeView, Routing, SystemClient};
use ordeal_workload::Observers;

use super::abilities::{Abilities, Ability};

/// The shortest timeout of a probe.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The same at a higher speed. A check that lasts long takes longer timeouts.
const TIMEOUT_FLOOR: Duration = Duration::from_millis(100);
/// Keys written per group if there are several groups, so that every group is very likely reached.
const KEYS_PER_GROUP: u32 = 8;
/// The key whose value every node must come to show. The value is [`VALUE`] and a growing number.
const MARKER_KEY: &str = "probe-1000000";
const VALUE: &str = "probe";
/// The marker is written again at this interval, because a system may lose it.
const MARKER_INTERVAL: Duration = Duration::from_secs(1);
/// A node that exits more often than this in one check is in a loop, however slow, and its starts are no progress.
const EXITS_MAX: u32 = 1;

/// The clients of the probes.
#[derive(Default)]
pub(super) struct Probes {
    writer: Option<Box<dyn SystemClient>>,
    readers: BTreeMap<NodeId, Box<dyn Client>>,
    keys: u32,
    timeout: Duration,
    /// The number of the latest marker.
    marker: u64,
}

/// The observations since the cluster was healed.
pub(super) struct Survey {
    /// Whether the cluster has acknowledged writes.
    pub(super) takes_writes: bool,
    /// When that was first seen.
    pub(super) first_write: Option<Instant>,
    pub(super) shown: Abilities,
    /// When anything last got better.
    pub(super) progress: Instant,
    /// The process of each node that runs.
    pub(super) pids: BTreeMap<NodeId, i32>,
    exits: BTreeMap<NodeId, u32>,
    /// By node and group.
    applied: BTreeMap<(NodeId, u32), u64>,
    /// The index that each group had reached after the writes.
    targets: BTreeMap<u32, u64>,
    keys_written: u32,
    /// Later markers are new.
    old_marker: u64,
    marked: Option<Instant>,
    /// The writes of the workload when the survey began.
    old_writes: u64,
}

/// The answers of one node.
#[derive(Default)]
struct Answers {
    listens: bool,
    view: Option<NodeView>,
    /// The group of its role, and its index there.
    gauge: Option<(u32, u64)>,
    /// The marker that it returned, or 0 for any other value.
    marker: Option<u64>,
}

/// Returns the settings of a client whose operations are not recorded.
pub(crate) fn client_setup(cluster: &Cluster, settings: &Settings, prefer: NodeId) -> ClientSetup {
    ClientSetup {
        members: cluster.members(),
        dial: cluster.lab().members(),
        read_level: ReadLevel::Linearizable,
        prefer,
        seed: derive(settings.seed, Stream::Retries(u32::MAX)),
        deadline: cluster
            .clocks()
            .speed()
            .shorten(Duration::from_millis(settings.op_timeout_ms).max(TIMEOUT_MIN), TIMEOUT_FLOOR),
    }
}

impl Probes {
    /// Creates clients whose timeout is at least `least`, unless the present ones have that timeout.
    pub(super) fn connect(
        &mut self,
        cluster: &Cluster,
        settings: &Settings,
        least: Duration,
    ) -> anyhow::Result<()> {
        let first = client_setup(cluster, settings, NodeId(1));
        let deadline = first.deadline.max(least);
        if std::mem::replace(&mut self.timeout, deadline) == deadline {
            return Ok(());
        }
        let (system, setup) = (cluster.system(), |prefer| ClientSetup { prefer, deadline, ..first.clone() });
        let capabilities = system.capabilities();
        self.writer = capabilities.takes_probe_writes.then(|| system.client(setup(NodeId(1)))).transpose()?;
        for &node in
            cluster.serving_nodes().iter().filter(|_| self.writer.is_some() && capabilities.takes_probe_reads)
        {
            self.readers.insert(node, system.connect(setup(node), Routing::Replica)?);
        }
        self.keys = if settings.groups == 1 { 1 } else { settings.groups * KEYS_PER_GROUP };
        Ok(())
    }

    pub(super) fn begin(&self, clients: Option<&Observers>) -> Survey {
        let (shown, pids, applied, targets) = Default::default();
        Survey {
            takes_writes: false,
            first_write: None,
            shown,
            progress: Instant::now(),
            pids,
            exits: BTreeMap::new(),
            applied,
            targets,
            keys_written: 0,
            old_marker: self.marker,
            marked: None,
            old_writes: clients.map_or(0, Observers::writes),
        }
    }

    /// Begins a survey with a new marker, of a cluster that took the writes of `earlier`.
    pub(super) fn renew_marker(&self, earlier: &Survey) -> Survey {
        Survey { keys_written: earlier.keys_written, ..self.begin(None) }
    }

    /// Tries the writes that are left. A system that takes no probes is judged by `clients`, if there are any.
    pub(super) fn write(&mut self, survey: &mut Survey, clients: Option<&Observers>) {
        let before = (survey.takes_writes, survey.keys_written);
        if let Some(writer) = &mut self.writer {
            let mut write = |key: &str, value: &str| {
                matches!(writer.call(key, &Call::Write(value.into())), (Outcome::Ok(..), _))
            };
            while survey.keys_written < self.keys && write(&format!("probe-{}", survey.keys_written), VALUE) {
                survey.keys_written += 1;
            }
            survey.takes_writes = survey.keys_written == self.keys;
            let is_due = survey.marked.is_none_or(|at| at.elapsed() >= MARKER_INTERVAL);
            if survey.takes_writes && is_due && !self.readers.is_empty() {
                self.marker += 1;
                survey.marked = write(MARKER_KEY, &format!("{VALUE}{}", self.marker)).then(Instant::now);
            }
        } else {
            survey.takes_writes |= clients.is_none_or(|clients| clients.writes() > survey.old_writes);
        }
        if survey.takes_writes {
            survey.first_write.get_or_insert_with(Instant::now);
        }
        if before != (survey.takes_writes, survey.keys_written) {
            survey.progress = Instant::now();
        }
    }

    /// Asks `nodes` at once, and reads the marker at those in `reads`. Returns their statuses.
    pub(super) fn ask(
        &mut self,
        cluster: &Cluster,
        survey: &mut Survey,
        nodes: &[NodeId],
        reads: &[NodeId],
    ) -> Vec<NodeView> {
        nodes.iter().for_each(|&node| survey.note_process(node, &cluster.processes().state(node)));
        let (mut readers, timeout) = (BTreeMap::from_iter(self.readers.iter_mut()), self.timeout);
        readers.retain(|node, _| {
            survey.marked.is_some() && reads.contains(node) && !survey.shown.has(Ability::ShowsWrites, **node)
        });
        let answers: Vec<(NodeId, Answers)> = std::thread::scope(|scope| {
            let running = nodes.iter().filter(|node| survey.pids.contains_key(node));
            let threads = Vec::from_iter(running.map(|node| {
                let (reader, listens) = (readers.remove(node), survey.shown.has(Ability::Listens, *node));
                scope.spawn(move || (*node, Answers::of(cluster, *node, listens, reader, timeout)))
            }));
            threads.into_iter().flat_map(std::thread::ScopedJoinHandle::join).collect()
        });
        survey.note_positions(&answers);
        answers.iter().for_each(|(node, answers)| survey.note_answers(*node, answers));
        answers.into_iter().filter_map(|(_, answers)| answers.view).collect()
    }
}

impl Survey {
    pub(super) fn show(&mut self, ability: Ability, node: NodeId) {
        if self.shown.add(ability, node) {
            self.note_progress(node);
        }
    }

    /// Returns the first group in which a node lags, with its index and the one that it must reach.
    pub(super) fn lag(&self, node: NodeId) -> Option<(u32, u64, u64)> {
        let mut groups = self.applied.range((node, 0)..=(node, u32::MAX));
        groups.find_map(|(&(_, group), &index)| {
            self.targets.get(&group).filter(|target| index < **target).map(|target| (group, index, *target))
        })
    }

    fn note_progress(&mut self, node: NodeId) {
        if self.exits.get(&node).is_none_or(|exits| *exits <= EXITS_MAX) {
            self.progress = Instant::now();
        }
    }

    /// A new process has shown nothing yet.
    fn note_process(&mut self, node: NodeId, state: &NodeState) {
        let pid = if let NodeState::Up { pid } = state { Some(*pid) } else { None };
        let old_pid = self.pids.remove(&node);
        if old_pid != pid {
            self.shown.retain(|_, other| other != node);
            *self.exits.entry(node).or_default() += u32::from(old_pid.is_some());
        }
        if let Some(pid) = pid {
            self.pids.insert(node, pid);
            self.show(Ability::Runs, node);
        }
    }

    fn note_positions(&mut self, answers: &[(NodeId, Answers)]) {
        for (node, answers) in answers {
            let (positions, before) = (answers.positions(*node), self.lag(*node));
            if answers.view.is_some() && !positions.is_empty() {
                self.applied.retain(|(other, _), _| other != node);
            }
            self.applied.extend(positions.into_iter().map(|(group, index)| ((*node, group), index)));
            if before.is_some() && self.lag(*node).map(|it| (it.0, it.1)) > before.map(|it| (it.0, it.1)) {
                self.note_progress(*node);
            }
        }
        for group in BTreeSet::from_iter(self.applied.keys().map(|(_, group)| *group)) {
            let indexes =
                self.applied.iter().filter(|((_, other), _)| *other == group).map(|(_, index)| *index);
            if let Some(newest) = indexes.max().filter(|_| self.takes_writes) {
                // The node that was ahead may have had to discard entries.
                let target = self.targets.entry(group).or_insert(newest);
                *target = newest.min(*target);
            }
        }
    }

    fn note_answers(&mut self, node: NodeId, answers: &Answers) {
        let has_position = answers.positions(node).values().any(|index| *index > 0);
        let is_settled = |view: &NodeView| {
            view.groups.iter().all(|group| !group.leads || (!group.changing && group.moves.is_empty()))
        };
        for (ability, is_shown) in [
            (Ability::Listens, answers.listens),
            (Ability::ReportsStatus, answers.view.is_some()),
            (Ability::Applies, self.takes_writes && has_position && self.lag(node).is_none()),
            (Ability::Reads, answers.marker.is_some()),
            (Ability::ShowsWrites, answers.marker > Some(self.old_marker)),
            (Ability::FinishesChanges, self.takes_writes && answers.view.as_ref().is_some_and(is_settled)),
        ] {
            if is_shown {
                self.show(ability, node);
            }
        }
    }
}

impl Answers {
    fn of(
        cluster: &Cluster,
        node: NodeId,
        has_listened: bool,
        reader: Option<&mut Box<dyn Client>>,
        timeout: Duration,
    ) -> Answers {
        let read = |reader: &mut Box<dyn Client>| {
            let op = Op::of_call(MARKER_KEY, Call::Read);
            let Completion::Answered(Answer::Value(value), _) = reader.invoke(&op, Instant::now() + timeout)
            else {
                return None;
            };
            Some(value.and_then(|value| value.as_str().strip_prefix(VALUE)?.parse().ok()).unwrap_or(0))
        };
        Answers {
            listens: has_listened || cluster.supervisor().is_listening(node),
            marker: reader.and_then(read),
            view: cluster
                .network()
                .address(node)
                .and_then(|address| cluster.membership().view(node, address, timeout)),
            gauge: cluster
                .membership()
                .gauge(node, Gauge::Applied)
                .map(|index| (cluster.group_of(node), index)),
        }
    }

    /// Returns the applied index of each group to which the node belongs. A status that has none gives none.
    fn positions(&self, node: NodeId) -> BTreeMap<u32, u64> {
        let view = self.view.iter().filter(|view| view.groups.iter().any(|group| group.applied > 0));
        let groups = view.flat_map(|view| &view.groups).filter(|group| group.is_of(node));
        groups.map(|group| (group.group, group.applied)).chain(self.gauge).collect()
    }
}
