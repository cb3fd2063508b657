//! The simulated operator, who changes members and transfers leaderships.
//!
//! Like the real client, the operator repeats a request at the current leader until it is accepted or refused for
//! good. An accepted request is checked against what only the simulator knows: which nodes are really up.

use ordeal_client::wire::{
    Answer, GroupId, MemberChange, NodeId, RefusalReason, Reply, Request, RequestBody,
};
use ordeal_node::engine::{CONTROLLER, ClientKey, Engine, Input};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg32;

use crate::node::LATE_US_MAX;
use crate::plan::{Plan, SECOND_US};
use crate::script::{AdminRequest, Fault, Line, ScriptAction, Target};
use crate::world::{Event, World};

/// The operator's connection to every node.
pub const OPERATOR: ClientKey = ClientKey(u64::MAX);

/// The interval between attempts, and the time after which the operator gives up.
const RETRY_US: u64 = 20_000;
const TIMEOUT_US: u64 = 3 * SECOND_US;
/// How long a leader may rely on a message: two heartbeat intervals and a tick, on a slow clock.
const EVIDENCE_US_MAX: u64 = 130_000;

/// A request to one group.
#[derive(Debug, Clone)]
pub struct Attempts {
    pub group: GroupId,
    pub what: AdminRequest,
    pub node: NodeId,
    pub first_us: u64,
    /// The outcome and its time, once there is one.
    pub outcome: Option<(Outcome, u64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Accepted,
    Refused,
}

impl World {
    /// Starts a request about `node` in each group that it concerns.
    pub fn start_admin_requests(&mut self, node: NodeId, what: AdminRequest) {
        for group in self.plan.group_ids() {
            let applies = match what {
                // Every node must stay in the controller group, or it would not learn of migrations.
                AdminRequest::Remove => group != CONTROLLER,
                AdminRequest::Enroll => group == CONTROLLER,
                AdminRequest::Transfer | AdminRequest::Add | AdminRequest::Learn => true,
            };
            if applies {
                self.admin_requests.push(Attempts {
                    group,
                    what,
                    node,
                    first_us: self.now_us,
                    outcome: None,
                });
                self.attempt_admin_request(self.admin_requests.len() - 1);
            }
        }
    }

    /// Sends a request to its group's leader, unless it has ended.
    pub fn attempt_admin_request(&mut self, number: usize) {
        let Attempts { group, what, node, first_us, outcome } = self.admin_requests[number];
        if outcome.is_some() || self.now_us >= self.plan.end_us().min(first_us + TIMEOUT_US) {
            return;
        }
        self.schedule(RETRY_US, Event::AdminRetry { number });
        let Some(leader) = self.leader(group).filter(|&leader| self.node(leader).is_awake()) else { return };
        let address = format!("{node}.test:4000");
        let change = |change| RequestBody::ChangeMembers { group, change };
        let body = match what {
            AdminRequest::Transfer => RequestBody::Transfer { group, to: Some(node) },
            AdminRequest::Add | AdminRequest::Enroll => change(MemberChange::Add { node, address }),
            AdminRequest::Learn => change(MemberChange::AddLearner { node, address }),
            AdminRequest::Remove => change(MemberChange::Remove { node }),
        };
        let voters_before = self.voters(leader, group);
        let was_transferring = self.engine(leader).is_transferring();
        self.input(
            leader,
            Input::Request { from: OPERATOR, request: Request { id: number as u64, epoch: 0, body } },
        );

        let voters = self.voters(leader, group);
        if voters.len() < voters_before.len() {
            let up = voters.iter().filter(|&&voter| !self.is_noticeably_down(voter, leader, group)).count();
            assert!(
                up > voters.len() / 2,
                "admin request: {leader} removes {node} from {group}, though only {up} of {voters:?} are up"
            );
        }
        if !was_transferring && self.engine(leader).is_transferring() {
            assert!(
                !self.is_noticeably_down(node, leader, group),
                "admin request: {leader} transfers {group} to {node}, which is down"
            );
        }
    }

    /// Records a leader's reply.
    pub fn admin_answered(&mut self, answer: &Answer) {
        let outcome = match answer.reply {
            Reply::Members { .. } | Reply::Transferring { .. } => Outcome::Accepted,
            Reply::Refused(RefusalReason::Unfit(_)) => Outcome::Refused,
            _ => return,
        };
        let number = usize::try_from(answer.id).expect("the id is a position");
        self.admin_requests[number].outcome.get_or_insert((outcome, self.now_us));
    }

    /// Whether `node` is down or paused, and no message of its own can have misled the leader about that.
    fn is_noticeably_down(&self, node: NodeId, leader: NodeId, group: GroupId) -> bool {
        if self.node(node).is_awake() {
            return false;
        }
        let term = self.engine(leader).member(group).expect("it leads the group").term;
        let missed_election = self.checks.last_term(node, group).is_some_and(|last_term| last_term < term);
        let delay_us = if self.plan.late_permille > 0 { LATE_US_MAX } else { self.plan.delay_us_max };
        // A leader that resumes receives the messages of its whole pause.
        let last_arrival_us = (self.node(node).last_turn_us + delay_us).max(self.node(leader).resumed_us);
        missed_election || last_arrival_us + EVIDENCE_US_MAX < self.now_us
    }

    fn voters(&self, leader: NodeId, group: GroupId) -> Vec<NodeId> {
        self.engine(leader).membership(group).expect("it leads the group").voters().iter().copied().collect()
    }

    fn engine(&self, node: NodeId) -> &Engine {
        self.node(node).engine.as_ref().expect("a leader is up")
    }
}

/// In a script that changes members, adds requests around the elections that its faults cause.
pub fn request_around_elections(plan: &Plan, lines: &mut Vec<Line>) {
    let mut changes_members = false;
    let mut outages_us = Vec::new();
    for line in lines.iter() {
        let ScriptAction::Fault { fault, .. } = &line.action else { continue };
        match fault {
            Fault::Admin { what, .. } => changes_members |= what.changes_membership(),
            Fault::Crash { target: Target::Leader, .. } | Fault::Pause { target: Target::Leader } => {
                outages_us.push(line.at_us);
            }
            _ => {}
        }
    }
    if !changes_members {
        return;
    }
    let mut rng = Pcg32::new(plan.seed, 19);
    let nodes: Vec<NodeId> = plan.node_ids().collect();
    for outage_us in outages_us {
        let node = *nodes.choose(&mut rng).expect("there is a node");
        let at_us = outage_us + rng.random_range(0..=SECOND_US / 2);
        if rng.random_range(0..3) == 0 {
            lines.push(admin_line(at_us, AdminRequest::Transfer, node));
        } else {
            lines.push(admin_line(at_us, AdminRequest::Remove, node));
            lines.push(admin_line(
                at_us + rng.random_range(SECOND_US / 2..=TIMEOUT_US),
                AdminRequest::Add,
                node,
            ));
        }
    }
}

/// A script line with one request.
pub fn admin_line(at_us: u64, what: AdminRequest, node: NodeId) -> Line {
    let fault = Fault::Admin { target: Target::Nodes(vec![node]), what };
    Line { at_us, action: ScriptAction::Fault { fault, lasts_us: 0 } }
}
