//! Fuzzes recovery with format-aware mutations, including ones with valid checksums. Recovery must not panic,
//! hang or return an undocumented error, and a second recovery must find at least what the first did. It may
//! find more, if a forged unproven frame truncated an entry and reclaimed its slot.
//!
//! `ORDEAL_WAL_FUZZ_SECONDS` sets the duration and `ORDEAL_WAL_FUZZ_SEED` the first seed.

use std::time::{Duration, Instant};

use ordeal_wal::media::Memory;
use ordeal_wal::{Batch, Faulty, WalError};

use crate::common::{Rng, number_at, open, seal_frame, segment};
use crate::damage::sample_with_restarts;

const BLOCK: usize = 4096;
/// The number of cases if no duration is set. They take about a second in a test build.
const CASES: u64 = 1_500;

#[test]
fn recovery_of_mutated_logs_never_panics_and_is_repeatable() {
    let number = |name: &str| {
        let configured = std::env::var(name).ok();
        configured.map(|text| text.parse::<u64>().unwrap_or_else(|_| panic!("{name} is a number")))
    };
    let seed = number("ORDEAL_WAL_FUZZ_SEED").unwrap_or(1);
    let until =
        number("ORDEAL_WAL_FUZZ_SECONDS").map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let keep_going = |case| until.map_or(case < CASES, |until| Instant::now() < until);
    let (mut case, mut opened, mut disk) = (0, 0, Memory::new());
    while keep_going(case) {
        let mut rng = Rng::new(seed.wrapping_mul(1 << 32) ^ case);
        if case % 50 == 0 {
            disk =
                sample_with_restarts(seed ^ case, 4 + small(&mut rng, 20), true, 1 + small(&mut rng, 9)).disk;
        }
        let changed = disk.copy();
        for _ in 0..=rng.below(4) {
            mutate(&changed, &mut rng);
        }
        opened += u64::from(survives(&changed, seed, case));
        case += 1;
    }
    println!("{case} logs, {opened} of them opened");
    assert!(opened > case / 4, "only {opened} of {case} logs opened, so little beyond the headers is tested");
}

