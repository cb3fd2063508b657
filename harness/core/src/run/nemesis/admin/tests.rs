//! Tests of admin faults against a fake cluster: applied and undone, missed during other faults, and failed
//! otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use super::*;
use crate::artifacts::{read_events, spans};
use crate::plan::{PlannedFault, Settings, draw};
use crate::run::nemesis::schedule::tests::plan_of;
use crate::system::{GroupView, Moving, NodeView};

/// An in-memory cluster that rejects a given number of attempts and then accepts every change.
struct FakeCluster {
    refuses: Mutex<usize>,
    /// The number of attempts for which no group can receive a shard.
    away: Mutex<usize>,
    inner: Mutex<Inner>,
}

#[derive(Clone, PartialEq, Debug)]
struct Inner {
    voters: BTreeSet<NodeId>,
    up: BTreeSet<NodeId>,
    leader: (u64, NodeId),
}

impl FakeCluster {
    fn new(nodes: u32, refuses: usize) -> Self {
        let nodes: BTreeSet<NodeId> = (1..=nodes).map(NodeId).collect();
        let inner = Inner { voters: nodes.clone(), up: nodes, leader: (1, NodeId(1)) };
        FakeCluster { refuses: Mutex::new(refuses), away: Mutex::new(0), inner: Mutex::new(inner) }
    }

    fn has_initial_members(&self, nodes: u32) -> bool {
        let (now, first) = (self.inner.lock().unwrap(), FakeCluster::new(nodes, 0));
        let first = first.inner.lock().unwrap();
        now.voters == first.voters && now.up == first.up
    }
}

impl Stage for FakeCluster {
    fn act(&self, action: &Action) -> Result<Evidence, NotVerified> {
        let refuse = |reason: &str| Err(NotVerified::new(action, reason));
        let mut refuses = self.refuses.lock().unwrap();
        let asks = matches!(action, Action::Add { .. } | Action::Remove { .. } | Action::Transfer { .. });
        if asks && *refuses > 0 {
            *refuses -= 1;
            return refuse("no majority");
        }
        let mut away = self.away.lock().unwrap();
        if matches!(action, Action::MoveShard { .. }) && *away > 0 {
            *away -= 1;
            return refuse("nowhere to go").map_err(|reason| NotVerified { waits: true, ..reason });
        }
        let mut inner = self.inner.lock().unwrap();
        let done = match action {
            Action::Start { node } => inner.up.insert(*node),
            Action::Kill { node } => inner.up.remove(node) && !inner.voters.contains(node),
            Action::Add { node } => {
                inner.voters.insert(*node);
                inner.up.contains(node)
            }
            Action::Remove { node } => {
                inner.voters.remove(node);
                if inner.leader.1 == *node {
                    inner.leader = (inner.leader.0 + 1, *inner.voters.first().unwrap());
                }
                inner.voters.len() >= 3
            }
            Action::Transfer { to, .. } => {
                let fits = inner.voters.contains(to) && inner.leader.1 != *to;
                inner.leader = (inner.leader.0 + 1, *to);
                fits
            }
            Action::MoveShard { .. } => true,
            Action::Pause { .. }
            | Action::Resume { .. }
            | Action::LosePower { .. }
            | Action::SpoilDisk { .. }
            | Action::Damage { .. }
            | Action::StartDamaged { .. }
            | Action::MendDisk { .. }
            | Action::StartAll { .. }
            | Action::SetClocks { .. }
            | Action::RightClocks { .. }
            | Action::Strain { .. }
            | Action::Relieve { .. }
            | Action::Cut { .. }
            | Action::Heal
            | Action::Treat { .. }
            | Action::Settle { .. }
            | Action::Leave { .. }
            | Action::Join { .. } => false,
        };
        if !done {
            return refuse("invalid in this state");
        }
        Ok(Evidence { asked_ns: 1, applied_ns: 2, verified_ns: 3, proof: "seen".to_owned() })
    }

