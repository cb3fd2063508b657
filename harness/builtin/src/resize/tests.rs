//! Tests of the plans for `grow`, `shrink` and `replace`.

use super::*;

/// A cluster in which every group holds 60 bytes.
struct Case {
    roster: Roster,
    topology: Topology,
    quota_bytes: u64,
}

fn ids(nodes: &[u32]) -> BTreeSet<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

/// Returns a cluster with these voters, from g0 on. It began with three nodes, and has all up to `size`.
fn cluster(size: u32, voters: &[&[u32]]) -> Case {
    let nodes: BTreeSet<NodeId> = (1..=size).map(NodeId).collect();
    let roster = Roster {
        nodes: nodes.iter().copied().collect(),
        added: (4..=size).map(NodeId).collect(),
        ..Roster::default()
    };
    let mut topology = Topology { up: nodes.clone(), ..Topology::default() };
    topology.addresses = nodes.iter().map(|&node| (node, String::new())).collect();
    for (id, voters) in (0..).map(GroupId).zip(voters) {
        let voters = ids(voters);
        let learners = if id == CONTROLLER { &nodes - &voters } else { BTreeSet::new() };
        topology.groups.insert(id, Group { voters, learners, state: GroupState::Active });
    }
    Case { roster, topology, quota_bytes: 1_000 }
}

fn three() -> Case {
    cluster(3, &[&[1, 2, 3], &[1, 2, 3]])
}

/// The cluster after `grow n4 n5 n6`.
fn six() -> Case {
    cluster(6, &[&[1, 2, 3, 4, 5, 6], &[1, 2, 3], &[4, 5, 6]])
}

fn grow(nodes: &[u32], groups: &[u32]) -> Goal {
    Goal::Grow { nodes: ids(nodes), groups: groups.iter().copied().map(GroupId).collect() }
}

fn shrink(nodes: &[u32]) -> Goal {
    Goal::Shrink { nodes: ids(nodes) }
}

fn replace(old: u32, new: u32) -> Goal {
    Goal::Replace { old: NodeId(old), new: NodeId(new) }
}

impl Case {
    fn down(mut self, nodes: &[u32]) -> Case {
        self.topology.up = &self.topology.up - &ids(nodes);
        self
    }

    fn replicas(mut self, replicas: u32) -> Case {
        self.roster.replicas = Some(replicas);
        self
    }

    fn removed(mut self, node: u32) -> Case {
        self.roster.removed.push(NodeId(node));
        self.roster.nodes.retain(|other| *other != NodeId(node));
        self.topology.remove(NodeId(node)).expect("a possible removal");
        self
    }

    fn state(mut self, group: u32, state: GroupState) -> Case {
        self.topology.groups.get_mut(&GroupId(group)).expect("a group").state = state;
        self
    }

    fn quota(self, quota_bytes: u64) -> Case {
        Case { quota_bytes, ..self }
    }

    /// Returns the steps that change members and groups, or the first line of the refusal.
    fn plan(self, goal: &Goal) -> String {
        let group_bytes = self.topology.data_groups(GroupState::Active).map(|(id, _)| (id, 60)).collect();
        let load = Load { group_bytes, quota_bytes: self.quota_bytes };
        let plan = match plan(goal, &self.roster, self.topology, load) {
            Ok(plan) => plan,
            Err(error) => return error.to_string().lines().next().expect("a message").to_owned(),
        };
        let mut words = Vec::new();
        for step in plan.steps {
            words.push(match step {
                Step::Start(_) | Step::Stop(_) => continue,
                Step::Add { node, groups } => format!("add {node} {}", comma_list(groups)),
                Step::Join { group, .. } => format!("join {group}"),
                Step::Leave(groups) => format!("leave {}", comma_list(groups)),
                Step::Remove(node) => format!("remove {node}"),
                Step::Replace { old, new } => format!("replace {old} {new}"),
            });
        }
        words.extend(plan.fragile.iter().map(|group| format!("{group} is fragile")));
        words.join("; ")
    }
}