/// Opens the log, reads it, appends to it and reopens it. Returns whether it could be opened.
fn survives(disk: &Memory, seed: u64, case: u64) -> bool {
    let name = format!("seed {seed} case {case}");
    let examined = ordeal_wal::examine(disk);
    let (mut wal, first) = match open(disk) {
        Ok(opened) => opened,
        Err(
            WalError::Damaged { .. }
            | WalError::Foreign { .. }
            | WalError::Version { .. }
            | WalError::Flags { .. }
            // A table with more groups than the log's size limit allows.
            | WalError::NoSpace { .. }
            | WalError::TooLarge { .. },
        ) => return false,
        Err(error) => panic!("{name}: {error}"),
    };
    assert_eq!(examined.expect("a log that opens can be examined").recovered.groups, first.groups, "{name}");
    for (&id, state) in &first.groups {
        let mut next = state.first;
        let read = wal.read(id, 0, |index, _, _| {
            assert!((next..state.next).contains(&index), "{name}: entry {index} of {id} is out of order");
            next = index + 1;
            Ok::<(), WalError>(())
        });
        read.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    let mut batch = Batch::new();
    if let Some((&id, state)) = first.groups.iter().find(|(_, state)| state.next < 1 << 60) {
        batch.entry(id, state.next, u64::MAX - 1, &[b"one more"]);
        wal.commit(&mut batch).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    drop(wal);
    let (_, second) = open(disk).unwrap_or_else(|error| panic!("{name}: reopening failed: {error}"));
    for (id, state) in &first.groups {
        let found = second.groups.get(id).unwrap_or_else(|| panic!("{name}: group {id} is gone"));
        assert_eq!(
            (found.term, found.vote, found.first),
            (state.term, state.vote, state.first),
            "{name}: group {id}"
        );
        let was_faulty = |slots: &Faulty| state.faulty.iter().any(|whole| holds(whole, slots));
        let lost: Vec<_> = found.faulty.iter().filter(|slots| !was_faulty(slots)).collect();
        assert!(lost.is_empty(), "{name}: the second start lost {lost:?} of group {id}, {state:?}");
        assert!(
            found.next >= state.next,
            "{name}: group {id} ended at {}, then at {}",
            state.next,
            found.next
        );
    }
    true
}

fn holds(whole: &Faulty, part: &Faulty) -> bool {
    whole.term == part.term
        && whole.first <= part.first
        && part.first + part.count <= whole.first + whole.count
}

fn small(rng: &mut Rng, end: usize) -> usize {
    usize::try_from(rng.below(end as u64)).expect("small")
}

/// Applies one random mutation.
fn mutate(disk: &Memory, rng: &mut Rng) {
    let names: Vec<String> = (1..200).map(segment).filter(|name| disk.read_all(name).is_some()).collect();
    let name = &names[small(rng, names.len())];
    let mut bytes = disk.read_all(name).expect("the segment exists");
    let block = small(rng, bytes.len() / BLOCK) * BLOCK;
    match rng.below(10) {
        0 => {
            let length = small(rng, bytes.len());
            bytes.truncate(length);
        }
        1 | 2 => {
            // Copy a block from this segment or another one, which may already be truncated.
            let other = if rng.coin_flip() { name } else { &names[small(rng, names.len())] };
            let other = disk.read_all(other).expect("the segment exists");
            let from = small(rng, other.len() / BLOCK) * BLOCK;
            for (byte, with) in bytes[block..].iter_mut().zip(other[from..].iter().take(BLOCK)) {
                *byte = *with;
            }
        }
        3 => {
            let to = segment(1 + rng.below(names.len() as u64 + 2));
            disk.put(&to, &bytes);
        }
        4 if names.len() > 1 => return disk.lose(name),
        5 => change_header(&mut bytes, rng),
        6 => {
            for _ in 0..1 + rng.below(30) {
                let at = small(rng, bytes.len());
                if let Some(byte) = bytes.get_mut(at) {
                    *byte ^= 1 << rng.below(8);
                }
            }
        }
        _ => change_frame(&mut bytes, block, rng),
    }
    disk.put(name, &bytes);
}

/// A replacement for a numeric field: small, large, or near the old value.
fn mutated_number(rng: &mut Rng, old: u64) -> u64 {
    match rng.below(6) {
        0 => rng.below(5),
        1 => old.wrapping_add(1),
        2 => old.wrapping_sub(1),
        3 => u64::MAX - rng.below(3),
        4 => 1 << rng.below(64),
        _ => rng.next(),
    }
}

/// Changes a field in both header copies and fixes their checksums. Magic, version and store id are left
/// alone, because other tests cover their rejection.
fn change_header(bytes: &mut [u8], rng: &mut Rng) {
    if bytes.len() < 2 * BLOCK {
        return;
    }
    let at = 32 + 8 * small(rng, 7);
    let value = mutated_number(rng, number_at(bytes, at)).to_le_bytes();
    for copy in [0, BLOCK] {
        bytes[copy + at..copy + at + 8].copy_from_slice(&value);
        let checksum = crc32fast::hash(&bytes[copy..copy + 124]);
        bytes[copy + 124..copy + 128].copy_from_slice(&checksum.to_le_bytes());
    }
}

/// Changes a field in the head or directory of the frame at `at`, if there is one, and fixes its checksum.
fn change_frame(bytes: &mut [u8], at: usize, rng: &mut Rng) {
    if bytes.len() < BLOCK {
        return;
    }
    let salt = number_at(bytes, 40);
    let is_frame = |frame: &&mut [u8]| frame.len() >= 64 && frame.starts_with(b"ORF2");
    let Some(frame) = bytes.get_mut(at..).filter(is_frame) else { return };
    let directory = usize::try_from(number_at(frame, 28) & 0xffff_ffff).expect("small");
    let Some(copy) = frame.get_mut(..64 + directory) else { return };
    for _ in 0..=rng.below(2) {
        // Change an aligned word, like a number, or a single byte, like a kind or flag.
        if rng.coin_flip() {
            let word = 8 + 8 * small(rng, (copy.len() - 8) / 8);
            let value = mutated_number(rng, number_at(copy, word));
            copy[word..word + 8].copy_from_slice(&value.to_le_bytes());
        } else {
            let byte = 8 + small(rng, copy.len() - 8);
            copy[byte] = u8::try_from(rng.below(256)).expect("a byte");
        }
    }
    seal_frame(copy, salt);
}
