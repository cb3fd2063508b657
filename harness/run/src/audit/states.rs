//! Copies all disks at some calls of each class, and derives the states that a crash at that call could leave.
//!
//! The other nodes lose all that they have not synced. The node that made the call has its turn at each of four
//! kinds of [`Survivors`].
//!
//! A rare activity makes many of the same calls as a common one, in another order: to install a snapshot, a node writes
//! the files that it also writes for its own snapshots. A sample of a class would seldom have those calls. Such an
//! activity usually renames a file, so the calls soon after a rare rename are a class of their own.

use std::collections::HashMap;
use std::mem::take;
use std::sync::{Arc, Mutex};

use ordeal_base::rng::{Stream, generator};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::observe::{Kind, Pattern};
use ordeal_crash::restart::site::ClusterState;
use ordeal_crash::restart::survivors::Survivors;
use ordeal_lab::disk::call::{CallKind, FileCall, Side};
use ordeal_lab::disk::image::Image;
use ordeal_lab::disk::{Piece, Torn};
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::{Camera, Moment};

const CLASSES_MAX: usize = 64;
/// The further classes of calls that follow a rename.
const FOLLOWING_CLASSES_MAX: usize = 16;
/// This many calls of a node follow a rename. It is rare if their class is at least `RARITY` times as common.
const FOLLOWING_CALLS: usize = 8;
const RARITY: usize = 2;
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

/// The kind of a call, and its masked path.
type Class = (CallKind, String);

/// How often a class was seen, and some of those times.
#[derive(Default)]
struct Sample {
    seen: usize,
    points: Vec<Point>,
}

struct State {
    classes: HashMap<Class, Sample>,
    /// By the class of the rename, and that of the call after it.
    following: HashMap<(Class, Class), Sample>,
    renames: RecentRenames,
    rng: Pcg64Mcg,
    is_suspended: bool,
}

/// The last rename of each node, and the number of its calls since.
#[derive(Default)]
struct RecentRenames(HashMap<NodeId, (Class, usize)>);

impl States {
    pub(super) fn new(seed: u64, camera: Arc<Camera>) -> States {
        let state = State {
            classes: HashMap::new(),
            following: HashMap::new(),
            renames: RecentRenames::default(),
            rng: generator(seed, Stream::Power),
            is_suspended: false,
        };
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
        let State { classes, following, renames, rng, is_suspended } = &mut *self.state.locked();
        let class = (call.kind, call.path.masked.to_string());
        let rename = renames.before(node, &class);
        if *is_suspended || (classes.len() >= CLASSES_MAX && !classes.contains_key(&class)) {
            return;
        }
        let seen = |class: &Class| classes.get(class).map_or(0, |sample| sample.seen);
        let rare_rename = rename.filter(|rename| RARITY * seen(rename).max(1) <= seen(&class));
        let pair = rare_rename.map(|rename| (rename, class.clone()));
        let sample = match pair {
            Some(pair) if following.len() < FOLLOWING_CLASSES_MAX || following.contains_key(&pair) => {
                following.entry(pair).or_default()
            }
            _ => classes.entry(class).or_default(),
        };
        sample.seen += 1;
        // Each call of a class is equally likely to be kept.
        let slot = rng.random_range(0..sample.seen);
        if slot < CALLS_PER_CLASS
            && let Some(moment) = self.camera.take()
        {
            if sample.points.len() == CALLS_PER_CLASS {
                sample.points.swap_remove(slot);
            }
            let pattern = Pattern { kind: Kind::Call(side, call.kind), text: call.path.masked.to_string() };
            sample.points.push(Point { pattern, node, moment, seed: rng.random() });
        }
    }

    /// Returns the points of each class, all in random order.
    pub(super) fn finish(&self) -> Vec<Vec<Point>> {
        let State { classes, following, rng, .. } = &mut *self.state.locked();
        let samples = take(classes).into_values().chain(take(following).into_values());
        let mut classes = Vec::from_iter(samples.map(|sample| sample.points));
        classes.retain(|points| !points.is_empty());
        classes.iter_mut().for_each(|points| points.shuffle(rng));
        classes.shuffle(rng);
        classes
    }
}

impl RecentRenames {
    /// Notes a call, and returns the rename that it follows, if any.
    fn before(&mut self, node: NodeId, class: &Class) -> Option<Class> {
        if class.0 == CallKind::Rename {
            self.0.insert(node, (class.clone(), 0));
            return None;
        }
        let (rename, calls) = self.0.get_mut(&node)?;
        *calls += 1;
        (*calls <= FOLLOWING_CALLS).then(|| rename.clone())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rename_is_followed_by_the_next_few_calls_of_its_node() {
        let mut renames = RecentRenames::default();
        let rename = (CallKind::Rename, "snapshot".to_owned());
        let sync = (CallKind::Sync, "log".to_owned());
        assert_eq!(renames.before(NodeId(1), &rename), None);
        assert_eq!(renames.before(NodeId(2), &sync), None);
        let following = (0..20).filter(|_| renames.before(NodeId(1), &sync) == Some(rename.clone()));
        assert_eq!(following.count(), FOLLOWING_CALLS);
    }
}
