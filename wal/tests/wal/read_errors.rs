//! Read errors and truncated files must not be mistaken for unwritten space.

use ordeal_wal::media::{Fault, Memory, Tear};
use ordeal_wal::{Amnesia, Faulty, Loss, Options, Recovered, Wal, WalError};

use crate::basic::{commit, entries};
use crate::common::{content, options, segment};

const BLOCK: usize = 4096;
/// Frames of a fresh log: two blocks of headers, and two of the first table.
const FIRST_FRAME: usize = 4 * BLOCK;

/// Opens a log with segments of 16 blocks, which are not moved.
fn open(disk: &Memory) -> Result<(Wal, Recovered), WalError> {
    let sized = Options { segment_bytes_first: 16 * BLOCK as u64, slack_bytes: 1 << 20, ..options() };
    Wal::open_on(std::sync::Arc::new(disk.clone()), sized)
}

/// A log of one segment: entries 1 to `count` of group 1, each in a block of its own; nothing proves the last.
fn plain(count: u64) -> Memory {
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    for index in 1..=count {
        commit(&mut wal, |batch| batch.entry(1, index, 1, &[&content(1, index, 1, 100)]));
    }
    disk
}

/// The block of the `n`-th entry, counted from 1.
fn block_of(entry: usize) -> std::ops::Range<usize> {
    let start = FIRST_FRAME + (entry - 1) * BLOCK;
    start..start + BLOCK
}

#[test]
fn a_passing_failure_to_read_the_end_or_the_headers_is_an_error_and_nothing_is_lost() {
    // The last entry; all of them; the headers; everything.
    for bytes in [block_of(2), FIRST_FRAME..block_of(2).end, 0..2 * BLOCK, 0..16 * BLOCK] {
        let disk = plain(2);
        disk.fail_reads(&segment(1), bytes.clone());
        let error = open(&disk).map(drop).unwrap_err();
        assert!(matches!(error, WalError::Io { .. }), "{bytes:?}: {error}");
        assert!(error.to_string().contains(&segment(1)), "{bytes:?}: {error}");
        assert!(disk.read_all(&segment(2)).is_none(), "{bytes:?}: nothing was sealed");
        disk.repair();
        let (wal, recovered) = open(&disk).unwrap();
        assert!(recovered.report.is_clean(), "{bytes:?}");
        assert_eq!(entries(&wal, 1).len(), 2, "{bytes:?}");
    }
}

#[test]
fn a_passing_failure_to_read_what_may_be_votes_makes_nobody_forget() {
    let disk = plain(5);
    disk.fail_reads(&segment(1), block_of(2).start..block_of(3).end);
    let error = open(&disk).map(drop).unwrap_err();
    assert!(matches!(error, WalError::Io { what: "read", .. }), "{error}");
    disk.repair();
    let (wal, recovered) = open(&disk).unwrap();
    assert!(recovered.report.is_clean());
    assert_eq!((entries(&wal, 1).len(), recovered.groups[&1].amnesia), (5, None));
}

#[test]
fn a_block_that_was_never_written_need_not_be_readable() {
    let disk = plain(2);
    disk.fail_reads(&segment(1), 15 * BLOCK..16 * BLOCK);
    let (wal, recovered) = open(&disk).unwrap();
    assert!(recovered.report.is_clean());
    assert_eq!(entries(&wal, 1).len(), 2);
}

#[test]
fn a_durable_entry_that_cannot_be_read_keeps_its_slot() {
    let disk = plain(3);
    disk.fail_reads(&segment(1), block_of(2));
    let (wal, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.groups[&1].faulty, [Faulty { first: 2, count: 1, term: Some(1) }]);
    assert_eq!(entries(&wal, 1).len(), 2);
}

