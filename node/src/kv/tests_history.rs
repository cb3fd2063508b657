//! Retention and order of a shard's change history.

use ordeal_client::wire::{Mark, Version};

use super::history::{Event, History, Kept};
use super::item::Item;

const SMALL: Kept = Kept { changes: 100, bytes: 1 << 20 };

fn version(index: u64) -> Version {
    Version { epoch: 1, index }
}

fn mark(index: u64, delivered: u32) -> Mark {
    Mark { version: version(index), delivered }
}

fn event(index: u64, part: u32, bytes: usize) -> Event {
    Event::new(Item::new(&index.to_be_bytes(), &vec![b'x'; bytes], version(index)), false, part)
}

/// Returns a history with changes at these versions.
fn history(limits: Kept, indices: impl IntoIterator<Item = u64>) -> History {
    let mut history = History::new(limits);
    for index in indices {
        let item = event(index, 1, 10).item().clone();
        history.note(item.clone(), item.digest(), false);
    }
    history
}

fn marks(history: &History, behind: Mark) -> Vec<Mark> {
    history.behind(behind).map(Event::mark).collect()
}

#[test]
fn reading_after_a_mark_returns_exactly_the_later_changes() {
    let indices: Vec<u64> = (1..=300).map(|number| number * 2).collect();
    let history = history(Kept { changes: 1_000, ..SMALL }, indices.iter().copied());
    for index in 0..=601 {
        let expected: Vec<Mark> = indices.iter().filter(|&&at| at > index).map(|&at| mark(at, 1)).collect();
        assert_eq!(marks(&history, Mark::after(version(index))), expected, "behind {index}");
    }
    assert_eq!(marks(&history, Mark::BEGINNING).len(), 300);
    assert_eq!((history.floor(), history.end()), (Mark::BEGINNING, Mark::after(version(600))));
}

/// Resuming at any change within a transaction neither skips nor repeats a change.
#[test]
fn changes_of_one_version_have_distinct_marks() {
    let mut history = history(SMALL, [1, 2, 2, 2, 3]);
    let all = [mark(1, 1), mark(2, 1), mark(2, 2), mark(2, 3), mark(3, 1)];
    assert_eq!(marks(&history, Mark::BEGINNING), all);
    for (at, &one) in all.iter().enumerate() {
        assert_eq!(marks(&history, one), all[at + 1..]);
    }
    assert_eq!(marks(&history, Mark::after(version(2))), all[4..], "the whole version");
    let events: Vec<&Event> = history.behind(Mark::BEGINNING).collect();
    let shown: Vec<Mark> = (0..5).map(|at| events[at].behind(events.get(at + 1).copied())).collect();
    let whole = |index| Mark::after(version(index));
    assert_eq!(shown, [whole(1), mark(2, 1), mark(2, 2), whole(2), whole(3)]);
    history.cut(mark(2, 2));
    assert_eq!(
        (history.floor(), marks(&history, history.floor())),
        (mark(2, 2), vec![mark(2, 3), mark(3, 1)])
    );
}

#[test]
fn the_oldest_changes_are_evicted_and_the_floor_advances() {
    let many = history(Kept { changes: 100, ..SMALL }, 1..=250);
    assert_eq!((many.floor(), marks(&many, many.floor()).len()), (Mark::after(version(150)), 100));
    let long = history(Kept { changes: 1_000, bytes: 10_000 }, 1..=250);
    assert_eq!((long.floor(), marks(&long, long.floor()).len()), (Mark::after(version(148)), 102));
    // The floor can fall within a transaction that exceeds the retention limit.
    let mut one = History::new(Kept { changes: 3, ..SMALL });
    for _ in 0..5 {
        let item = event(7, 1, 10).item().clone();
        one.note(item.clone(), item.digest(), false);
    }
    assert_eq!(
        (one.floor(), marks(&one, one.floor())),
        (mark(7, 2), vec![mark(7, 3), mark(7, 4), mark(7, 5)])
    );
}

#[test]
fn the_newest_change_is_kept_regardless_of_size() {
    let mut history = history(Kept { bytes: 1_000, ..SMALL }, 1..=5);
    assert!(history.push(event(6, 1, 100_000)), "the change is in order");
    assert_eq!(
        (history.floor(), marks(&history, history.floor())),
        (Mark::after(version(5)), vec![mark(6, 1)])
    );
}

/// Replicas compare digests, whether they applied the log, restored a snapshot or received a migration.
#[test]
fn the_retained_history_does_not_depend_on_how_it_was_built() {
    let limits = Kept { changes: 70, ..SMALL };
    let noted = history(limits, 1..=200);
    let mut restored = History::new(limits);
    restored.cut(noted.floor());
    noted.behind(noted.floor()).for_each(|event| assert!(restored.push(event.clone()), "they ascend"));
    assert_eq!((&restored, restored.digest()), (&noted, noted.digest()));
    let (mut one, mut other) = (noted.clone(), restored);
    for history in [&mut one, &mut other] {
        (201..=260).for_each(|index| assert!(history.push(event(index, 1, 10)), "the change is in order"));
    }
    assert_eq!((&one, one.digest()), (&other, other.digest()));
    assert_eq!(noted.end(), Mark::after(version(200)), "the copy is unchanged");
    // The digest covers the floor, deletions and values.
    let mut cut = noted.clone();
    cut.cut(Mark::after(version(131)));
    let other_value = history(limits, (1..=199).chain([201]));
    let mut removal = history(limits, 1..=199);
    assert!(removal.push(Event::new(event(200, 1, 10).item().clone(), true, 1)), "the change is in order");
    for other in [cut, other_value, removal] {
        assert!(noted != other && noted.digest() != other.digest());
    }
}

#[test]
fn changes_out_of_order_or_below_the_floor_are_rejected() {
    let mut history = history(SMALL, [5, 6]);
    for invalid in [event(5, 1, 1), event(6, 1, 1), event(4, 9, 1)] {
        assert!(!history.push(invalid));
    }
    history.cut(Mark::after(version(9)));
    assert!(marks(&history, Mark::BEGINNING).is_empty() && !history.push(event(9, 7, 1)));
    history.cut(mark(3, 1));
    assert_eq!(history.floor(), Mark::after(version(9)), "the floor never decreases");
    assert!(history.push(event(10, 1, 1)));
}

#[test]
fn shards_share_the_retention_budget() {
    for (shards, changes, bytes) in [(1, 8_192, 4 << 20), (64, 4_096, 2 << 20), (4_096, 64, 32 << 10)] {
        assert_eq!(Kept::of(shards), Kept { changes, bytes }, "{shards} shards");
    }
}
