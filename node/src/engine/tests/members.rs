//! Membership changes across all groups, and leadership transfer.

use std::collections::BTreeMap;

use ordeal_client::wire::{GroupId, MemberChange, NodeId, RefusalReason, Reply, RequestBody};

use super::rig::{CLIENT, Rig, append, config, started};
use crate::engine::{Engine, Input};
use crate::raft::Role;

const GROUPS: [GroupId; 3] = [GroupId(0), GroupId(1), GroupId(2)];
const DATA: GroupId = GroupId(1);

fn add(node: u32) -> MemberChange {
    MemberChange::Add { node: NodeId(node), address: format!("n{node}.test:4000") }
}

/// A cluster of `nodes` with two groups, and one more node that is to join.
fn with_joining_node(nodes: u32) -> Rig {
    let mut rig = Rig::new(nodes, 2);
    let mut joining = config(nodes + 1, nodes, 2);
    joining.members = BTreeMap::new();
    rig.engines.insert(NodeId(nodes + 1), started(joining, BTreeMap::new()));
    rig.tick();
    rig
}

/// Returns the group's leader, if it has one.
fn leader(rig: &Rig, group: GroupId) -> Option<NodeId> {
    let leads = |engine: &Engine| engine.member(group).is_some_and(|m| m.role == Role::Leader);
    rig.engines.iter().find(|(_, engine)| leads(engine)).map(|(&id, _)| id)
}

/// Retries the change at the current leader until it succeeds.
fn change(rig: &mut Rig, group: GroupId, change: &MemberChange) {
    for _ in 0..1_000 {
        rig.tick();
        let Some(leader) = leader(rig, group) else { continue };
        let reply = rig.call(leader, RequestBody::ChangeMembers { group, change: change.clone() });
        match reply[..] {
            [Reply::Members { done: true }] => return,
            [Reply::Members { done: false } | Reply::Refused(RefusalReason::MembersBusy)] => {}
            ref other => panic!("{other:?}"),
        }
    }
    panic!("never done");
}

#[test]
fn a_node_joins_and_another_leaves() {
    let mut rig = with_joining_node(3);
    assert!(rig.engines[&NodeId(4)].members().is_empty());
    for group in GROUPS {
        change(&mut rig, group, &add(4));
    }
    (0..20).for_each(|_| rig.tick());
    for engine in rig.engines.values() {
        assert_eq!(engine.members().len(), 4);
        assert!(engine.status(0, 0).groups.iter().all(|group| group.voters.len() == 4));
    }
    assert_eq!(rig.engines[&NodeId(4)].welcome().members[3], (NodeId(4), "n4.test:4000".to_owned()));
    for group in GROUPS {
        let gone = leader(&rig, group).expect("a leader");
        change(&mut rig, group, &MemberChange::Remove { node: gone });
        assert_ne!(leader(&rig, group), Some(gone), "{group}");
    }
}

#[test]
fn a_stopping_node_transfers_its_leaderships() {
    let mut rig = Rig::new(3, 2);
    let group = GroupId(1);
    while leader(&rig, group).is_none() {
        rig.tick();
    }
    let old = leader(&rig, group).expect("a leader");
    (0..10).for_each(|_| rig.tick());
    rig.engines.get_mut(&old).expect("a node").handle(Input::TransferLeaderships);
    rig.settle();
    let new = leader(&rig, group).expect("no tick was needed");
    assert_ne!(new, old);
    assert!(!rig.engines[&old].is_transferring());
    let reply = rig.call(new, RequestBody::Transfer { group, to: Some(old) });
    assert_eq!(reply, [Reply::Transferring { to: old }]);
    assert_eq!(leader(&rig, group), Some(old));
}

#[test]
fn a_joining_node_does_not_deny_a_group_that_it_has_not_heard_of() {
    let group = GroupId(9);
    let reply = with_joining_node(1).call(NodeId(2), RequestBody::ChangeMembers { group, change: add(3) });
    assert_eq!(reply, [Reply::Refused(RefusalReason::NotLeader { group, leader: None })]);
}

