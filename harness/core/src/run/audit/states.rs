//! Copies all disks at some calls of each class, and derives the states that a crash at that call could leave.
//!
//! The other nodes lose all that they have not synced. The node that made the call has its turn at each of four
//! kinds of [`Survivors`].

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::{Camera, Moment};
use crate::lab::disk::call::{CallKind, FileCall, Side};
use crate::lab::disk::image::Image;
use crate::lab::disk::{Piece, Torn};
use crate::node_id::NodeId;
use crate::observe::{Kind, Pattern};
use crate::restart::site::ClusterState;
use crate::restart::survivors::Survivors;
use crate::rng::{Stream, generator};
use crate::threads::Lock;

const CLASSES_MAX: usize = 64;
/// The calls of one class differ in what is unsynced at the time.
const CALLS_PER_CLASS: usize = 3;

pub(super) struct States {
    camera: Arc<Camera>,
    state: Mutex<State>,
}

/// A moment before or after a call.
pub(super) struct Point {
    pub(super) pattern: Pattern,
    pub(super) node: NodeId,
    pub(super) moment: Moment,
    seed: u64,
}

struct State {
    /// How often each class was seen, and a sample of those times.
    classes: HashMap<(CallKind, String), (usize, Vec<Point>)>,
    rng: Pcg64Mcg,
    is_suspended: bool,
}

impl States {
    pub(super) fn new(seed: u64, camera: Arc<Camera>) -> States {
        let state =
            State { classes: HashMap::new(), rng: generator(seed, Stream::Power), is_suspended: false };
        States { camera, state: state.into() }
    }

    pub(super) fn set_suspended(&self, is_suspended: bool) {
        self.state.locked().is_suspended = is_suspended;
    }

    /// Takes one side of a call, whose thread waits meanwhile.
    pub(super) fn note(&self, node: NodeId, side: Side, call: &FileCall) {
        // Writes have the most to lose before their sync.
        let is_risky = match call.kind {
            CallKind::Sync => side == Side::Before,
            CallKind::Write | CallKind::Close | CallKind::Flush | CallKind::Chmod | CallKind::Setattr => {
                false
            }
            _ => side == Side::After,
        };
        if !is_risky {
            return;
        }
        let (State { classes, rng, is_suspended }, class) =
            (&mut *self.state.locked(), (call.kind, call.path.masked.to_string()));
        if *is_suspended || (classes.len() >= CLASSES_MAX && !classes.contains_key(&class)) {
            return;
        }
        let (seen, points) = classes.entry(class).or_default();
        *seen += 1;
        // Each call of a class is equally likely to be kept.
        let slot = rng.random_range(0..*seen);
        if slot < CALLS_PER_CLASS
            && let Some(moment) = self.camera.take()
        {
            if points.len() == CALLS_PER_CLASS {
                points.swap_remove(slot);
            }
            let pattern = Pattern { kind: Kind::Call(side, call.kind), text: call.path.masked.to_string() };
            points.push(Point { pattern, node, moment, seed: rng.random() });
        }
    }

    /// Returns the points of each class, all in random order.
    pub(super) fn finish(&self) -> Vec<Vec<Point>> {
        let State { classes, rng, .. } = &mut *self.state.locked();
        let mut classes = Vec::from_iter(classes.drain().map(|(_, (_, points))| points));
        classes.retain(|points| !points.is_empty());
        classes.iter_mut().for_each(|points| points.shuffle(rng));
        classes.shuffle(rng);
        classes
    }
}

/// Returns all crash states of these classes. Each class has its first turn before any has its second.
pub(super) fn in_turns(classes: &[Vec<Point>]) -> Vec<(&Point, Survivors)> {
    let mut turns = Vec::new();
    for (call, point) in classes.iter().flat_map(|points| points.iter().enumerate()) {
        let losses = point.losses().into_iter().enumerate();
        turns.extend(losses.map(|(rank, loss)| ((call + rank, call), (point, loss))));
    }
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, state)| state).collect()
}

impl Point {
    /// Returns the losses that leave different disks, the most telling first.
    fn losses(&self) -> Vec<Survivors> {
        let some = Survivors::Random { percent: 50, torn: Torn::Sector, seed: self.seed };
        let order = match self.pattern.kind {
            Kind::Call(_, CallKind::Sync) => {
                [some, Survivors::Metadata, Survivors::Nothing, Survivors::WrittenBack]
            }
            _ => [Survivors::Metadata, Survivors::WrittenBack, some, Survivors::Nothing],
        };
        let own = self.moment.images.iter().filter(|(node, _)| *node == self.node);
        let pieces = Vec::from_iter(own.flat_map(|(_, image)| image.unsynced(Torn::Sector)));
        let contents = pieces.iter().filter(|piece| matches!(piece, Piece::Data { .. })).count();
        let is_distinct = |survivors: &Survivors| match survivors {
            Survivors::WrittenBack => true,
            Survivors::Metadata => contents > 0 && contents < pieces.len(),
            Survivors::Random { .. } => pieces.len() > 1,
            _ => !pieces.is_empty(),
        };
        order.into_iter().filter(is_distinct).collect()
    }

    /// Returns the disk of the node that made the call.
    pub(super) fn own_image(&self, survivors: &Survivors) -> Option<Image> {
        let (_, image) = self.moment.images.iter().find(|(node, _)| *node == self.node)?;
        Some(survivors.apply(image).0)
    }

    pub(super) fn state(&self, survivors: &Survivors) -> ClusterState {
        let survivors_at = |node| if node == self.node { survivors } else { &Survivors::Nothing };
        let images =
            self.moment.images.iter().map(|(node, image)| (*node, survivors_at(*node).apply(image).0));
        let images = images.collect();
        ClusterState {
            time_ns: self.moment.time_ns,
            images,
            replica: Some(self.node),
            ..ClusterState::default()
        }
    }
}

/// Says what a node keeps.
pub(super) fn describe(survivors: &Survivors) -> &'static str {
    match survivors {
        Survivors::WrittenBack => "keeps all that it has written",
        Survivors::Metadata => "keeps its file names, but not the unsynced contents",
        Survivors::Random { .. } => "keeps half of its unsynced sectors and names",
        _ => "loses all that it has not synced",
    }
}
