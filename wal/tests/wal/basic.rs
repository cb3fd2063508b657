//! Each call's behaviour on a healthy, a full and a failing disk.

use ordeal_wal::media::{Fault, Memory};
use ordeal_wal::{Batch, GroupState, Options, Recovered, Shortage, Wal, WalError};

use crate::common::{content, open, options, scaled};
use crate::script::{Script, batch, observe};

/// Commits the batch that `fill` builds.
pub fn commit(wal: &mut Wal, fill: impl FnOnce(&mut Batch)) {
    let mut batch = Batch::new();
    fill(&mut batch);
    wal.commit(&mut batch).expect("a healthy disk");
}

/// Index, term and content of the entries of a group.
pub fn entries(wal: &Wal, group: u64) -> Vec<(u64, u64, String)> {
    let mut entries = Vec::new();
    let read = wal.read(group, 0, |index, term, content| {
        entries.push((index, term, String::from_utf8_lossy(content).into_owned()));
        Ok::<(), WalError>(())
    });
    read.expect("the entries are readable");
    entries
}

/// The size of an entry whose frame takes one block.
const LONG: usize = scaled(3_000, 30);

fn entry(index: u64, term: u64, content: &str) -> (u64, u64, String) {
    (index, term, content.to_owned())
}

fn reopen(disk: &Memory, wal: Wal) -> (Wal, Recovered) {
    drop(wal);
    open(disk).expect("a healthy disk")
}

fn state(term: u64, vote: u64, first: u64, next: u64) -> GroupState {
    GroupState { term, vote, snapshot: None, first, next, faulty: Vec::new(), amnesia: None }
}

#[test]
fn committed_data_survives_a_restart() {
    let disk = Memory::new();
    let (mut wal, recovered) = open(&disk).unwrap();
    assert_eq!(recovered, Recovered::default());
    commit(&mut wal, |batch| {
        batch.hard_state(7, 1, 3);
        batch.entry(7, 1, 1, &[b"one ", b"in parts"]);
        batch.entry(7, 2, 1, &[]);
        batch.entry(8, 1, 5, &[b"of another group"]);
        batch.entry(7, 3, 1, &[b"three"]);
    });
    let expected = [entry(1, 1, "one in parts"), entry(2, 1, ""), entry(3, 1, "three")];
    assert_eq!(entries(&wal, 7), expected);
    let (wal, recovered) = reopen(&disk, wal);
    assert_eq!(recovered.groups[&7], state(1, 3, 1, 4));
    assert_eq!(recovered.groups[&8], state(0, 0, 1, 2));
    assert!(recovered.report.is_clean());
    assert_eq!(recovered.report.torn, None);
    assert_eq!(entries(&wal, 7), expected);
    assert_eq!(entries(&wal, 8), [entry(1, 5, "of another group")]);
    assert_eq!(entries(&wal, 9), []);
}

#[test]
fn an_entry_replaces_the_suffix_from_its_index() {
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    commit(&mut wal, |batch| (1..6).for_each(|index| batch.entry(1, index, 1, &[b"old"])));
    commit(&mut wal, |batch| batch.entry(1, 3, 2, &[b"new"]));
    commit(&mut wal, |batch| batch.truncate(1, 9));
    let expected = [entry(1, 1, "old"), entry(2, 1, "old"), entry(3, 2, "new")];
    assert_eq!(entries(&wal, 1), expected);
    let (mut wal, _) = reopen(&disk, wal);
    assert_eq!(entries(&wal, 1), expected);
    commit(&mut wal, |batch| {
        batch.truncate(1, 2);
        batch.entry(1, 2, 3, &[b"newer"]);
    });
    let (wal, recovered) = reopen(&disk, wal);
    assert_eq!(entries(&wal, 1), [entry(1, 1, "old"), entry(2, 3, "newer")]);
    assert_eq!(recovered.groups[&1].next, 3);
}