#[test]
fn invalid_membership_changes_are_rejected_with_a_reason() {
    let mut rig = Rig::single(2);
    let one = NodeId(1);
    let body = |group, change| RequestBody::ChangeMembers { group, change };
    let remove = MemberChange::Remove { node: one };
    let reply = rig.call(one, body(GROUPS[0], remove.clone()));
    assert_eq!(reply, [Reply::Refused(RefusalReason::invalid("n1 is the last voter"))]);
    let reply = rig.call(one, body(GroupId(9), remove));
    assert_eq!(reply, [Reply::Refused(RefusalReason::invalid("there is no group g9"))]);
    let reply = rig.call(one, RequestBody::Transfer { group: GROUPS[0], to: None });
    assert_eq!(
        reply,
        [Reply::Refused(RefusalReason::invalid("no reachable voter to transfer leadership to"))]
    );
    assert_eq!(
        rig.call(one, body(GROUPS[0], add(1))),
        [Reply::Members { done: true }],
        "the member already exists"
    );
    let session = rig.session(one, "k");
    let id = rig.send_request(one, CLIENT, append(session, 1, "k", "v"));
    rig.settle();
    assert_eq!(rig.replies_to(id).len(), 1, "the group keeps serving");
}

#[test]
fn an_isolated_leader_does_not_confirm_the_membership() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    let add_existing = RequestBody::ChangeMembers { group: GroupId(1), change: add(2) };
    assert_eq!(rig.call(leader, add_existing.clone()), [Reply::Members { done: true }]);
    rig.isolated.insert(leader);
    let request_id = rig.send_request(leader, CLIENT, add_existing);
    rig.settle();
    assert_eq!(rig.replies_to(request_id), [], "the majority may have changed the membership");
    (0..60).for_each(|_| rig.tick());
    let replies = rig.replies_to(request_id);
    assert!(matches!(replies[..], [Reply::Refused(RefusalReason::NotLeader { .. })]), "{replies:?}");
}

/// Regression test: the controller kept the old address forever and rejected new groups that used the new
/// one.
#[test]
fn the_controller_learns_the_new_address_of_a_restarted_node() {
    let mut settings = config(1, 1, 1);
    let (old, new) = ("n1.test:4000".to_owned(), "n1.test:5000".to_owned());
    settings.moved = BTreeMap::from([(NodeId(1), (old, new.clone()))]);
    let mut rig = Rig::single(1);
    rig.engines.insert(NodeId(1), started(settings, BTreeMap::new()));
    rig.elect();
    (0..50).for_each(|_| rig.tick());
    let known = &rig.engines[&NodeId(1)].configuration().groups[&GroupId(1)].members;
    assert_eq!(known, &BTreeMap::from([(NodeId(1), new)]));
}

/// Repeats a request at the data group's leader until it is decided.
fn decide(rig: &mut Rig, body: &RequestBody) -> Reply {
    for _ in 0..1_000 {
        let mut connected = rig.engines.iter().filter(|(id, _)| !rig.isolated.contains(id));
        let leader =
            connected.find(|(_, engine)| engine.member(DATA).is_some_and(|m| m.role == Role::Leader));
        if let Some((&leader, _)) = leader {
            match rig.call(leader, body.clone()).remove(0) {
                Reply::Refused(RefusalReason::Busy | RefusalReason::MembersBusy) => {}
                reply => return reply,
            }
        }
        rig.tick();
    }
    panic!("never decided: {body:?}");
}

fn change_data_group(change: MemberChange) -> RequestBody {
    RequestBody::ChangeMembers { group: DATA, change }
}

