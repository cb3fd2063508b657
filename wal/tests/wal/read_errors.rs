//! Read errors and truncated files must not be mistaken for unwritten space.

use ordeal_wal::media::{Fault, Memory, Tear};
use ordeal_wal::{Amnesia, Faulty, Loss, Options, Recovered, Wal, WalError};

use crate::basic::{commit, entries};
use crate::common::{content, options, segment};

const BLOCK: usize = 4096;
/// The offset of a new log's first commit, after two blocks of headers and two of the group table.
const FIRST_FRAME: usize = 4 * BLOCK;

/// Opens a log with 16-block segments, and enough slack that no entry is relocated.
fn open(disk: &Memory) -> Result<(Wal, Recovered), WalError> {
    let sized = Options { segment_bytes_first: 16 * BLOCK as u64, slack_bytes: 1 << 20, ..options() };
    Wal::open_on(std::sync::Arc::new(disk.clone()), sized)
}

/// A one-segment log with entries 1 to `count` of group 1, one per block. The last is not proven durable.
fn simple_log(count: u64) -> Memory {
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    for index in 1..=count {
        commit(&mut wal, |batch| batch.entry(1, index, 1, &[&content(1, index, 1, 100)]));
    }
    disk
}

/// The byte range of an entry's block, counting entries from 1.
fn block_of(entry: usize) -> std::ops::Range<usize> {
    let start = FIRST_FRAME + (entry - 1) * BLOCK;
    start..start + BLOCK
}

#[test]
fn a_transient_read_error_at_the_end_or_in_the_headers_fails_and_loses_nothing() {
    // The last entry; all of them; the headers; everything.
    for bytes in [block_of(2), FIRST_FRAME..block_of(2).end, 0..2 * BLOCK, 0..16 * BLOCK] {
        let disk = simple_log(2);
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
fn a_transient_read_error_over_possible_votes_causes_no_amnesia() {
    let disk = simple_log(5);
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
    let disk = simple_log(2);
    disk.fail_reads(&segment(1), 15 * BLOCK..16 * BLOCK);
    let (wal, recovered) = open(&disk).unwrap();
    assert!(recovered.report.is_clean());
    assert_eq!(entries(&wal, 1).len(), 2);
}

#[test]
fn a_durable_entry_that_cannot_be_read_keeps_its_slot() {
    let disk = simple_log(3);
    disk.fail_reads(&segment(1), block_of(2));
    let (wal, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.groups[&1].faulty, [Faulty { first: 2, count: 1, term: Some(1) }]);
    assert_eq!(entries(&wal, 1).len(), 2);
}

#[test]
fn a_read_error_after_opening_is_an_io_error_not_damage() {
    let disk = simple_log(2);
    let (wal, _) = open(&disk).unwrap();
    disk.fail_reads(&segment(1), block_of(1));
    let read = wal.read(1, 1, |_, _, _| Ok::<(), WalError>(()));
    assert!(matches!(read, Err(WalError::Io { what: "read", .. })), "{read:?}");
}

#[test]
fn a_truncated_newest_segment_is_damage_not_unwritten_space() {
    let disk = simple_log(3);
    let whole = disk.read_all(&segment(1)).unwrap();
    for (length, left) in [(block_of(3).start, 2), (block_of(3).start + 100, 2), (block_of(1).start, 0)] {
        let disk = disk.copy();
        disk.put(&segment(1), &whole[..length]);
        let (wal, recovered) = open(&disk).unwrap();
        assert!(recovered.report.groups_may_be_missing, "cut at {length}");
        assert_eq!(recovered.report.damage.last().unwrap().what, "file cut short");
        assert_eq!(entries(&wal, 1).len(), left);
        let amnesia = recovered.groups.get(&1).map(|group| group.amnesia);
        assert_eq!(
            amnesia,
            (left > 0).then_some(Some(Amnesia { tail: true, vote: true })),
            "cut at {length}"
        );
    }
    // The position of the next frame still holds zeros, so that frame was never written.
    disk.put(&segment(1), &whole[..block_of(4).end]);
    let (wal, recovered) = open(&disk).unwrap();
    let losses: Vec<Loss> = recovered.report.damage.iter().map(|damage| damage.loss).collect();
    assert_eq!((losses, recovered.report.groups_may_be_missing), (vec![Loss::Nothing], false));
    assert_eq!(entries(&wal, 1).len(), 3);
}

/// The warning must persist, because the next table lists only the surviving groups.
#[test]
fn a_possibly_lost_group_is_reported_at_every_start_even_if_recovery_crashes() {
    let holed = simple_log(3);
    let whole = holed.read_all(&segment(1)).unwrap();
    holed.put(&segment(1), &whole[..block_of(1).start]);
    for (stop, keep_unsynced) in (0..30).flat_map(|stop| [(stop, false), (stop, true)]) {
        let disk = holed.copy();
        disk.plan(Fault::Stop(disk.operations() + stop));
        let recovery_completed = open(&disk).is_ok();
        let after = disk.lose_power(Tear::Sector, &mut |_| keep_unsynced);
        for start in 2..4 {
            let (_, recovered) = open(&after).unwrap();
            let is_reported = recovered.report.groups_may_be_missing;
            assert!(
                is_reported,
                "start {start}, the first stopped at {stop}, unsynced data kept: {keep_unsynced}"
            );
        }
        assert!(stop < 29 || recovery_completed, "recovery takes more operations than the test covers");
    }
}

#[test]
fn an_obsolete_damaged_segment_is_set_aside_even_if_recovery_crashes() {
    let damaged = Memory::new();
    let (mut wal, _) = open(&damaged).unwrap();
    commit(&mut wal, |batch| batch.entry(1, 1, 1, &[&content(1, 1, 1, 100)]));
    wal.mark().unwrap();
    drop(wal);
    // Corrupt the only entry, so that the segment has no live data.
    damaged.flip(&segment(1), 8 * (FIRST_FRAME + 64 + 48 + 50));
    let bytes = damaged.read_all(&segment(1));
    assert!(bytes.is_some(), "the segment exists");
    let aside = format!("{}.damaged", segment(1));
    for (stop, keep_unsynced) in (0..30).flat_map(|stop| [(stop, false), (stop, true)]) {
        let disk = damaged.copy();
        disk.plan(Fault::Stop(disk.operations() + stop));
        let recovery_completed = open(&disk).is_ok();
        let after = disk.lose_power(Tear::Sector, &mut |_| keep_unsynced);
        drop(open(&after).unwrap());
        assert!(after.read_all(&segment(1)).is_none(), "the log does not need it");
        assert!(after.read_all(&aside) == bytes, "stopped at {stop}, unsynced data kept: {keep_unsynced}");
        assert!(stop < 29 || recovery_completed, "recovery takes more operations than the test covers");
    }
}