#[test]
fn installing_a_snapshot_keeps_the_log_only_if_it_matches() {
    for (index, term, left) in [(2, 1, vec![1, 2, 3]), (2, 2, vec![]), (9, 1, vec![]), (3, 1, vec![1, 2, 3])]
    {
        let disk = Memory::new();
        let (mut wal, _) = open(&disk).unwrap();
        commit(&mut wal, |batch| (1..4).for_each(|index| batch.entry(1, index, 1, &[b"x"])));
        commit(&mut wal, |batch| batch.install(1, index, term));
        for _ in 0..2 {
            let indices: Vec<u64> = entries(&wal, 1).iter().map(|entry| entry.0).collect();
            assert_eq!(indices, left, "installed {index}@{term}");
            let group = wal.group(1).unwrap();
            assert_eq!(group.snapshot, Some((index, term)));
            assert_eq!(group.first, if left.is_empty() { index + 1 } else { 1 });
            wal = reopen(&disk, wal).0;
        }
        // Appends continue after the snapshot.
        let next = wal.group(1).unwrap().next;
        commit(&mut wal, |batch| batch.entry(1, next, 3, &[b"after"]));
        assert_eq!(entries(&reopen(&disk, wal).0, 1).last(), Some(&entry(next, 3, "after")));
    }
}

#[test]
fn a_destroyed_group_is_forgotten_and_can_be_recreated() {
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    commit(&mut wal, |batch| {
        batch.hard_state(1, 5, 2);
        batch.entry(1, 1, 5, &[b"x"]);
    });
    commit(&mut wal, |batch| batch.destroy(1));
    let (mut wal, recovered) = reopen(&disk, wal);
    assert!(recovered.groups.is_empty());
    commit(&mut wal, |batch| batch.hard_state(1, 1, 1));
    assert_eq!(reopen(&disk, wal).1.groups[&1], state(1, 1, 1, 1));
}

#[test]
fn random_workloads_match_the_model_after_each_commit_and_restart() {
    for seed in 0..scaled(12, 1) as u64 {
        let script =
            Script::generate(&mut crate::common::Rng::new(seed), scaled(60, 5), scaled(1_000, 60) as u64);
        let disk = Memory::new();
        let (mut wal, mut recovered) = open(&disk).unwrap();
        for (number, steps) in script.commits.iter().enumerate() {
            assert_eq!(observe(&wal, &recovered), script.models[number], "seed {seed} before {number}");
            wal.commit(&mut batch(steps)).unwrap();
            wal.reclaim().unwrap();
            if number % 3 == 0 {
                wal.mark().unwrap();
            }
            (wal, recovered) = reopen(&disk, wal);
            assert!(recovered.report.is_clean(), "seed {seed} after {number}: {:?}", recovered.report);
        }
        // The same without restarts.
        let disk = Memory::new();
        let (mut wal, _) = open(&disk).unwrap();
        for steps in &script.commits {
            wal.commit(&mut batch(steps)).unwrap();
        }
        let (wal, recovered) = reopen(&disk, wal);
        assert_eq!(&observe(&wal, &recovered), script.models.last().unwrap(), "seed {seed}");
    }
}

#[test]
fn a_thousand_groups_share_a_frame_and_a_table() {
    let groups = scaled(1_000, 8);
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    for round in 1..=4 {
        commit(&mut wal, |batch| {
            for group in 0..groups as u64 {
                batch.hard_state(group, round, group % 5);
                batch.entry(group, round, round, &[&content(group, round, round, 10)]);
            }
        });
    }
    let (wal, recovered) = reopen(&disk, wal);
    assert!(recovered.report.segments > 1 || cfg!(miri));
    assert_eq!(recovered.groups.len(), groups);
    assert!(recovered.groups.values().all(|group| (group.term, group.next) == (4, 5)));
    assert_eq!(entries(&wal, groups as u64 - 1).len(), 4);
}

#[test]
fn the_log_stays_bounded_with_one_idle_and_one_compacting_group() {
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    commit(&mut wal, |batch| (1..=20).for_each(|index| batch.entry(1, index, 1, &[b"quiet"])));
    let (mut longest, last) = (0, scaled(2_000, 40) as u64);
    for index in 1..last {
        commit(&mut wal, |batch| {
            batch.entry(2, index, 1, &[&content(2, index, 1, scaled(400, 40))]);
            batch.compact(2, index.saturating_sub(5).max(1));
        });
        wal.reclaim().unwrap();
        longest = longest.max(wal.disk_bytes());
    }
    // Twice the 3 KiB of live data, the slack, and two segments: the current one, and one that can only be
    // freed whole.
    let bound = (8 << 10) + options().slack_bytes + 2 * options().segment_bytes_max;
    assert!(longest <= bound, "{longest} bytes, the bound is {bound}");
    let (wal, recovered) = reopen(&disk, wal);
    assert_eq!(entries(&wal, 1).len(), 20);
    assert_eq!(recovered.groups[&2].first, last - 6);
}

