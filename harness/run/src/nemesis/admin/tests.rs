//! Tests of admin faults against a fake cluster: applied and undone, missed during other faults, and failed
//! otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use ordeal_plan::{Entry, Settings, draw};
use ordeal_results::artifacts::{Event, read_events, spans};
use ordeal_system::{GroupView, Moving, NodeView};

use super::*;
use crate::nemesis::schedule::tests::plan_of;

/// An in-memory cluster that rejects a given number of attempts and then accepts every change.
struct FakeCluster {
    refuses: Mutex<usize>,
    /// The number of attempts for which no group can receive a shard.
    unplaceable_attempts: Mutex<usize>,
    /// A node that runs but reports no status.
    silent: Option<NodeId>,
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
        FakeCluster {
            refuses: Mutex::new(refuses),
            unplaceable_attempts: Mutex::new(0),
            silent: None,
            inner: Mutex::new(inner),
        }
    }

    fn has_initial_members(&self, nodes: u32) -> bool {
        let (now, first) = (self.inner.lock().unwrap(), FakeCluster::new(nodes, 0));
        let first = first.inner.lock().unwrap();
        now.voters == first.voters && now.up == first.up
    }
}

impl FaultTarget for FakeCluster {
    fn act(&self, action: &Action) -> Result<Evidence, NotVerified> {
        let refuse = |reason: &str| Err(NotVerified::new(action, reason));
        let mut refuses = self.refuses.lock().unwrap();
        let is_admin_request =
            matches!(action, Action::Add { .. } | Action::Remove { .. } | Action::Transfer { .. });
        if is_admin_request && *refuses > 0 {
            *refuses -= 1;
            return refuse("no majority");
        }
        let mut unplaceable_attempts = self.unplaceable_attempts.lock().unwrap();
        if matches!(action, Action::MoveShard { .. }) && *unplaceable_attempts > 0 {
            *unplaceable_attempts -= 1;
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
            | Action::DiskFault { .. }
            | Action::Damage { .. }
            | Action::StartDamaged { .. }
            | Action::ClearDiskFault { .. }
            | Action::StartAll { .. }
            | Action::SetClocks { .. }
            | Action::ResetClocks { .. }
            | Action::Limit { .. }
            | Action::ClearLimit { .. }
            | Action::Cut { .. }
            | Action::Heal
            | Action::Impair { .. }
            | Action::Settle { .. }
            | Action::Leave { .. }
            | Action::Join { .. } => false,
        };
        if !done {
            return refuse("invalid in this state");
        }
        Ok(Evidence {
            asked_ns: 1,
            applied_ns: 2,
            verified_ns: 3,
            proof: "seen".to_owned(),
            unsynced: Vec::new(),
        })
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
        inner.up.iter().filter(|node| Some(**node) != self.silent).map(view).collect()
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
    target: &FakeCluster,
    kind: FaultKind,
    active_faults: &ActiveFaults,
) -> (Result<Option<Pending>, ScheduleError>, Vec<Event>) {
    run_after(Duration::from_secs(60), plan, target, kind, active_faults)
}

/// Runs the changes as if the workload had started `time` ago.
fn run_after(
    time: Duration,
    plan: &Plan,
    target: &FakeCluster,
    kind: FaultKind,
    active_faults: &ActiveFaults,
) -> (Result<Option<Pending>, ScheduleError>, Vec<Event>) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("events.jsonl");
    let log = EventLog::create(&path).unwrap();
    let start = Instant::now().checked_sub(time).expect("the machine has been up for a minute");
    let (stop, timeout) = (Latch::new(), Duration::from_secs(1));
    let changes = Changes {
        plan,
        target,
        events: &log,
        now_ns: &|| 7,
        active_faults,
        start,
        timeout,
        stop: &stop,
        cutoff: None,
    };
    (changes.run(kind), read_events(&path).unwrap())
}

fn one_active_fault() -> ActiveFaults {
    let active_faults = ActiveFaults::default();
    active_faults.begins();
    active_faults
}

#[test]
fn every_change_is_made_and_undone() {
    for seed in 0..50 {
        for nodes in [3, 4, 5, 15] {
            let (plan, target) = (plan(seed, nodes), FakeCluster::new(nodes, 0));
            for kind in [FaultKind::Members, FaultKind::Transfer] {
                let (ended, events) = run(&plan, &target, kind, &ActiveFaults::default());
                assert_eq!(ended.unwrap_or_else(|error| panic!("seed {seed}, {nodes} nodes: {error}")), None);
                let spans = spans(&events);
                assert_eq!(spans.len(), plan.count(kind), "seed {seed}, {nodes} nodes");
                assert!(spans.iter().all(|span| !span.began.is_empty() && !span.undone.is_empty()));
            }
            assert!(target.has_initial_members(nodes), "seed {seed}");
        }
    }
}

