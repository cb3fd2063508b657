//! Tests that a schedule injects, verifies and undoes every fault, against a fake cluster.

use std::collections::BTreeSet;
use std::sync::Mutex;

use ordeal_cluster::{Evidence, NotVerified};
use ordeal_lab::Link;
use ordeal_lab::disk::DiskFault;
use ordeal_plan::{Fault, FaultKind, Plan, ReadLevel, Schedule, Settings, WorkloadName, draw};
use ordeal_results::artifacts::{Event, read_events, spans};
use ordeal_system::{Moving, NodeView};

use super::*;
use crate::nemesis::injector::{NO_LINK, SAME_KIND_ACTIVE};

/// The time that the fake cluster reports for every restart.
const BORN_NS: u64 = 9;

/// An in-memory cluster that rejects invalid state transitions.
struct FakeTarget {
    states: Mutex<BTreeMap<NodeId, NodeState>>,
    cut: Mutex<BTreeSet<Link>>,
    impaired: Mutex<BTreeSet<Link>>,
    leader: Option<NodeId>,
    /// The number of the action, from 1, that has no effect.
    fails_at: Option<usize>,
    /// A node that never syncs.
    never_syncs: Option<NodeId>,
    acted: Mutex<Vec<String>>,
}

impl FakeTarget {
    fn new(nodes: u32, leader: Option<u32>, fails_at: Option<usize>) -> Self {
        let up = |node| (NodeId(node), NodeState::Up { pid: 1 });
        FakeTarget {
            states: Mutex::new((1..=nodes).map(up).collect()),
            cut: Mutex::new(BTreeSet::new()),
            impaired: Mutex::new(BTreeSet::new()),
            leader: leader.map(NodeId),
            fails_at,
            never_syncs: None,
            acted: Mutex::new(Vec::new()),
        }
    }

    fn is_healed(&self) -> bool {
        let states = self.states.lock().unwrap();
        states.values().all(|state| matches!(state, NodeState::Up { .. }))
            && self.cut.lock().unwrap().is_empty()
            && self.impaired.lock().unwrap().is_empty()
    }
}

impl FaultTarget for FakeTarget {
    fn act(&self, action: &Action) -> Result<Evidence, NotVerified> {
        let mut acted = self.acted.lock().unwrap();
        acted.push(action.to_string());
        let refuse = |reason: &str| NotVerified::new(action, reason);
        if self.fails_at == Some(acted.len()) {
            return Err(refuse("nothing happened"));
        }
        let mut states = self.states.lock().unwrap();
        let (node, from, to) = match action {
            Action::Cut { links } => {
                *self.cut.lock().unwrap() = links.clone();
                return Ok(evidence());
            }
            Action::Heal => {
                self.cut.lock().unwrap().clear();
                return Ok(evidence());
            }
            Action::Impair { links, impairment, .. } => {
                *self.impaired.lock().unwrap() =
                    if impairment.is_none() { BTreeSet::new() } else { links.clone() };
                return Ok(evidence());
            }
            Action::LosePower { nodes, .. } => {
                states.retain(|node, _| !nodes.contains(node));
                states.extend(nodes.iter().map(|&node| (node, NodeState::Down)));
                return Ok(evidence());
            }
            Action::StartAll { nodes } => {
                states.extend(nodes.iter().map(|&node| (node, NodeState::Up { pid: 1 })));
                return Ok(evidence());
            }
            Action::DiskFault { node, fault: DiskFault::Errors { .. } }
                if self.never_syncs == Some(*node) =>
            {
                return Err(NotVerified { unmet: true, ..refuse("it synced nothing") });
            }
            Action::DiskFault { node, .. } => (node, "up", NodeState::Up { pid: 1 }),
            Action::ClearDiskFault { .. } => return Ok(evidence()),
            Action::Kill { node } | Action::Damage { node, .. } => (node, "up", NodeState::Down),
            Action::Start { node } | Action::StartDamaged { node } => {
                (node, "down", NodeState::Up { pid: 1 })
            }
            Action::Pause { node } => (node, "up", NodeState::Paused { pid: 1 }),
            Action::Resume { node } => (node, "paused", NodeState::Up { pid: 1 }),
            Action::SetClocks { .. }
            | Action::ResetClocks { .. }
            | Action::Limit { .. }
            | Action::ClearLimit { .. } => return Ok(evidence()),
            Action::Add { .. }
            | Action::Remove { .. }
            | Action::Transfer { .. }
            | Action::MoveShard { .. }
            | Action::Settle { .. }
            | Action::Leave { .. }
            | Action::Join { .. } => {
                return Err(refuse("not a step of a schedule"));
            }
        };
        let is = match states[node] {
            NodeState::Up { .. } => "up",
            NodeState::Down | NodeState::Crashed { .. } => "down",
            NodeState::Paused { .. } => "paused",
        };
        if is != from {
            return Err(refuse(&format!("{node} is {is}, not {from}")));
        }
        states.insert(*node, to);
        Ok(evidence())
    }