#[test]
fn an_idle_group_does_not_fill_a_log_whose_slack_equals_its_limit() {
    let disk = Memory::new();
    let bytes = 512 << 10;
    let small = Options { total_bytes_max: bytes, slack_bytes: bytes, ..options() };
    let (mut wal, _) = Wal::open_on(std::sync::Arc::new(disk.clone()), small).unwrap();
    commit(&mut wal, |batch| batch.entry(1, 1, 1, &[b"quiet"]));
    for index in 1..scaled(500, 40) as u64 {
        commit(&mut wal, |batch| {
            batch.entry(2, index, 1, &[&[7; LONG]]);
            batch.compact(2, index);
        });
        wal.reclaim().unwrap();
    }
    assert_eq!(entries(&wal, 1).len(), 1);
}

#[test]
fn reopening_without_writes_does_not_grow_the_log() {
    let disk = Memory::new();
    commit(&mut open(&disk).unwrap().0, |batch| batch.entry(1, 1, 1, &[b"quiet"]));
    for start in 0..scaled(50, 6) {
        let (mut wal, _) = open(&disk).unwrap();
        wal.reclaim().unwrap();
        let bound = options().slack_bytes + 2 * options().segment_bytes_max;
        assert!(wal.disk_bytes() <= bound, "start {start}: {} bytes", wal.disk_bytes());
        assert_eq!(entries(&wal, 1).len(), 1);
    }
}

#[test]
fn reads_fail_after_a_failed_sync() {
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    let sync = disk.operations() + 1;
    disk.plan(Fault::Fail(sync));
    let mut batch = Batch::new();
    batch.entry(1, 1, 1, &[b"lost"]);
    wal.commit(&mut batch).unwrap_err();
    let read = wal.read(1, 1, |_, _, _| Ok::<(), WalError>(()));
    assert!(matches!(read, Err(WalError::Poisoned { .. })), "{read:?}");
}

/// Appends entries to group 1 until one is refused. Returns its index and the error.
fn fill(wal: &mut Wal) -> (u64, WalError) {
    let mut index = 1;
    loop {
        let mut batch = Batch::new();
        batch.entry(1, index, 1, &[&[7; LONG]]);
        match wal.commit(&mut batch) {
            Ok(()) => index += 1,
            Err(error) => return (index, error),
        }
    }
}

#[test]
fn a_full_log_refuses_entries_accepts_votes_and_recovers_after_compaction() {
    let disk = Memory::new();
    let length = 256 << 10;
    let small = Options {
        segment_bytes_first: length,
        segment_bytes_max: length,
        total_bytes_max: 2 * length + 1,
        ..options()
    };
    let (mut wal, _) = Wal::open_on(std::sync::Arc::new(disk.clone()), small).unwrap();
    let (index, error) = fill(&mut wal);
    assert!(matches!(error, WalError::NoSpace { shortage: Shortage::Limit(_), .. }), "{error}");
    assert!(error.to_string().contains("hint: "), "{error}");
    commit(&mut wal, |batch| batch.hard_state(1, 2, 3));
    commit(&mut wal, |batch| batch.compact(1, index));
    assert_eq!((entries(&wal, 1).len(), wal.first(1)), (0, index));
    // The next frame records the compaction, which frees the space.
    commit(&mut wal, |batch| batch.entry(1, index, 2, &[&[7; LONG]]));
    let (_, recovered) = reopen(&disk, wal);
    assert_eq!(recovered.groups[&1], state(2, 3, index, index + 1));
}

#[test]
fn a_full_disk_is_a_recoverable_error() {
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    disk.limit(32 << 10);
    let (index, error) = fill(&mut wal);
    assert!(matches!(error, WalError::NoSpace { shortage: Shortage::Disk, .. }), "{error}");
    disk.limit(1 << 30);
    commit(&mut wal, |batch| batch.entry(1, index, 1, &[&[7; LONG]]));
    assert_eq!(reopen(&disk, wal).1.groups[&1].next, index + 1);
}