#[test]
fn a_change_is_retried_until_it_succeeds() {
    for kind in [FaultKind::Members, FaultKind::Transfer] {
        let (mut plan, target) = (plan(1, 5), FakeCluster::new(5, 1));
        plan.entries.retain(|planned| planned.fault().unwrap().kind == kind);
        plan.entries.truncate(1);
        let (ended, events) = run(&plan, &target, kind, &ActiveFaults::default());
        assert_eq!((ended.unwrap(), spans(&events).len()), (None, 1), "{kind}");
        assert!(target.has_initial_members(5), "{kind}");
    }
}

#[test]
fn a_change_may_be_missed_during_other_faults_and_is_still_undone() {
    let (mut plan, target) = (plan(1, 5), FakeCluster::new(5, 1));
    plan.entries.retain(|planned| planned.fault().unwrap().kind == FaultKind::Members);
    plan.entries.truncate(2);
    let (ended, events) = run(&plan, &target, FaultKind::Members, &one_active_fault());
    assert_eq!(ended.unwrap(), None);
    assert!(
        matches!(&events[0], Event::FaultMissed { fault: 0, reason, .. } if reason.contains("no majority"))
    );
    assert_eq!(spans(&events).len(), 1, "the other one was made");
    assert!(target.has_initial_members(5));
}

#[test]
fn a_change_that_cannot_be_undone_is_left_to_the_end() {
    let (mut plan, target) = (plan(1, 5), FakeCluster::new(5, 100));
    plan.entries.retain(|planned| planned.fault().unwrap().kind == FaultKind::Members);
    plan.entries.truncate(2);
    let (ended, _) = run(&plan, &target, FaultKind::Members, &one_active_fault());
    assert_eq!(ended.unwrap(), Some(Pending { fault: 0, began: false }));
    assert!(!target.has_initial_members(5), "the joining node is still running");
    *target.refuses.lock().unwrap() = 0;
    assert_eq!(restore(&target, &plan, Duration::from_secs(5)), None);
    assert!(target.has_initial_members(5));
    target.act(&Action::Remove { node: NodeId(2) }).unwrap();
    *target.refuses.lock().unwrap() = 1;
    assert_eq!(restore(&target, &plan, Duration::from_secs(5)), None);
    assert!(target.has_initial_members(5));
    target.act(&Action::Remove { node: NodeId(2) }).unwrap();
    *target.refuses.lock().unwrap() = 100;
    assert!(restore(&target, &plan, Duration::ZERO).is_some_and(|failed| failed.action == "add n2"));
}

#[test]
fn a_spare_that_reports_no_status_is_stopped_too() {
    let plan = plan(1, 5);
    let node = plan.settings.spare().unwrap();
    let target = FakeCluster { silent: Some(node), ..FakeCluster::new(5, 0) };
    target.act(&Action::Start { node }).unwrap();
    assert_eq!(restore(&target, &plan, Duration::ZERO), None);
    assert!(target.has_initial_members(5));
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
    let (ended, events) =
        run(&plan(1, 5), &FakeCluster::new(5, 100), FaultKind::Transfer, &one_active_fault());
    let error = ended.expect_err("six were planned").to_string();
    assert!(error.starts_with("none of 6 transfers: "), "{error}");
    assert!(matches!(events.last(), Some(Event::NotVerified { fault: None, .. })));
    let two: Vec<Entry> = plan(1, 5)
        .entries
        .into_iter()
        .filter(|planned| planned.fault().unwrap().kind == FaultKind::Transfer)
        .take(2)
        .collect();
    let few = Plan { entries: two, ..plan(1, 5) };
    assert_eq!(
        run(&few, &FakeCluster::new(5, 100), FaultKind::Transfer, &one_active_fault()).0.unwrap(),
        None
    );
}

#[test]
fn a_migration_waits_for_a_group_to_rejoin() {
    let few = plan_of(1, 6, vec![FaultKind::MoveShards]).settings;
    let mut plan = draw(&Settings { groups: 2, shards: 8, ..few });
    plan.entries.iter_mut().for_each(|planned| (planned.at_ms, planned.for_ms) = (0, 1));
    let target = FakeCluster::new(6, 0);
    *target.unplaceable_attempts.lock().unwrap() = 3;
    let completed =
        |events: &[Event]| events.iter().filter(|event| matches!(event, Event::FaultBegan { .. })).count();
    let (ended, events) =
        run_after(Duration::ZERO, &plan, &target, FaultKind::MoveShards, &one_active_fault());
    assert_eq!(
        (ended.unwrap(), completed(&events)),
        (None, plan.entries.len()),
        "all succeed, the first one late"
    );
    *target.unplaceable_attempts.lock().unwrap() = usize::MAX;
    let (ended, events) = run(&plan, &target, FaultKind::MoveShards, &one_active_fault());
    assert!(plan.entries.len() >= PLANNED_FOR_ONE_SUCCESS);
    assert_eq!((ended.unwrap(), completed(&events)), (None, 0), "missed without an error");
}