#[test]
fn an_entry_that_cannot_be_read_later_is_a_failure_and_no_damage() {
    let disk = plain(2);
    let (wal, _) = open(&disk).unwrap();
    disk.fail_reads(&segment(1), block_of(1));
    let read = wal.read(1, 1, |_, _, _| Ok::<(), WalError>(()));
    assert!(matches!(read, Err(WalError::Io { what: "read", .. })), "{read:?}");
}

#[test]
fn a_newest_file_that_was_cut_short_is_damage_and_no_blank_end() {
    let disk = plain(3);
    let whole = disk.read_all(&segment(1)).unwrap();
    for (length, left) in [(block_of(3).start, 2), (block_of(3).start + 100, 2), (block_of(1).start, 0)] {
        let disk = disk.copy();
        disk.put(&segment(1), &whole[..length]);
        let (wal, recovered) = open(&disk).unwrap();
        assert!(recovered.report.groups_may_be_missing, "cut at {length}");
        assert_eq!(recovered.report.damage.last().unwrap().what, "file cut short");
        assert_eq!(entries(&wal, 1).len(), left);
        let doubt = recovered.groups.get(&1).map(|group| group.amnesia);
        assert_eq!(doubt, (left > 0).then_some(Some(Amnesia { tail: true, vote: true })), "cut at {length}");
    }
    // Where the next frame would begin there are zeros still: so it was never written.
    disk.put(&segment(1), &whole[..block_of(4).end]);
    let (wal, recovered) = open(&disk).unwrap();
    let losses: Vec<Loss> = recovered.report.damage.iter().map(|damage| damage.loss).collect();
    assert_eq!((losses, recovered.report.groups_may_be_missing), (vec![Loss::Nothing], false));
    assert_eq!(entries(&wal, 1).len(), 3);
}

/// The next table lists the groups that are left, as if there had never been others.
#[test]
fn a_hole_that_may_have_been_a_group_is_told_at_every_start_wherever_the_first_one_died() {
    let holed = plain(3);
    let whole = holed.read_all(&segment(1)).unwrap();
    holed.put(&segment(1), &whole[..block_of(1).start]);
    for (stop, stays) in (0..30).flat_map(|stop| [(stop, false), (stop, true)]) {
        let disk = holed.copy();
        disk.plan(Fault::Stop(disk.operations() + stop));
        let is_whole_start = open(&disk).is_ok();
        let after = disk.lose_power(Tear::Sector, &mut |_| stays);
        for start in 2..4 {
            let (_, recovered) = open(&after).unwrap();
            let is_told = recovered.report.groups_may_be_missing;
            assert!(is_told, "start {start}, the first stopped at {stop}, names stay: {stays}");
        }
        assert!(stop < 29 || is_whole_start, "more operations than were tried");
    }
}

#[test]
fn a_segment_with_something_damaged_outlives_the_start_that_needs_it_no_more_wherever_that_dies() {
    let damaged = Memory::new();
    let (mut wal, _) = open(&damaged).unwrap();
    commit(&mut wal, |batch| batch.entry(1, 1, 1, &[&content(1, 1, 1, 100)]));
    wal.mark().unwrap();
    drop(wal);
    // The only entry, so that nothing of the segment is needed any more.
    damaged.flip(&segment(1), 8 * (FIRST_FRAME + 64 + 48 + 50));
    let bytes = damaged.read_all(&segment(1));
    assert!(bytes.is_some(), "it is there");
    let aside = format!("{}.damaged", segment(1));
    for (stop, stays) in (0..30).flat_map(|stop| [(stop, false), (stop, true)]) {
        let disk = damaged.copy();
        disk.plan(Fault::Stop(disk.operations() + stop));
        let is_whole_start = open(&disk).is_ok();
        let after = disk.lose_power(Tear::Sector, &mut |_| stays);
        drop(open(&after).unwrap());
        assert!(after.read_all(&segment(1)).is_none(), "the log does not need it");
        assert!(after.read_all(&aside) == bytes, "stopped at {stop}, names stay: {stays}");
        assert!(stop < 29 || is_whole_start, "more operations than were tried");
    }
}
