//! Tests of the plans for changes of members.

use super::*;

/// Reads groups like `1 2 3 +4 | 1 2 3 | left 4`, from g0 on. A learner has a `+`.
fn topology(groups: &str, down: &[u32]) -> Topology {
    let mut topology = Topology::default();
    for (id, words) in (0..).zip(groups.split('|')) {
        let group = topology.groups.entry(GroupId(id)).or_default();
        for word in words.split_whitespace() {
            match word.parse().map(NodeId) {
                Ok(node) if word.starts_with('+') => _ = group.learners.insert(node),
                Ok(node) => _ = group.voters.insert(node),
                Err(_) => group.state = GroupState::Left,
            }
        }
    }
    topology.addresses = (1..=20).map(|node| (NodeId(node), String::new())).collect();
    topology.up = (1..=20).filter(|node| !down.contains(node)).map(NodeId).collect();
    topology
}

fn text(plan: Result<Plan, Refusal>) -> String {
    let plan = match plan {
        Ok(plan) => plan,
        Err(refusal) => return refusal.to_string(),
    };
    let steps = plan.steps.iter().map(|(group, change)| match change {
        MemberChange::Add { node, .. } => format!("{group} voter {node}"),
        MemberChange::AddLearner { node, .. } => format!("{group} learner {node}"),
        MemberChange::Remove { node } => format!("{group} remove {node}"),
        MemberChange::Replace { old, new } => format!("{group} {old} to {new}"),
    });
    let skipped = plan.skipped.iter().map(|(group, _)| format!("{group} skipped"));
    steps.chain(skipped).collect::<Vec<_>>().join(", ")
}

#[test]
fn a_removal_is_planned_or_refused_as_a_whole() {
    for (groups, down, expected) in [
        ("1 2 3 | 1 2 3", &[][..], "g1 remove n1, g0 remove n1"),
        ("1 2 3 | 1 2 3", &[1], "g1 remove n1, g0 remove n1"),
        ("1 2 3 | 1 2 3", &[2], "g1 has no majority without n1: n2 is unreachable"),
        ("1 2 3 | 1 2 3 | 1", &[], "n1 is the last voter of g2"),
        ("1 2 3 4 5 | 1 2 3 | 1 4 5", &[4, 5], "g2 has no majority: n4, n5 are unreachable"),
        // A group that is down matters only if it has the node.
        ("1 2 3 4 5 | 1 2 3 | 5", &[5], "g1 remove n1, g0 remove n1"),
        // A group that has left ends with its last voter, and is skipped if it is down.
        ("1 2 | left 1 | 2", &[], "g2 remove n1, g0 remove n1"),
        ("1 2 3 4 | left 1 4 | 2", &[4], "g2 remove n1, g0 remove n1, g1 skipped"),
        // The shard map keeps its voters.
        (
            "1 +2 +3 +4 | 2",
            &[3],
            "no learner can take the vote of n1 in g0, which holds the shard map: n3 is unreachable",
        ),
        ("1 +2 +3 +4 | 2", &[], "g1 remove n1, g0 voter n2, g0 voter n3, g0 voter n4, g0 remove n1"),
        ("1 2 3 4 5 +6 +7 +8 | 2", &[6], "g1 remove n1, g0 voter n7, g0 remove n1"),
        ("1 2 3 +4 | 2", &[1, 4], "g1 remove n1, g0 remove n1"),
        ("+1 2 +3 | 2", &[], "g1 remove n1, g0 remove n1"),
    ] {
        assert_eq!(text(topology(groups, down).remove(NodeId(1))), expected, "{groups} without {down:?}");
    }
}

#[test]
fn a_replacement_keeps_every_replica() {
    for (groups, down, expected) in [
        ("1 | 1", &[][..], "g0 learner n9, g1 learner n9, g1 n1 to n9, g0 n1 to n9"),
        ("+1 2 | +1 2", &[1], "g0 learner n9, g1 learner n9, g1 remove n1, g0 remove n1"),
        ("1 2 9 | 1 2", &[], "g1 learner n9, g1 n1 to n9, g0 remove n1"),
        ("1 2 9 | 1 2 9", &[], "n9 already votes in g1, which would lose a replica"),
        ("1 2 3 | 1 2 3", &[9], "n9 is unreachable"),
        ("1 2 3 | 1", &[1], "g1 has no majority: n1 is unreachable"),
        ("2 | 2", &[], "n1 is not a member of the cluster"),
        // It was interrupted after g1, or is complete.
        ("1 +9 | 9 | 1", &[], "g1 remove n1, g2 learner n9, g2 n1 to n9, g0 learner n9, g0 n1 to n9"),
        ("9 | 9", &[], "g1 remove n1, g0 remove n1"),
    ] {
        let plan = topology(groups, down).replace(NodeId(1), (NodeId(9), ""));
        assert_eq!(text(plan), expected, "{groups} without {down:?}");
    }
}

#[test]
fn a_node_joins_the_controller_first() {
    let full = Vec::from_iter((2..).take(MEMBERS_MAX).map(|node| node.to_string())).join(" ") + " | 2";
    for (groups, membership, named, expected) in [
        ("2 | 2 | left 2 | left", Membership::Voter, &[][..], "g0 voter n1, g1 voter n1, g2 voter n1"),
        ("2 | 2 | 2", Membership::Voter, &[GroupId(2)], "g0 learner n1, g2 voter n1"),
        ("2 | 2", Membership::Voter, &[GroupId(1), GroupId(2)], "there is no group g2"),
        ("+1 2 | 1 2", Membership::Learner, &[], "n1 is a voter of g1"),
        (&full, Membership::Voter, &[], "g0 would have more than 17 members"),
    ] {
        assert_eq!(text(topology(groups, &[]).add((NodeId(1), ""), membership, named)), expected, "{groups}");
    }
}