    fn states(&self) -> BTreeMap<NodeId, NodeState> {
        self.states.lock().unwrap().clone()
    }

    fn views(&self) -> BTreeMap<NodeId, NodeView> {
        BTreeMap::new()
    }

    fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    fn born_since(&self, node: NodeId, _since_ns: u64) -> Option<u64> {
        self.acted.lock().unwrap().contains(&format!("start {node}")).then_some(BORN_NS)
    }

    fn open_move(&self, shard: u32, _steps: u32) -> Result<Moving, NotVerified> {
        panic!("unexpected migration of s{shard}")
    }
}

fn evidence() -> Evidence {
    Evidence { asked_ns: 1, applied_ns: 2, verified_ns: 3, proof: "seen".to_owned(), unsynced: Vec::new() }
}

fn plan(seed: u64, nodes: u32) -> Plan {
    let supported =
        |kind: &FaultKind| ordeal_plan::FaultSupport::of(nodes, 2).obstacle(*kind, true).is_none();
    plan_of(seed, nodes, FaultKind::families().filter(supported).collect())
}

/// Returns a 30 s plan with these fault kinds.
pub(crate) fn plan_of(seed: u64, nodes: u32, faults: Vec<FaultKind>) -> Plan {
    draw(&Settings {
        seed,
        nodes,
        clients: 4,
        time_ms: 30_000,
        workload: WorkloadName::REGISTER,
        faults,
        rate: 10,
        keys: 2,
        read_level: ReadLevel::Linearizable,
        groups: 1,
        replicas: None,
        shards: 1,
        op_timeout_ms: 100,
    })
}

struct Executed {
    result: Result<(), ScheduleError>,
    events: Vec<Event>,
}

/// Runs a plan with a start time in the past, so that nothing waits.
fn run(plan: &Plan, target: &FakeTarget, stop: &Latch) -> Executed {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("events.jsonl");
    let log = EventLog::create(&path).unwrap();
    let long_ago =
        Instant::now().checked_sub(Duration::from_secs(60)).expect("the machine has been up for a minute");
    let fault_log = FaultLog { events: &log, now_ns: &|| 7 };
    let active = ActiveFaults::default();
    let result = TimedFaults::new(&plan.settings, plan.entries.clone(), target, fault_log, &active)
        .run(long_ago, stop);
    Executed { result, events: read_events(&path).unwrap() }
}

#[test]
fn every_fault_is_injected_and_undone_with_any_leader() {
    for seed in 0..50 {
        for nodes in [1, 2, 3, 5] {
            for leader in [None, Some(1), Some(nodes)] {
                let (plan, target) = (plan(seed, nodes), FakeTarget::new(nodes, leader, None));
                let executed = run(&plan, &target, &Latch::new());
                executed.result.unwrap_or_else(|error| panic!("seed {seed}, {nodes} nodes: {error}"));
                assert!(target.is_healed(), "seed {seed}");
                let spans = spans(&executed.events);
                let steps =
                    plan.entries.iter().filter(|planned| !planned.fault().unwrap().kind.is_change()).count();
                assert_eq!(spans.len(), steps, "seed {seed}");
                assert!(spans.iter().all(|span| !span.began.is_empty() && !span.undone.is_empty()));
            }
        }
    }
}

