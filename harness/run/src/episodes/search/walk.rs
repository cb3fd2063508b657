//! The episode `walk`: many small steps, without healing between them.
//!
//! Other episodes begin with a healthy cluster, so their faults never build on each other. A walk takes nodes away and
//! brings them back in overlapping order, moves the leader, changes the members, runs actions and strikes at crash points of
//! the disk and the network. It knows nothing about the protocol.
//!
//! `walk_search` asks [`ordeal_search`] for each step, `walker` performs it, and `walk_load` drives the clients. The stored
//! schedule has the steps, so a replay repeats them and `shrink` can drop some.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use ordeal_client::wire::NodeId;
use ordeal_plan::{LoadLevel, Verb, WalkStep};

use super::super::context::names::WALK;
use super::super::context::{Context, Halt, Step};
use super::walk_openings::{self, Opening};
use super::walk_search::Search;
use super::walk_slowing::is_slowing;
use super::walker::{Choice, Walker, note_left_out};

/// The nodes that play the parts of those in written steps. Which node leads differs from run to run.
#[derive(Default)]
struct NodeMapping {
    /// A node that is absent here plays its own part.
    actual: BTreeMap<NodeId, NodeId>,
    /// The actual nodes of the steps so far.
    used: BTreeSet<NodeId>,
}

pub fn walk(cx: &mut Context<'_>) -> Step {
    cx.cluster.hub().set_situation(WALK);
    walk_from(cx, None)
}

pub fn interrupt_catch_up(cx: &mut Context<'_>) -> Step {
    constrained(cx, walk_openings::interrupt_catch_up)
}

pub fn stale_candidate(cx: &mut Context<'_>) -> Step {
    constrained(cx, walk_openings::stale_candidate)
}

pub fn swap_quorum(cx: &mut Context<'_>) -> Step {
    constrained(cx, walk_openings::swap_quorum)
}

fn constrained(cx: &mut Context<'_>, draw: fn(&mut Context<'_>) -> Opening) -> Step {
    let mut opening = draw(cx);
    if cx.done.during.is_none() {
        return walk_from(cx, Some(opening));
    }
    // As the phase of another episode, it leaves the trap and the stored steps to that one.
    let mut walker = Walker::begin(cx)?;
    let outcome =
        opening.0.drain(..).try_for_each(|choice| walker.perform(cx, &Choice::unarmed(choice.step)));
    cx.done.walk.clear();
    outcome
}

fn walk_from(cx: &mut Context<'_>, opening: Option<Opening>) -> Step {
    let mut walker = Walker::begin(cx)?;
    // In a quiet walk, only the steps change anything. An action in the background could repair their damage unseen.
    cx.run.suspends_actions.store(cx.conditions.load == LoadLevel::Reads, Ordering::Relaxed);
    let mut outcome = if cx.given.walk.is_empty() {
        cx.share_ledger();
        let outcome = Search::new(cx, &mut walker).run(cx, opening);
        cx.share_ledger();
        outcome
    } else {
        replay(cx, &mut walker)
    };
    if !matches!(outcome, Err(Halt::Failed(_))) {
        outcome = walker.absences.finish(cx);
    }
    cx.run.suspends_actions.store(false, Ordering::Relaxed);
    match outcome {
        Err(Halt::Failed(_)) => outcome,
        // A walk has no goal but its faults, so an election that did not come is no miss.
        _ if walker.has_injected => {
            cx.findings.borrow_mut().missing = None;
            Ok(())
        }
        _ => Err(cx.not_reached("no step injected a fault")),
    }
}

fn replay(cx: &mut Context<'_>, walker: &mut Walker) -> Step {
    let mut mapping = NodeMapping::default();
    let steps = cx.given.walk.clone();
    // Without the word `leader` or `follower`, the steps mean the very nodes that they name.
    let follows_leader = steps.iter().any(|step| step.is_leader || step.is_follower);
    for (position, step) in steps.iter().enumerate() {
        cx.renew();
        cx.steps_ns.push(cx.run.session.now_ns());
        if let Err(halt) = replay_step(cx, walker, step.clone(), follows_leader.then_some(&mut mapping)) {
            let reason = format!("the walk ended at step {} of {}", position + 1, steps.len());
            for later in steps[position + 1..].iter().filter(|later| later.is_fault()) {
                note_left_out(cx, later, &reason);
            }
            return Err(halt);
        }
    }
    Ok(())
}

fn replay_step(
    cx: &mut Context<'_>,
    walker: &mut Walker,
    mut step: WalkStep,
    mapping: Option<&mut NodeMapping>,
) -> Step {
    // The node that the last step has taken away on the side returns first. A stored walk has a step for that, under the name it had then.
    if let Some(old) = walker.replaced
        && !is_slowing(&step)
    {
        let node = mapping.as_ref().map_or(step.node, |mapping| mapping.node_of(step.node));
        if step.verb == Verb::Return && (node == old || !walker.absences.away().contains(&node)) {
            if let Some(mapping) = mapping {
                mapping.assign(step.node, old);
            }
            return walker.perform(cx, &Choice::unarmed(WalkStep { node: old, ..step }));
        }
        walker.perform(cx, &Choice::unarmed(WalkStep::new(Verb::Return, old)))?;
    }
    walker.find_leader(cx);
    if let Some(mapping) = mapping {
        step.node = mapping.resolve(&step, cx.leader, &walker.absences.present(cx));
    }
    walker.perform(cx, &Choice::unarmed(step))
}

impl NodeMapping {
    /// Returns the node that takes a step. Nodes that are away keep their parts.
    fn resolve(&mut self, step: &WalkStep, leader: NodeId, present: &[NodeId]) -> NodeId {
        let node = self.node_of(step.node);
        let mut chosen = node;
        if present.contains(&node) && present.contains(&leader) {
            if step.is_leader {
                chosen = leader;
            } else if node == leader && !self.used.contains(&node) {
                // The step was a follower's, and nodes without a past are interchangeable.
                let is_unused_follower = |other: &NodeId| *other != leader && !self.used.contains(other);
                chosen = present.iter().copied().find(is_unused_follower).unwrap_or(node);
            }
        }
        self.assign(step.node, chosen);
        chosen
    }

    fn node_of(&self, part: NodeId) -> NodeId {
        self.actual.get(&part).copied().unwrap_or(part)
    }

    /// Gives a part to a node. The node that had it takes the other's part.
    fn assign(&mut self, part: NodeId, node: NodeId) {
        let other_part =
            self.actual.iter().find(|(_, actual)| **actual == node).map_or(node, |(part, _)| *part);
        self.actual.insert(other_part, self.node_of(part));
        self.actual.insert(part, node);
        self.used.insert(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_follows_the_leader_and_keeps_each_node_in_its_part() {
        let mut mapping = NodeMapping::default();
        let mut resolve = |node: u32, is_leader: bool, leader: u32, present: &[u32]| {
            let step = WalkStep { is_leader, ..WalkStep::new(Verb::Watch, NodeId(node)) };
            mapping.resolve(&step, NodeId(leader), &Vec::from_iter(present.iter().copied().map(NodeId))).0
        };
        assert_eq!(resolve(1, false, 1, &[1, 2, 3]), 2, "n1 was a follower, but leads now");
        assert_eq!(resolve(3, true, 1, &[1, 3]), 1);
        assert_eq!([1, 2, 3].map(|node| resolve(node, false, 3, &[3])), [2, 3, 1]);
    }
}
