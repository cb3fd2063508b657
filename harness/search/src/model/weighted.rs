//! The weighted draws of commit 96000fc, as far as they decide the order of steps. They are the baseline of the model.

use std::collections::VecDeque;

use ordeal_client::wire::NodeId;
use ordeal_plan::FaultKind::{Disk, Kill, Members, Packets, Partition, Pause, Power};
use ordeal_plan::{Absence, FaultKind, Verb};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use super::cluster::{Cluster, Event, FAMILIES, NODES};
use crate::{Degradation, Kind, Move, Timing};

/// A step, or with `None` a return.
type Planned = (Option<Kind>, NodeId);

struct Walk<'a> {
    families: &'a [FaultKind],
    rng: &'a mut Pcg64Mcg,
    cluster: Cluster,
    optional: Vec<(Kind, f64)>,
    outage_weight: f64,
    spread: f64,
    armed: f64,
    is_calm: bool,
    last: Option<Planned>,
    follow_ups: VecDeque<Planned>,
    length: u32,
}

pub(super) fn fault_kinds(position: f64, rng: &mut Pcg64Mcg) -> Vec<FaultKind> {
    if position < 0.2 {
        return FAMILIES.into();
    }
    let has_crashes = position < 0.75;
    let mut families = FAMILIES.to_vec();
    families.retain(|family| *family != Disk && (has_crashes || ![Kill, Power].contains(family)));
    let weight = |family: &FaultKind| match family {
        Kill | Partition => 6,
        Power | Pause => 4,
        Packets | Members => 2,
        _ => 1,
    };
    let main = if has_crashes { [Kill, Power] } else { [Partition, Pause] };
    let mut chosen = vec![*main.choose_weighted(rng, weight).unwrap()];
    if position < 0.5 {
        chosen.push(Disk);
    }
    if has_crashes && rng.random_bool(0.7) {
        chosen.push(*[Partition, Pause].choose_weighted(rng, weight).unwrap());
    }
    if rng.random_bool(0.75) {
        chosen.push(Packets);
    }
    for _ in 0..rng.random_range(usize::from(position >= 0.5)..=4 - chosen.len()) {
        families.retain(|family| !chosen.contains(family));
        chosen.push(*families.choose_weighted(rng, weight).unwrap());
    }
    chosen
}

pub(super) fn walk(families: &[FaultKind], rng: &mut Pcg64Mcg) -> Vec<Event> {
    let is_calm = rng.random_bool(0.3);
    let cluster = Cluster::new(rng.random());
    let length = rng.random_range(10..=30);
    let mut one_of = |choices: &[f64]| if is_calm { 0.0 } else { *choices.choose(rng).unwrap() };
    let mut optional = vec![
        (Kind::Lead, one_of(&[0.0, 4.0, 10.0, 20.0])),
        (Kind::Action("compact".to_owned()), one_of(&[2.0, 8.0, 16.0, 32.0])),
    ];
    if Verb::Restart.is_allowed(families) {
        optional.extend([Kind::Restart, Kind::CrashPoint].map(|kind| (kind, one_of(&[0.0, 2.0, 3.0, 8.0]))));
    }
    let exile = one_of(&[0.0, 0.15, 0.4]);
    let mut walk = Walk {
        outage_weight: one_of(&[1.0, 4.0, 12.0]),
        spread: one_of(&[0.1, 0.35, 0.6]),
        armed: one_of(&[0.05, 0.2, 0.5]),
        families,
        rng,
        cluster,
        optional,
        is_calm,
        last: None,
        follow_ups: VecDeque::new(),
        length: 0,
    };
    while walk.length < length || !walk.follow_ups.is_empty() {
        if walk.follow_ups.is_empty() && walk.cluster.away.is_empty() && walk.rng.random_bool(exile) {
            walk.exile();
        }
        walk.step();
    }
    walk.cluster.events
}