#[test]
fn a_fault_without_effect_ends_the_schedule_and_is_logged() {
    let plan = plan(1, 5);
    for fails_at in 1..20 {
        let target = FakeTarget::new(5, Some(1), Some(fails_at));
        let executed = run(&plan, &target, &Latch::new());
        // A node that does not start is the system's failure; anything else is the harness's.
        let last = target.acted.lock().unwrap().last().unwrap().clone();
        match executed.result {
            Err(ScheduleError::NotStarted { .. }) => assert!(last.starts_with("start "), "{last}"),
            Err(ScheduleError::NotVerified { .. }) => assert!(!last.starts_with("start "), "{last}"),
            other => panic!("{last}: {:?}", other.err()),
        }
        assert!(matches!(executed.events.last(), Some(Event::NotVerified { fault: Some(_), .. })));
        assert_eq!(target.acted.lock().unwrap().len(), fails_at, "nothing is done after it");
    }
}

#[test]
fn a_stopped_schedule_injects_no_more_faults() {
    let (stop, target) = (Latch::new(), FakeTarget::new(5, None, None));
    stop.set();
    let executed = run(&plan(1, 5), &target, &stop);
    assert!(executed.result.is_ok() && executed.events.is_empty());
    assert!(target.is_healed());
}

#[test]
fn a_down_victim_is_replaced_and_too_few_victims_miss_the_fault() {
    let mut one = plan(1, 3);
    one.entries.truncate(1);
    one.entries[0].item = ordeal_plan::Item::Fault(Fault::kill(Victims::Nodes(vec![NodeId(3)])));
    let target = FakeTarget::new(3, None, None);
    target.states.lock().unwrap().insert(NodeId(3), NodeState::Paused { pid: 1 });
    assert!(run(&one, &target, &Latch::new()).result.is_ok());
    assert_eq!(*target.acted.lock().unwrap(), ["kill n1", "start n1"]);
    one.entries[0].item =
        ordeal_plan::Item::Fault(Fault::kill(Victims::Nodes(vec![NodeId(1), NodeId(2), NodeId(3)])));
    let executed = run(&one, &target, &Latch::new());
    assert!(executed.result.is_ok());
    let is_missed = |event: &Event| matches!(event, Event::FaultMissed { reason, .. } if reason == "only 2 of 3 victims are up");
    assert!(executed.events.iter().any(is_missed), "{:?}", executed.events);
}

/// Runs a schedule on five nodes and a spare. Returns the events and the reasons for missed faults.
fn run_written(text: &str, target: &FakeTarget) -> (Vec<Event>, Vec<String>) {
    let script: Schedule = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
    let executed = run(&Plan { entries: script.entries, ..plan(1, 5) }, target, &Latch::new());
    executed.result.unwrap_or_else(|error| panic!("{text}: {error}"));
    assert!(target.is_healed(), "{text}");
    let reason = |event: &Event| match event {
        Event::FaultMissed { reason, .. } => Some(reason.clone()),
        _ => None,
    };
    let missed = executed.events.iter().filter_map(reason).collect();
    (executed.events, missed)
}

#[test]
fn the_same_links_are_cut_again_only_after_a_heal() {
    let target = FakeTarget::new(5, None, None);
    let (events, _) = run_written("1 cut n1 > n2 for 2\n2 cut n1 > n2 for 2\n5 cut n1 > n2 for 1\n", &target);
    assert_eq!(spans(&events).len(), 3);
    assert_eq!(*target.acted.lock().unwrap(), ["cut n1→n2", "heal", "cut n1→n2", "heal"]);
}

#[test]
fn a_leading_spare_has_its_links_cut_and_impaired() {
    let target = FakeTarget::new(5, Some(6), None);
    let text = "1 packets from leader n1 delay=5ms for 1\n3 cut leader n1 > rest for 1\n";
    let (events, missed) = run_written(text, &target);
    assert_eq!(missed, Vec::<String>::new());
    let acted = target.acted.lock().unwrap().clone();
    let links = "n6→n1 n6→n2 n6→n3 n6→n4 n6→n5";
    assert_eq!((&acted[0], &acted[2]), (&format!("packets {links}: delay=5ms"), &format!("cut {links}")));
    let done = events.iter().find_map(|event| match event {
        Event::FaultBegan { done, .. } => done.clone(),
        _ => None,
    });
    let fault = done.expect("the fault was injected").item.to_string();
    assert_eq!(fault, "packets from leader delay=5ms seed 0", "a schedule cannot name n6");
}

