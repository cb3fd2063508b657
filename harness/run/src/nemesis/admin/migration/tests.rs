//! Tests of kills during a migration, against a fake cluster: the victim, the timing and the restart.

use std::collections::BTreeSet;
use std::sync::Mutex;

use ordeal_base::latch::Latch;
use ordeal_plan::{AdminChange, Entry, Fault, FaultKind, Plan};
use ordeal_results::artifacts::{Event, EventLog, read_events, spans};
use ordeal_system::GroupView;

use super::*;
use crate::nemesis::active::ActiveFaults;
use crate::nemesis::schedule::tests::plan_of;
use crate::nemesis::target::FaultTarget;

/// n1 leads the controller, n2 the donor and n3 the recipient. A migration advances one stage per poll.
struct FakeCluster {
    steps: Mutex<Option<usize>>,
    down: Mutex<BTreeSet<NodeId>>,
}

/// The stages that the donor and the recipient report at each poll.
const STAGES: [(Option<MoveStage>, Option<MoveStage>); 5] = [
    (None, None),
    (Some(MoveStage::Leaving), None),
    (Some(MoveStage::Leaving), Some(MoveStage::Arriving)),
    (Some(MoveStage::Frozen), Some(MoveStage::Arriving)),
    (None, None),
];

impl FaultTarget for FakeCluster {
    fn act(&self, action: &Action) -> Result<Evidence, NotVerified> {
        let done = match action {
            Action::Kill { node } => self.down.lock().unwrap().insert(*node),
            Action::Start { node } => self.down.lock().unwrap().remove(node),
            Action::Settle { shard: 4 } => self.down.lock().unwrap().is_empty(),
            other => panic!("unexpected action: {other}"),
        };
        if !done {
            return Err(NotVerified::new(action, "invalid in this state"));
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
        let down = self.down.lock().unwrap();
        let state = |node| if down.contains(&node) { NodeState::Down } else { NodeState::Up { pid: 1 } };
        (1..=3).map(|node| (NodeId(node), state(NodeId(node)))).collect()
    }

    fn views(&self) -> BTreeMap<NodeId, NodeView> {
        let mut steps = self.steps.lock().unwrap();
        let (from, to) = steps.map_or(STAGES[0], |step| STAGES[step.min(STAGES.len() - 1)]);
        *steps = steps.map(|step| step + 1);
        let view = |node: u32, target: Option<MoveStage>| {
            let moves = target.map(|target| (4, target)).into_iter().collect();
            let group = GroupView { group: node - 1, term: 1, leads: true, moves, ..GroupView::default() };
            (NodeId(node), NodeView { node: NodeId(node), groups: vec![group] })
        };
        [view(1, None), view(2, from), view(3, to)].into()
    }

    fn open_move(&self, shard: u32, _steps: u32) -> Result<Moving, NotVerified> {
        *self.steps.lock().unwrap() = Some(0);
        Ok(Moving { shard, from: 1, to: 2 })
    }
}

fn kill_once(part: Part, moment: Moment) -> Vec<Event> {
    let fault = Fault::admin(AdminChange::KillMover { shard: 4, steps: 1, part, moment });
    let plan = Plan { entries: vec![Entry::timed(0, 1, fault)], ..plan_of(1, 3, vec![FaultKind::Kill]) };
    let target = FakeCluster { steps: Mutex::new(None), down: Mutex::default() };
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("events.jsonl");
    let events = EventLog::create(&path).unwrap();
    let (active_faults, stop) = (ActiveFaults::default(), Latch::new());
    let (start, timeout) = (Instant::now(), Duration::from_millis(100));
    let changes = Changes {
        plan: &plan,
        target: &target,
        events: &events,
        now_ns: &|| 7,
        active_faults: &active_faults,
        start,
        timeout,
        stop: &stop,
        cutoff: None,
    };
    assert_eq!(changes.run(FaultKind::KillMover).unwrap_or_else(|error| panic!("{error}")), None);
    assert!(target.down.lock().unwrap().is_empty(), "the node was restarted");
    assert!(!active_faults.since(Instant::now() + Duration::from_secs(60)), "no fault is still active");
    read_events(&path).unwrap()
}

#[test]
fn the_chosen_leader_is_killed_at_the_chosen_stage_and_restarted() {
    for (part, node) in [(Part::Controller, 1), (Part::Source, 2), (Part::Recipient, 3)] {
        for moment in [Moment::Opened, Moment::Copied, Moment::Frozen, Moment::Over] {
            let spans = spans(&kill_once(part, moment));
            assert_eq!(spans.len(), 1);
            let description = moment.description();
            let expected = format!("kill n{node}, the {part}'s leader of s4 from g1 to g2, {description}");
            assert_eq!(spans[0].name, expected);
            assert_eq!((spans[0].began.len(), spans[0].undone.len()), (1, 2));
        }
    }
}

#[test]
fn a_group_without_a_leader_does_not_advance_the_stage() {
    let moving = Moving { shard: 4, from: 1, to: 2 };
    let target = FakeCluster { steps: Mutex::new(Some(4)), down: Mutex::default() };
    let mut views = target.views();
    let mut begun = true;
    assert_eq!(moment(&views, &moving, &mut begun), Moment::Over);
    views.remove(&NodeId(3));
    assert_eq!(moment(&views, &moving, &mut begun), Moment::Opened, "the group's stage is unknown");
}