impl Walk<'_> {
    fn step(&mut self) {
        let follow_up = self.cluster.replaced.map(|node| (None, node)).or_else(|| self.follow_up());
        let is_follow_up = follow_up.is_some();
        let (kind, node) = follow_up.unwrap_or_else(|| self.draw());
        if kind.as_ref().is_some_and(Kind::is_crash) && self.rng.random_bool(self.spread) {
            let others = Vec::from_iter(self.present().into_iter().filter(|other| *other != node));
            self.perform(kind, node, others, false);
            return;
        }
        let armed = match kind {
            Some(Kind::Leave(_) | Kind::Degrade(_)) => 0.0,
            Some(Kind::Action(_)) if !is_follow_up => 0.8,
            Some(_) if is_follow_up => 0.0,
            _ => self.armed,
        };
        let is_armed = self.rng.random_bool(armed);
        let is_struck = self.perform(kind.clone(), node, Vec::new(), is_armed);
        if !self.follow_ups.is_empty() || !self.rng.random_bool(0.85) {
            return;
        }
        let is_disk_fault =
            matches!(kind, Some(Kind::Degrade(Degradation::FullDisk | Degradation::FailingDisk)));
        let can_restart = Verb::Restart.is_allowed(self.families);
        let is_whole = self.cluster.away.is_empty();
        let kinds = if is_struck && self.rng.random() {
            // At a turn of a conversation.
            vec![
                None,
                Some(if can_restart && self.rng.random_bool(0.65) { Kind::Restart } else { Kind::Lead }),
            ]
        } else if (is_struck || is_disk_fault) && can_restart {
            vec![None, Some(Kind::Action("compact".to_owned())), Some(Kind::Restart)]
        } else if kind.is_none() && node != self.cluster.leader && is_whole && self.rng.random() {
            vec![Some(Kind::Lead)]
        } else {
            Vec::new()
        };
        self.follow_ups.extend(kinds.into_iter().map(|kind| (kind, node)));
    }

    /// Keeps the leader away while its successor leaves too.
    fn exile(&mut self) {
        let first = self.cluster.leader;
        for weights in [[6.0, 2.0, 1.0, 1.0], [1.0, 2.0, 4.0, 1.0]] {
            let absences = [Absence::Pause, Absence::Cut, Absence::Kill, Absence::Power];
            if let Some(absence) = self.absence(absences.into_iter().zip(weights).collect()) {
                self.perform(Some(Kind::Leave(absence)), self.cluster.leader, Vec::new(), false);
            }
        }
        self.perform(None, first, Vec::new(), false);
    }

    fn follow_up(&mut self) -> Option<Planned> {
        if !self.rng.random_bool(0.9) {
            return None;
        }
        while self.cluster.away.len() < 2 || self.follow_ups.front()?.0.is_none() {
            let (kind, node) = self.follow_ups.pop_front()?;
            if kind.is_none() == self.cluster.away.contains(&node) {
                return Some((kind, node));
            }
        }
        None
    }

    fn draw(&mut self) -> Planned {
        let away = self.cluster.away.len();
        let crash = if self.is_calm { 0.25 } else { 1.0 };
        let absence = self.absence(vec![
            (Absence::Kill, 9.0 * crash),
            (Absence::Stop, if self.is_calm || away > 0 { 0.0 } else { 5.0 }),
            (Absence::Power, 5.0 * crash),
            (Absence::Pause, 5.0),
            (Absence::Cut, 5.0),
            (Absence::Disconnect, 14.0),
            (Absence::Mute, 1.0),
            (Absence::Deaf, 1.0),
            (Absence::Remove, if away < 2 { 5.0 } else { 0.0 }),
        ]);
        let mut choices = vec![(None, [0.0, 20.0, 12.0, 12.0][away])];
        if let Some(absence) = absence {
            choices.push((Some(Kind::Leave(absence)), [16.0, self.outage_weight, 2.0, 0.0][away]));
        }
        if away < 2 {
            let last = self.last.as_ref().and_then(|(kind, _)| kind.as_ref());
            for (kind, weight) in &self.optional {
                if Some(kind) != last && (*kind != Kind::Lead || away == 0) {
                    choices.push((Some(kind.clone()), *weight));
                }
            }
            for degradation in Degradation::ALL {
                let weight = match degradation {
                    Degradation::FullDisk | Degradation::FailingDisk => 8.0 * 4.0 / 9.0,
                    Degradation::SlowDisk => 8.0 / 9.0,
                    _ => 1.0,
                };
                let may_degrade = !self.is_calm && !matches!(last, Some(Kind::Degrade(_)));
                if may_degrade && self.families.contains(&degradation.family()) {
                    choices.push((Some(Kind::Degrade(degradation)), weight));
                }
            }
        }
        let kind = choices.choose_weighted(self.rng, |(_, weight)| *weight).unwrap().0.clone();
        let leader = self.cluster.leader;
        let mut nodes =
            if kind.is_some() { self.present() } else { self.cluster.away.iter().copied().collect() };
        if kind == Some(Kind::Lead) || (self.is_calm && kind.is_some() && nodes.len() > 1) {
            nodes.retain(|node| *node != leader);
        }
        let node = match self.last {
            Some((_, last)) if last != leader && nodes.contains(&last) && self.rng.random() => last,
            _ if nodes.contains(&leader) && self.rng.random() => leader,
            _ => *nodes.choose(self.rng).unwrap(),
        };
        (kind, node)
    }

    fn absence(&mut self, mut weights: Vec<(Absence, f64)>) -> Option<Absence> {
        weights.retain(|(absence, _)| Verb::Leave(*absence).is_allowed(self.families));
        Some(weights.choose_weighted(self.rng, |(_, weight)| *weight).ok()?.0)
    }

    /// Returns whether a crash point has hit the node.
    fn perform(&mut self, kind: Option<Kind>, node: NodeId, others: Vec<NodeId>, is_armed: bool) -> bool {
        self.length += 1;
        self.last = Some((kind.clone(), node));
        let timing = Timing { is_armed, ..Timing::default() };
        let next = match kind {
            Some(kind) => Move::Step { kind, node, others, timing },
            None => Move::Return { node, timing },
        };
        self.cluster.perform(&next).struck.is_some()
    }

    fn present(&self) -> Vec<NodeId> {
        NODES.into_iter().filter(|node| !self.cluster.away.contains(node)).collect()
    }
}