/// Three nodes, and their roles in the data group: the leader and then its followers.
fn three_voters() -> (Rig, [NodeId; 3]) {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    let mut nodes = [1, 2, 3].map(NodeId);
    nodes.sort_by_key(|&node| node != leader);
    (rig, nodes)
}

#[track_caller]
fn assert_refused(reply: &Reply, cause: &str) {
    assert!(matches!(reply, Reply::Refused(RefusalReason::Unfit(text)) if text.contains(cause)), "{reply:?}");
}

/// A tick after its last reply, a voter has not timed out by far.
#[test]
fn no_request_may_depend_on_a_voter_that_has_just_failed() {
    for is_quiesced in [false, true] {
        for failed in 0..3 {
            let (mut rig, mut nodes) = three_voters();
            while is_quiesced && !rig.is_quiesced() {
                rig.tick();
            }
            nodes.rotate_left(failed);
            let [failed, survivors @ ..] = nodes;
            rig.isolated.insert(failed);
            rig.tick();
            let mut unsafe_requests = vec![RequestBody::Transfer { group: DATA, to: Some(failed) }];
            for node in survivors {
                let address = "mistyped.test:4000".to_owned();
                unsafe_requests.push(change_data_group(MemberChange::Add { node, address }));
                unsafe_requests.push(change_data_group(MemberChange::Remove { node }));
            }
            for body in unsafe_requests.iter().rev() {
                assert_refused(&decide(&mut rig, body), &format!("{failed} is unreachable"));
            }
            let reply = decide(&mut rig, &change_data_group(MemberChange::Remove { node: failed }));
            assert_eq!(reply, Reply::Members { done: false });
        }
    }
}

#[test]
fn a_voter_that_returns_within_the_grace_period_counts() {
    let (mut rig, [leader, removed, returning]) = three_voters();
    rig.isolated.insert(returning);
    (0..500).for_each(|_| rig.tick());
    let remove = change_data_group(MemberChange::Remove { node: removed });
    for _ in 0..50 {
        assert_eq!(rig.call(leader, remove.clone()), [Reply::Refused(RefusalReason::MembersBusy)]);
        rig.tick();
    }
    rig.isolated.clear();
    assert_eq!(decide(&mut rig, &remove), Reply::Members { done: false });
}

#[test]
fn a_voter_that_replies_but_stores_nothing_does_not_count() {
    let (mut rig, [leader, removed, full]) = three_voters();
    rig.engines.get_mut(&full).expect("a node").handle(Input::DiskFull);
    rig.session(leader, "k");
    let remove = change_data_group(MemberChange::Remove { node: removed });
    for body in [&remove, &RequestBody::Transfer { group: DATA, to: Some(full) }] {
        assert_refused(&decide(&mut rig, body), &format!("{full} stores no new entries"));
    }
    rig.engines.get_mut(&full).expect("a node").handle(Input::DiskHasSpace);
    assert_eq!(decide(&mut rig, &remove), Reply::Members { done: false });
}

#[test]
fn a_transfer_to_any_voter_passes_over_one_that_has_just_failed() {
    let (mut rig, [_, alive, failed]) = three_voters();
    rig.isolated.insert(failed);
    rig.tick();
    let reply = decide(&mut rig, &RequestBody::Transfer { group: DATA, to: None });
    assert_eq!(reply, Reply::Transferring { to: alive });
}

#[test]
fn a_learner_that_has_just_failed_is_not_promoted() {
    let mut rig = with_joining_node(1);
    let node = NodeId(2);
    change(&mut rig, DATA, &MemberChange::AddLearner { node, address: "n2.test:4000".to_owned() });
    rig.isolated.insert(node);
    assert_eq!(decide(&mut rig, &change_data_group(add(2))), Reply::Members { done: false });
    (0..100).for_each(|_| rig.tick());
    assert_eq!(leader(&rig, DATA), Some(NodeId(1)), "the sole voter keeps its majority");
    rig.isolated.clear();
    change(&mut rig, DATA, &add(2));
}
