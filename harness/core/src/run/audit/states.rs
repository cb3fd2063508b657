//! Copies all disks at one call of each class, and derives the states that a crash at that call could leave.
//!
//! The other nodes lose all that they have not synced. The node that made the call has its turn at each [`Loss`].

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::{Camera, Moment};
use crate::crash_test::cluster::ClusterState;
use crate::lab::disk::call::{CallKind, FileCall, Side};
use crate::lab::disk::image::Image;
use crate::lab::disk::{Piece, Torn};
use crate::node_id::NodeId;
use crate::observe::{Kind, Pattern};
use crate::rng::{Stream, generator};
use crate::threads::Lock;

const CLASSES_MAX: usize = 64;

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

/// The loss at the node that made a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum Loss {
    Nothing,
    /// Its names survive, and their contents do not.
    Contents,
    SomeSectors,
    Everything,
}

struct State {
    /// How often each class was seen, and one of those times.
    classes: HashMap<(CallKind, String), (u32, Option<Point>)>,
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
            CallKind::Write | CallKind::Close | CallKind::Chmod | CallKind::Setattr => false,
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
        let (seen, point) = classes.entry(class).or_default();
        *seen = seen.saturating_add(1);
        // Each call of a class is equally likely to be the one that is kept.
        if rng.random_ratio(1, *seen)
            && let Some(moment) = self.camera.take()
        {
            let pattern = Pattern { kind: Kind::Call(side, call.kind), text: call.path.masked.to_string() };
            *point = Some(Point { pattern, node, moment, seed: rng.random() });
        }
    }

    /// Returns the points in random order.
    pub(super) fn finish(&self) -> Vec<Point> {
        let mut state = self.state.locked();
        let mut points = Vec::from_iter(state.classes.drain().filter_map(|(_, (_, point))| point));
        points.shuffle(&mut state.rng);
        points
    }
}

impl Point {
    /// Returns the losses that leave different disks, the most telling first.
    pub(super) fn losses(&self) -> Vec<Loss> {
        let order = match self.pattern.kind {
            Kind::Call(_, CallKind::Sync) => {
                [Loss::SomeSectors, Loss::Contents, Loss::Everything, Loss::Nothing]
            }
            _ => [Loss::Contents, Loss::Nothing, Loss::SomeSectors, Loss::Everything],
        };
        let own = self.moment.images.iter().filter(|(node, _)| *node == self.node);
        let pieces = Vec::from_iter(own.flat_map(|(_, image)| image.unsynced(Torn::Sector)));
        let contents = pieces.iter().filter(|piece| matches!(piece, Piece::Data { .. })).count();
        let is_distinct = |loss: &Loss| match loss {
            Loss::Nothing => true,
            Loss::Contents => contents > 0 && contents < pieces.len(),
            Loss::SomeSectors => pieces.len() > 1,
            Loss::Everything => !pieces.is_empty(),
        };
        order.into_iter().filter(is_distinct).collect()
    }

    pub(super) fn state(&self, loss: Loss) -> ClusterState {
        let after = |(node, image): &(NodeId, Image)| match loss {
            _ if *node != self.node => image.lose_power(Torn::Block, |_| false),
            Loss::Nothing => image.lose_power(Torn::Block, |_| true),
            Loss::Contents => image.lose_power(Torn::Block, |piece| !matches!(piece, Piece::Data { .. })),
            Loss::SomeSectors => image.lose_power(Torn::Sector, image.random_survivors(50, self.seed)),
            Loss::Everything => image.lose_power(Torn::Block, |_| false),
        };
        let images = self.moment.images.iter().map(|it| (it.0, after(it))).collect();
        ClusterState {
            time_ns: self.moment.time_ns,
            images,
            late: Vec::new(),
            replica: Some(self.node),
            key: None,
        }
    }
}

impl Loss {
    pub(super) fn describe(self) -> &'static str {
        match self {
            Loss::Nothing => "keeps all that it has written",
            Loss::Contents => "keeps its file names, but not the unsynced contents",
            Loss::SomeSectors => "keeps half of its unsynced sectors and names",
            Loss::Everything => "loses all that it has not synced",
        }
    }
}