#[test]
fn a_log_reopens_any_number_of_times_without_free_space() {
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    disk.fill();
    for _ in 0..20 {
        wal = reopen(&disk, wal).0;
    }
    let (index, _) = fill(&mut wal);
    assert!(index > 1, "the restarts left space for entries");
    for _ in 0..20 {
        wal = reopen(&disk, wal).0;
    }
    assert_eq!(wal.group(1), Some(state(0, 0, 1, index)));
}

/// Small vote writes may be queued behind a batch that finds no space.
#[test]
fn a_short_segment_is_created_when_a_long_one_does_not_fit() {
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    let (first, short) = (wal.segment(), options().segment_bytes_first);
    disk.limit(usize::try_from(2 * short + short / 2).unwrap());
    let (_, error) = fill(&mut wal);
    assert!(matches!(error, WalError::NoSpace { wanted, .. } if wanted == short), "{error}");
    assert_eq!(wal.segment(), first + 1);
}

#[test]
fn a_failed_operation_is_never_retried_and_loses_nothing_acknowledged() {
    let script = Script::generate(&mut crate::common::Rng::new(5), scaled(24, 5), scaled(2_000, 60) as u64);
    let mut failed = 0;
    for at in (0..1_000).step_by(scaled(1, 4)) {
        let disk = Memory::new();
        let Ok((mut wal, _)) = open(&disk) else { panic!("an empty disk") };
        disk.plan(Fault::Fail(disk.operations() + at));
        let outcome = script.commits.iter().position(|steps| wal.commit(&mut batch(steps)).is_err());
        let Some(acknowledged) = outcome else { break };
        failed += 1;
        let operations = disk.operations();
        for steps in &script.commits[acknowledged..] {
            let error = wal.commit(&mut batch(steps)).unwrap_err();
            assert!(matches!(error, WalError::Poisoned { .. }), "operation {at}: {error}");
        }
        assert!(matches!(wal.mark(), Err(WalError::Poisoned { .. })));
        assert!(matches!(wal.reclaim(), Err(WalError::Poisoned { .. })));
        assert_eq!(disk.operations(), operations, "operation {at}: nothing is retried");
        drop(wal);
        // A power failure drops all unsynced data.
        let after = disk.lose_power(ordeal_wal::media::Tear::Sector, &mut |_| false);
        let (wal, recovered) = open(&after).unwrap();
        assert!(recovered.report.is_clean(), "operation {at}: {:?}", recovered.report);
        let found = observe(&wal, &recovered);
        // The failed commit may be durable, if the failure came after its sync.
        let either = &script.models[acknowledged..=acknowledged + 1];
        assert!(either.contains(&found), "operation {at}");
    }
    assert!(failed > scaled(70, 1), "{failed}");
}

// Under Miri 256 MiB would take days.
#[cfg(not(miri))]
#[test]
fn an_oversized_batch_is_refused_and_changes_nothing() {
    let disk = Memory::new();
    let (mut wal, _) = open(&disk).unwrap();
    commit(&mut wal, |batch| batch.entry(1, 1, 1, &[b"one"]));
    let mut huge = Batch::new();
    huge.entry(1, 2, 1, &[&vec![0; ordeal_wal::FRAME_BYTES_MAX]]);
    assert!(matches!(wal.commit(&mut huge), Err(WalError::TooLarge { .. })));
    // A batch that is only larger than the usual segment gets a larger one.
    commit(&mut wal, |batch| batch.entry(1, 2, 1, &[&content(1, 2, 1, 1 << 20)]));
    let (wal, _) = reopen(&disk, wal);
    assert_eq!(wal.group(1).unwrap().next, 3);
}

#[test]
#[should_panic(expected = "entry 3 of group 1 is outside its log, 1..1")]
fn an_entry_that_leaves_a_gap_panics() {
    let (mut wal, _) = open(&Memory::new()).unwrap();
    commit(&mut wal, |batch| batch.entry(1, 3, 1, &[b"x"]));
}

#[test]
fn an_invalid_batch_poisons_the_log() {
    let (mut wal, _) = open(&Memory::new()).unwrap();
    commit(&mut wal, |batch| (1..=5).for_each(|index| batch.entry(1, index, 1, &[b"x"])));
    let mut batch = Batch::new();
    batch.truncate(1, 3);
    batch.entry(1, 9, 1, &[b"x"]);
    let caught = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| wal.commit(&mut batch)));
    assert!(caught.is_err(), "there is no entry 8");
    assert!(matches!(wal.commit(&mut Batch::new()), Err(WalError::Poisoned { .. })));
}
