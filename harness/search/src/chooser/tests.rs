//! The rules of the chooser, on the model of a cluster.

use ordeal_plan::FaultKind::{Kill, Pause};

use super::*;
use crate::Progress;
use crate::model::cluster::{Cluster, FAMILIES, offers};

/// Takes some walks, and returns the moves of each.
fn walks(
    count: u64,
    families: &[ordeal_plan::FaultKind],
    portion: Portion,
    ledger: &mut Ledger,
) -> Vec<Vec<Move>> {
    let walk = |seed| {
        let mut cluster = Cluster::new(seed);
        cluster.walk(&mut Chooser::new(offers(families), 16, portion, ledger, seed), ledger)
    };
    (0..count).map(walk).collect()
}

fn steps(moves: &[Move]) -> Vec<(&Kind, NodeId, Timing)> {
    let mut steps = Vec::new();
    for step in moves {
        if let Move::Step { kind, node, timing, .. } = step {
            steps.push((kind, *node, *timing));
        }
    }
    steps
}

#[test]
fn no_fault_is_repeated_while_a_step_is_new() {
    let mut ledger = Ledger::default();
    walks(2, &FAMILIES, Portion::default(), &mut ledger);
    for (name, hits) in ledger.hits_by_name() {
        let is_use = ["restart", "lead", "serve", "needed"].iter().any(|kind| name.starts_with(kind));
        assert!(hits <= 1 || is_use, "{name}");
    }
    walks(2, &FAMILIES, Portion::default(), &mut ledger);
    assert_eq!(Progress::of(&ledger).unwrap().missing_steps, [""; 0]);
}

#[test]
fn a_follower_that_was_hit_is_used_before_a_repair_and_before_the_end() {
    let mut ledger = Ledger::default();
    for seed in 0..200 {
        let mut cluster = Cluster::new(seed);
        let mut chooser = Chooser::new(offers(&FAMILIES), 16, Portion::default(), &mut ledger, seed);
        let mut unused = BTreeSet::new();
        while let Some(next) = chooser.next(&cluster.state(), &mut ledger) {
            let outcome = cluster.perform(&next);
            unused.retain(|node| !outcome.relied_on.contains(node));
            if let Move::Step { kind, node, timing, .. } = &next {
                let repairs = timing.fills_log || *kind == Kind::Leave(Absence::Remove);
                assert!(!(repairs && unused.contains(node)), "seed {seed}: {next:?}");
                if kind.is_use() {
                    unused.remove(node);
                } else {
                    unused.insert(*node);
                }
            }
            chooser.review(&outcome, &mut ledger);
        }
        assert_eq!(unused, BTreeSet::new(), "seed {seed}");
    }
}

#[test]
fn a_step_without_effect_is_soon_left_alone() {
    let mut ledger = Ledger::default();
    let pause = Kind::Leave(Absence::Pause);
    let mut attempts = 0;
    for seed in 0..50 {
        let mut cluster = Cluster::new(seed);
        cluster.ignored = Some(pause.clone());
        let mut chooser = Chooser::new(offers(&[Kill, Pause]), 16, Portion::default(), &mut ledger, seed);
        let moves = cluster.walk(&mut chooser, &mut ledger);
        attempts += steps(&moves).iter().filter(|(kind, ..)| **kind == pause).count();
    }
    assert!((2..40).contains(&attempts), "{attempts} of 800 steps");
    assert_eq!(Progress::of(&ledger).unwrap().missing_steps, ["pause leader", "pause follower"]);
}

#[test]
fn a_fault_that_the_run_lacks_comes_first_once() {
    let mut ledger = Ledger::default();
    walks(5, &FAMILIES, Portion::default(), &mut ledger);
    let mut all = offers(&FAMILIES);
    for offer in &mut all {
        offer.is_urgent = offer.kind.family() == Some(ordeal_plan::FaultKind::Disk);
    }
    let mut chooser = Chooser::new(all, 16, Portion::default(), &mut ledger, 1);
    let moves = Cluster::new(1).walk(&mut chooser, &mut ledger);
    assert_eq!(steps(&moves)[0].0.family(), Some(ordeal_plan::FaultKind::Disk));
    assert!(chooser.offers.iter().all(|offer| !offer.is_urgent));
}

#[test]
fn all_nodes_return_after_a_stall() {
    let mut ledger = Ledger::default();
    for seed in 0..50 {
        let mut cluster = Cluster::new(seed);
        let kind = Kind::Leave(Absence::Pause);
        cluster.perform(&Move::Step { kind, node: NodeId(2), others: Vec::new(), timing: Timing::default() });
        let state = ClusterState { is_stalled: true, ..cluster.state() };
        let next = Chooser::new(offers(&FAMILIES), 16, Portion::default(), &mut ledger, seed)
            .next(&state, &mut ledger);
        assert!(matches!(next, Some(Move::Return { node: NodeId(2), .. })), "{next:?}");
    }
}

#[test]
fn shards_cover_more_together_than_nights_that_do_not_divide_the_pairs() {
    let covered = |count| {
        let mut merged = Ledger::default();
        for index in 0..2 {
            let mut ledger = Ledger::default();
            for seed in 0..70 {
                let seed = 1_000 * index + seed;
                let portion = Portion { index: index % count, count };
                let mut chooser = Chooser::new(offers(&FAMILIES), 16, portion, &mut ledger, seed);
                Cluster::new(seed).walk(&mut chooser, &mut ledger);
            }
            merged.merge(&ledger);
        }
        Progress::of(&merged).unwrap().pairs.covered
    };
    let [undivided, divided] = [1, 2].map(covered);
    assert!(10 * divided > 11 * undivided, "{divided} and {undivided}");
}