    fn states(&self) -> BTreeMap<NodeId, NodeState> {
        self.inner.lock().unwrap().up.iter().map(|&node| (node, NodeState::Up { pid: 1 })).collect()
    }

    fn views(&self) -> BTreeMap<NodeId, NodeView> {
        let inner = self.inner.lock().unwrap().clone();
        let (term, leader) = inner.leader;
        let view = |&node: &NodeId| {
            let (leads, voters) = (node == leader, inner.voters.clone());
            let group = GroupView { group: 1, term, leads, voters, ..GroupView::default() };
            (node, NodeView { node, groups: vec![group] })
        };
        inner.up.iter().map(view).collect()
    }

    fn open_move(&self, shard: u32, _steps: u32) -> Result<Moving, NotVerified> {
        panic!("unexpected migration of s{shard}")
    }
}

fn plan(seed: u64, nodes: u32) -> Plan {
    plan_of(seed, nodes, vec![FaultKind::Members, FaultKind::Transfer])
}

/// Runs the changes of one kind with a start time in the past, so that nothing waits.
fn run(
    plan: &Plan,
    stage: &FakeCluster,
    kind: FaultKind,
    trouble: &ActiveFaults,
) -> (Result<Option<Pending>, ScheduleError>, Vec<Event>) {
    run_after(Duration::from_secs(60), plan, stage, kind, trouble)
}

/// Runs the changes as if the workload had started `time` ago.
fn run_after(
    time: Duration,
    plan: &Plan,
    stage: &FakeCluster,
    kind: FaultKind,
    trouble: &ActiveFaults,
) -> (Result<Option<Pending>, ScheduleError>, Vec<Event>) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("events.jsonl");
    let log = EventLog::create(&path).unwrap();
    let start = Instant::now().checked_sub(time).expect("the machine has been up for a minute");
    let (stop, calm) = (Latch::new(), Duration::from_secs(1));
    let changes = Changes { plan, stage, events: &log, now_ns: &|| 7, trouble, start, calm, stop: &stop };
    (changes.run(kind), read_events(&path).unwrap())
}

fn hindered() -> ActiveFaults {
    let trouble = ActiveFaults::default();
    trouble.begins();
    trouble
}

#[test]
fn every_change_is_made_and_undone() {
    for seed in 0..50 {
        for nodes in [3, 4, 5, 15] {
            let (plan, stage) = (plan(seed, nodes), FakeCluster::new(nodes, 0));
            for kind in [FaultKind::Members, FaultKind::Transfer] {
                let (ended, events) = run(&plan, &stage, kind, &ActiveFaults::default());
                assert_eq!(ended.unwrap_or_else(|error| panic!("seed {seed}, {nodes} nodes: {error}")), None);
                let spans = spans(&events);
                assert_eq!(spans.len(), plan.count(kind), "seed {seed}, {nodes} nodes");
                assert!(spans.iter().all(|span| !span.began.is_empty() && !span.undone.is_empty()));
            }
            assert!(stage.has_initial_members(nodes), "seed {seed}");
        }
    }
}

#[test]
fn a_change_is_retried_until_it_succeeds() {
    for kind in [FaultKind::Members, FaultKind::Transfer] {
        let (mut plan, stage) = (plan(1, 5), FakeCluster::new(5, 1));
        plan.faults.retain(|planned| planned.fault.kind() == kind);
        plan.faults.truncate(1);
        let (ended, events) = run(&plan, &stage, kind, &ActiveFaults::default());
        assert_eq!((ended.unwrap(), spans(&events).len()), (None, 1), "{kind}");
        assert!(stage.has_initial_members(5), "{kind}");
    }
}

#[test]
fn a_change_may_be_missed_during_other_faults_and_is_still_undone() {
    let (mut plan, stage) = (plan(1, 5), FakeCluster::new(5, 1));
    plan.faults.retain(|planned| planned.fault.kind() == FaultKind::Members);
    plan.faults.truncate(2);
    let (ended, events) = run(&plan, &stage, FaultKind::Members, &hindered());
    assert_eq!(ended.unwrap(), None);
    assert!(
        matches!(&events[0], Event::FaultMissed { fault: 0, reason, .. } if reason.contains("no majority"))
    );
    assert_eq!(spans(&events).len(), 1, "the other one was made");
    assert!(stage.has_initial_members(5));
}