#[track_caller]
fn check(cases: impl IntoIterator<Item = (Case, Goal, &'static str)>) {
    for (case, goal, expected) in cases {
        assert_eq!(case.plan(&goal), expected, "{goal:?}");
    }
}

#[test]
fn a_possible_goal_has_a_plan() {
    check([
        (three(), grow(&[4, 5, 6], &[]), "add n4 g0; add n5 g0; add n6 g0; join g2"),
        (three(), grow(&[4, 5, 6], &[1]), "add n4 g1; add n5 g1; add n6 g1; add n4 g0; add n5 g0"),
        (cluster(1, &[&[1], &[1]]), grow(&[2], &[]), "add n2 g0; join g2"),
        (cluster(1, &[&[1], &[1]]), replace(1, 2), "replace n1 n2"),
        (six().down(&[3]), shrink(&[1, 2, 3]), "leave g1; remove n3; remove n1; remove n2"),
        (three(), shrink(&[3]), "remove n3; g0 is fragile; g1 is fragile"),
        (three().replicas(3).down(&[3]).quota(50), replace(3, 4), "replace n3 n4"),
    ]);
}

#[test]
fn a_repeated_command_plans_what_is_left() {
    check([
        (six(), grow(&[4, 5, 6], &[]), "add n4 g0; add n5 g0; add n6 g0; join g2"),
        (
            six().state(2, GroupState::Leaving),
            shrink(&[4, 5, 6]),
            "leave g2; remove n4; remove n5; remove n6",
        ),
        (six().replicas(3).state(2, GroupState::Left).removed(4), shrink(&[4, 5, 6]), "remove n5; remove n6"),
        (six().removed(4), shrink(&[4]), ""),
        (six().removed(4), replace(4, 5), ""),
    ]);
}

#[test]
fn an_invalid_goal_is_refused() {
    let sixteen = || cluster(16, &[&[1, 2, 3, 4, 5], &[1, 2, 3]]);
    let mut no_free_id = three();
    for id in 2..=GROUPS_MAX {
        no_free_id.topology.groups.insert(GroupId(id), Group { state: GroupState::Left, ..Group::default() });
    }
    check([
        (three(), grow(&[1, 2, 3], &[]), "n1 is in the cluster already"),
        (six(), grow(&[5, 6, 7], &[]), "n5 is in the cluster already"),
        (six().removed(4), grow(&[4], &[1]), "n4 has left the cluster, and an id is used only once"),
        (six().state(2, GroupState::Left), grow(&[7], &[2]), "there is no g2"),
        (sixteen(), grow(&[17], &[1]), "the cluster would have 17 nodes, and the limit is 16"),
        (sixteen(), replace(1, 17), "replace n1 n17"),
        (no_free_id, grow(&[4, 5, 6], &[]), "the cluster has had 64 groups, which is the limit"),
        (three(), shrink(&[1, 9]), "n9 is not in this cluster"),
        (six(), shrink(&[1, 2, 3, 4, 5, 6]), "no group would be left to hold the data"),
        (three(), replace(1, 2), "n2 is in the cluster already"),
        (six().removed(4), replace(4, 7), "n4 is not in this cluster"),
    ]);
}

#[test]
fn a_less_safe_end_state_is_refused() {
    let small_first_group = cluster(6, &[&[1, 2, 3, 4, 5], &[1], &[4, 5, 6]]).replicas(3);
    check([
        (three(), grow(&[4], &[]), "the new group would keep its share of the data on 1 node, in place of 3"),
        (
            six().replicas(3),
            shrink(&[6]),
            "g2 would keep its data on 2 nodes, and the cluster has --replicas 3",
        ),
        (
            small_first_group,
            shrink(&[4, 5, 6]),
            "g1 would keep its data on 1 node, and the cluster has --replicas 3",
        ),
        (six(), replace(4, 5), "n5 already votes in g2, which would lose a replica"),
        (six().quota(100), shrink(&[4, 5, 6]), "n1 would hold about 120 bytes, and its quota is 100"),
        (six().quota(100), grow(&[7], &[1, 2]), "n7 would hold about 120 bytes, and its quota is 100"),
    ]);
}

#[test]
fn a_goal_that_needs_nodes_that_are_down_is_refused() {
    check([
        (six().down(&[1, 2]), grow(&[4, 5, 6], &[]), "g1 has no majority: n1, n2 are unreachable"),
        (six().down(&[1, 2]), shrink(&[4, 5, 6]), "g1 has no majority: n1, n2 are unreachable"),
        (six().down(&[4, 5]), replace(4, 7), "g2 has no majority: n4, n5 are unreachable"),
        (six().down(&[4]), shrink(&[1, 5]), "g2 has no majority without n5: n4 is unreachable"),
    ]);
}
