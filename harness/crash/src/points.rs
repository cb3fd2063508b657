//! The order in which crash points are tried.
//!
//! Classes take turns, the rarest first. That alone would give the commonest writes few turns, although they are
//! what acknowledgements depend on, so [`SyncPoints`] are drawn in between.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use ordeal_lab::disk::Torn;
use ordeal_lab::disk::call::CallKind;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use rand_pcg::Pcg64Mcg;

use super::journal::{Event, Journal};
use crate::restart::history::History;

/// The last few classes of a recording show a missing sync at once, so they keep their turns.
const FIXED_TURNS: usize = 12;

/// The points between the same two kinds of calls.
pub(super) struct Class {
    pub(super) name: String,
    /// The points that have states left, the next one first.
    pub(super) pending: VecDeque<Point>,
}

/// A point, and the progress through its states.
pub(super) struct Point {
    pub(super) at: usize,
    /// The position of its first state. It differs among the points of a class, so that each kind of state comes
    /// up early.
    pub(super) first_state: usize,
    pub(super) states_tried: usize,
}

/// The points before the syncs of files, where a file has the most to lose.
#[derive(Default)]
pub(super) struct SyncPoints {
    /// The class of each such sync.
    classes: Vec<String>,
    /// The points of a class, by the order of magnitude of the unsynced sectors.
    points: HashMap<String, BTreeMap<u32, Vec<SyncPoint>>>,
}

#[derive(Clone, Copy)]
pub(super) struct SyncPoint {
    pub(super) at: usize,
    /// The file that is synced next.
    pub(super) ino: u64,
    /// The offset of the unsynced sector that has been synced most often before, such as a header.
    pub(super) hottest: usize,
}

/// Groups all points of a journal. Of equally rare classes, the one with the most to lose comes first. After
/// [`FIXED_TURNS`] it only tends to, so that short tests with different seeds do not all stay near the end.
pub(super) fn classes(journal: &Journal, history: &History, rng: &mut Pcg64Mcg) -> Vec<Class> {
    let mut classes: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    (0..=journal.entries().len())
        .for_each(|point| classes.entry(journal.class(point)).or_default().push(point));
    let mut classes = Vec::from_iter(classes);
    let at_risk = |last: usize| history.acknowledged(journal.time_ns(last)) as u64;
    classes.sort_by_key(|(_, points)| {
        let last = points[points.len() - 1];
        (points.len(), Reverse(at_risk(last)), last)
    });
    let class = |(name, mut points): (String, Vec<usize>)| {
        // The second state lets a removal overtake the writes before it.
        let first = usize::from(journal.follows_destruction(points[0]));
        points.shuffle(rng);
        let point = |(first_state, at)| Point { at, first_state, states_tried: 0 };
        Class { name, pending: (first..).zip(points).map(point).collect() }
    };
    let mut classes = Vec::from_iter(classes.into_iter().map(class));
    classes.get_mut(FIXED_TURNS..).unwrap_or_default().sort_by_cached_key(|class| {
        let last = class.pending.iter().map(|point| point.at).max().unwrap_or_default();
        (class.pending.len(), Reverse(at_risk(last) * u64::from(rng.random::<u16>())))
    });
    classes
}

/// Returns the points at which a kill is most likely to do harm, one for each class of files. At each, a file is
/// incomplete under the name that it keeps, so a later reader may take it for whole. Files with more writes come first.
pub(super) fn incomplete_files(journal: &Journal) -> anyhow::Result<Vec<usize>> {
    let kept = BTreeSet::from_iter(journal.image(journal.entries().len())?.paths());
    let mut writes = BTreeMap::<&str, (&str, Vec<usize>)>::new();
    for (point, entry) in journal.entries().iter().enumerate() {
        if let Some(call) =
            entry.event.call().filter(|call| call.kind == CallKind::Write && kept.contains(&call.path.raw))
        {
            writes.entry(&call.path.raw).or_insert((&call.path.masked, Vec::new())).1.push(point);
        }
    }
    let mut files = Vec::from_iter(writes.into_values());
    files.sort_by_key(|(_, points)| (Reverse(points.len()), points[0]));
    // Many files in one directory are usually written by the same code, so directories take turns.
    let mut classes = BTreeSet::new();
    let mut of_directory = HashMap::<&str, usize>::new();
    files.retain(|(class, _)| classes.insert(*class));
    let mut ranked = Vec::new();
    for (class, points) in files {
        let earlier = of_directory.entry(class.rsplit_once('/').map_or("", |(dir, _)| dir)).or_default();
        ranked.push((*earlier, points[points.len() / 2]));
        *earlier += 1;
    }
    ranked.sort_by_key(|(earlier, _)| *earlier);
    Ok(ranked.into_iter().map(|(_, point)| point).collect())
}

impl SyncPoints {
    pub(super) fn of(journal: &Journal) -> SyncPoints {
        let (mut all, mut unsynced) = (SyncPoints::default(), HashMap::<u64, BTreeSet<usize>>::new());
        let mut syncs = HashMap::<(u64, usize), u64>::new();
        for (point, entry) in journal.entries().iter().enumerate() {
            match (&entry.event, entry.ino) {
                (Event::Call(_, Some((offset, length))), Some(ino)) => {
                    let sector = Torn::Sector.bytes();
                    let sectors = offset / sector..(offset + length).div_ceil(sector);
                    unsynced.entry(ino).or_default().extend(sectors);
                }
                (event, Some(ino)) if event.is(CallKind::Sync) => {
                    let sectors = unsynced.remove(&ino).unwrap_or_default();
                    sectors.iter().for_each(|sector| *syncs.entry((ino, *sector)).or_default() += 1);
                    let Some(hottest) = sectors.iter().max_by_key(|sector| syncs[&(ino, **sector)]) else {
                        continue;
                    };
                    all.classes.push(event.class());
                    let alike = all.points.entry(event.class()).or_default().entry(sectors.len().ilog2());
                    alike.or_default().push(SyncPoint {
                        at: point,
                        ino,
                        hottest: hottest * Torn::Sector.bytes(),
                    });
                }
                _ => {}
            }
        }
        all
    }

    /// Draws a point. Classes come up by their frequency, and within a class,
    /// large amounts as often as small ones.
    pub(super) fn draw(&self, rng: &mut Pcg64Mcg) -> Option<SyncPoint> {
        self.points[self.classes.choose(rng)?].values().choose(rng)?.choose(rng).copied()
    }
}