/// A replay lets faults overlap if their recorded times do. Here, every fault begins a minute late.
#[test]
fn late_faults_that_ran_in_turn_are_recorded_in_turn() {
    for trigger in ["on answer 0:", ""] {
        let mut lines = Vec::new();
        for second in 1..=10 {
            lines.push(format!("{second} {trigger} pause n1 for 20ms\n"));
        }
        let (events, missed) = run_written(&lines.concat(), &FakeTarget::new(5, None, None));
        assert_eq!(missed, Vec::<String>::new());
        let mut recorded = Vec::new();
        for event in events {
            if let Event::FaultBegan { done, .. } = event {
                recorded.extend(done.map(|entry| *entry));
            }
        }
        assert_eq!(recorded.len(), 10);
        for pair in recorded.windows(2) {
            assert!(pair[0].until_ms() <= pair[1].at_ms, "`{}` overlaps `{}`", pair[0], pair[1]);
        }
    }
}

#[test]
fn a_fault_without_links_is_missed() {
    let target = FakeTarget::new(5, Some(1), None);
    let (events, missed) = run_written("1 packets along leader n1 hold for 1\n", &target);
    assert_eq!((missed, events.len()), (vec![NO_LINK.to_owned()], 1));
    assert!(target.acted.lock().unwrap().is_empty());
}

#[test]
fn a_fault_that_would_end_another_is_missed() {
    let text = "1 clocks n1 pace=0% for 5\n2 clocks n2 pace=0% for 5\n3 clocks n1 n3 pace=0% for 1\n\
                1 packets from n1 delay=5ms for 5\n2 packets from n2 delay=5ms for 1\n\
                1 partition isolate n1 for 5\n2 partition isolate n2 for 1\n";
    let (events, missed) = run_written(text, &FakeTarget::new(5, None, None));
    assert_eq!(missed, [SAME_KIND_ACTIVE], "network faults are merged, and each node has its own clock");
    assert_eq!(spans(&events).len(), 6);
}

#[test]
fn a_fault_that_its_victim_never_encountered_is_missed() {
    let target = FakeTarget { never_syncs: Some(NodeId(1)), ..FakeTarget::new(5, None, None) };
    let (events, missed) = run_written("1 disk n1 fails 1 for 0\n2 disk n1 n2 fails 1 for 0\n", &target);
    assert_eq!(missed, ["it synced nothing"]);
    let spans = spans(&events);
    assert_eq!((spans.len(), spans[0].began.len(), spans[0].undone.len()), (1, 1, 1), "n2 encountered it");
}

#[test]
fn a_fault_that_a_restart_clears_is_active_until_the_restart() {
    let target = FakeTarget::new(5, None, None);
    let text = "1 clocks n1 pace=0% for 5\n1 limit n1 cpu=20% for 5\n2 kill n1 for 1\n4 disk n2 full for 1\n";
    let (events, _) = run_written(text, &target);
    let ends: Vec<_> = spans(&events).iter().map(|span| (span.kind, span.undone_ns())).collect();
    let applied_ns = evidence().applied_ns;
    let expected = [
        (FaultKind::Clocks, BORN_NS),
        // CPU throttling continues after a restart.
        (FaultKind::Resources, applied_ns),
        (FaultKind::Kill, applied_ns),
        (FaultKind::Disk, applied_ns),
    ];
    assert_eq!(ends, expected.map(|(kind, ns)| (kind, Some(ns))));
}

#[test]
fn healing_clears_all_remaining_faults() {
    let target = FakeTarget::new(5, None, None);
    target.states.lock().unwrap().insert(NodeId(1), NodeState::Paused { pid: 1 });
    target.states.lock().unwrap().insert(NodeId(2), NodeState::Down);
    let crashed = NodeState::Crashed { how: "exit code 101".to_owned(), stderr_tail: vec![] };
    target.states.lock().unwrap().insert(NodeId(3), crashed);
    target.cut.lock().unwrap().insert(Link { from: NodeId(1), to: NodeId(2) });
    let dir = tempfile::tempdir().unwrap();
    let log = EventLog::create(&dir.path().join("events.jsonl")).unwrap();
    let failures = heal(&target, &log, &|| 1, &|_| false).unwrap();
    assert!(failures.is_empty(), "{failures:?}");
    assert!(target.is_healed());
}