#[test]
fn a_change_that_cannot_be_undone_is_left_to_the_end() {
    let (mut plan, stage) = (plan(1, 5), FakeCluster::new(5, 100));
    plan.faults.retain(|planned| planned.fault.kind() == FaultKind::Members);
    plan.faults.truncate(2);
    let (ended, _) = run(&plan, &stage, FaultKind::Members, &hindered());
    assert_eq!(ended.unwrap(), Some(Pending { fault: 0, began: false }));
    assert!(!stage.has_initial_members(5), "the joining node is still running");
    *stage.refuses.lock().unwrap() = 0;
    assert_eq!(restore(&stage, &plan, Duration::from_secs(5)), None);
    assert!(stage.has_initial_members(5));
    stage.act(&Action::Remove { node: NodeId(2) }).unwrap();
    *stage.refuses.lock().unwrap() = 1;
    assert_eq!(restore(&stage, &plan, Duration::from_secs(5)), None);
    assert!(stage.has_initial_members(5));
    stage.act(&Action::Remove { node: NodeId(2) }).unwrap();
    *stage.refuses.lock().unwrap() = 100;
    assert!(restore(&stage, &plan, Duration::ZERO).is_some_and(|failed| failed.action == "add n2"));
}

#[test]
fn a_failed_change_without_other_faults_is_an_error() {
    for kind in [FaultKind::Members, FaultKind::Transfer] {
        let (ended, events) = run(&plan(1, 5), &FakeCluster::new(5, 100), kind, &ActiveFaults::default());
        assert!(matches!(ended, Err(ScheduleError::NotVerified { .. })), "{kind}");
        assert!(matches!(events.last(), Some(Event::NotVerified { fault: Some(_), .. })), "{kind}");
    }
}

#[test]
fn other_faults_do_not_excuse_missing_every_change() {
    let (ended, events) = run(&plan(1, 5), &FakeCluster::new(5, 100), FaultKind::Transfer, &hindered());
    let error = ended.expect_err("six were planned").to_string();
    assert!(error.starts_with("none of 6 transfers: "), "{error}");
    assert!(matches!(events.last(), Some(Event::NotVerified { fault: None, .. })));
    let two: Vec<PlannedFault> = plan(1, 5)
        .faults
        .into_iter()
        .filter(|planned| planned.fault.kind() == FaultKind::Transfer)
        .take(2)
        .collect();
    let few = Plan { faults: two, ..plan(1, 5) };
    assert_eq!(run(&few, &FakeCluster::new(5, 100), FaultKind::Transfer, &hindered()).0.unwrap(), None);
}

#[test]
fn a_migration_waits_for_a_group_to_rejoin() {
    let few = plan_of(1, 6, vec![FaultKind::MoveShards]).settings;
    let mut plan = draw(&Settings { groups: 2, shards: 8, ..few });
    plan.faults.iter_mut().for_each(|planned| (planned.at_ms, planned.for_ms) = (0, 1));
    let stage = FakeCluster::new(6, 0);
    *stage.away.lock().unwrap() = 3;
    let made =
        |events: &[Event]| events.iter().filter(|event| matches!(event, Event::FaultBegan { .. })).count();
    let (ended, events) = run_after(Duration::ZERO, &plan, &stage, FaultKind::MoveShards, &hindered());
    assert_eq!((ended.unwrap(), made(&events)), (None, plan.faults.len()), "all succeed, the first one late");
    *stage.away.lock().unwrap() = usize::MAX;
    let (ended, events) = run(&plan, &stage, FaultKind::MoveShards, &hindered());
    assert!(plan.faults.len() >= SURE);
    assert_eq!((ended.unwrap(), made(&events)), (None, 0), "missed without an error");
}
