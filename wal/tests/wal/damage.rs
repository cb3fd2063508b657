//! Flips bits and wipes, swaps or replaces sectors of a 64 KiB log. Every loss must be reported. Flips every
//! 61st bit, or all with `ORDEAL_WAL_WHOLE=1`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ordeal_wal::media::Memory;
use ordeal_wal::{GroupState, Loss, Options, Recovered, Wal, WalError};

use crate::common::{Rng, cases, is_exhaustive, open, options, segment};
use crate::script::{Group, Model, Script, batch, commit_two, observe, observe_examined};

const BLOCK: usize = 4096;

/// A log on disk and its expected contents.
pub struct Sample {
    pub disk: Memory,
    pub model: Model,
    /// The states that may remain if nothing proves the last commit durable, or the last two if they
    /// overlapped.
    left: Vec<Model>,
}

/// A log of `commits` commits, which ends with a mark if `marked`.
pub fn sample(seed: u64, commits: usize, marked: bool) -> Sample {
    sample_with_restarts(seed, commits, marked, usize::MAX)
}

/// The same, with commits that overlap in pairs where the log allows it.
fn sample_of_pairs(seed: u64, commits: usize, marked: bool) -> Sample {
    let script = Script::generate(&mut Rng::new(seed), commits, 1_500);
    let disk = Memory::with_salts(seed);
    let (mut wal, _) = open(&disk).expect("an empty disk");
    let (mut done, mut last) = (0, 0);
    while let [one, others @ ..] = &script.commits[done..] {
        last = match others.first() {
            Some(two) => commit_two(&mut wal, [one, two], done % 4 == 0).0,
            None => wal.commit(&mut batch(one)).map(|()| 1).expect("a healthy disk"),
        };
        done += last;
    }
    if marked {
        wal.mark().expect("a healthy disk");
    }
    let left = script.models[commits - last..commits].to_vec();
    Sample { disk, model: script.models[commits].clone(), left }
}

/// The same, with a restart after every `each` commits.
pub fn sample_with_restarts(seed: u64, commits: usize, marked: bool, each: usize) -> Sample {
    let script = Script::generate(&mut Rng::new(seed), commits, 1_500);
    let disk = Memory::with_salts(seed);
    let (mut wal, _) = open(&disk).expect("an empty disk");
    for (number, steps) in script.commits.iter().enumerate() {
        wal.commit(&mut batch(steps)).expect("a healthy disk");
        if (number + 1) % each == 0 {
            drop(wal);
            wal = open(&disk).expect("a healthy disk").0;
        }
    }
    if marked {
        wal.mark().expect("a healthy disk");
    }
    Sample { disk, model: script.models[commits].clone(), left: vec![script.models[commits - 1].clone()] }
}

impl Sample {
    fn names(&self) -> Vec<String> {
        (1..200).map(segment).filter(|name| self.disk.read_all(name).is_some()).collect()
    }

    /// A copy of the disk with one file replaced.
    fn with(&self, name: &str, bytes: &[u8]) -> Memory {
        let disk = self.disk.copy();
        disk.put(name, bytes);
        disk
    }
}

/// Opens a damaged log and checks that every loss is reported. Returns whether any damage was detected.
pub fn check(disk: &Memory, expected: &Model, label: &str) -> bool {
    match open(disk) {
        Err(WalError::Damaged { .. }) => true,
        Err(error) => panic!("{label}: {error}"),
        Ok((wal, recovered)) => {
            let lost = losses(&observe(&wal, &recovered), &recovered, expected);
            assert!(lost.is_empty(), "{label}: lost silently: {lost:?}; {:?}", recovered.report);
            !recovered.report.is_clean()
        }
    }
}

/// Lists the differences from the expected state that recovery did not report.
fn losses(found: &Model, recovered: &Recovered, expected: &Model) -> Vec<String> {
    let mut lost = Vec::new();
    let report = &recovered.report;
    let frames_lost =
        report.damage.iter().any(|damage| matches!(damage.loss, Loss::Frames(_) | Loss::Segment));
    for (id, group) in expected {
        match (found.get(id), recovered.groups.get(id)) {
            (Some(found), Some(state)) => {
                compare(*id, group, found, state, frames_lost, &mut lost);
            }
            _ if report.groups_may_be_missing => {}
            _ => lost.push(format!("group {id}")),
        }
    }
    for (id, state) in &recovered.groups {
        if !expected.contains_key(id) && state.amnesia.is_none() {
            lost.push(format!("destruction of group {id}"));
        }
    }
    lost
}

fn compare(
    id: u64,
    expected: &Group,
    found: &Group,
    state: &GroupState,
    frames_lost: bool,
    lost: &mut Vec<String>,
) {
    let amnesia = state.amnesia;
    let faulty: BTreeSet<u64> =
        state.faulty.iter().flat_map(|faulty| faulty.first..faulty.first + faulty.count).collect();
    if (found.term, found.vote) != (expected.term, expected.vote)
        && !amnesia.is_some_and(|amnesia| amnesia.vote)
    {
        lost.push(format!("vote of {id}"));
    }
    if (found.snapshot, found.first) != (expected.snapshot, expected.first) && !frames_lost {
        lost.push(format!("snapshot of {id}"));
    }
    let tail = amnesia.is_some_and(|amnesia| amnesia.tail);
    for (index, entry) in &expected.entries {
        let actual = found.entries.get(index);
        if actual != Some(entry) && !faulty.contains(index) && !tail {
            lost.push(format!("entry {index} of {id}: {actual:?}"));
        }
    }
    for (index, entry) in &found.entries {
        let gone = *index >= expected.first && !expected.entries.contains_key(index);
        if gone && !tail {
            lost.push(format!("truncation of {index} of {id}: {entry:?}"));
        }
    }
}

/// Logs with two segments, with more segments, with restarts, and with overlapping commits.
fn samples() -> Vec<Sample> {
    let one = (1..).map(|seed| sample(seed, 12, true)).find(|sample| sample.names().len() == 2);
    let pairs = (1..).map(|seed| sample_of_pairs(seed, 7, true)).find(|sample| sample.left.len() == 2);
    let several = (1..).map(|seed| sample(seed, 24, true)).find(|sample| sample.names().len() > 2);
    vec![
        one.expect("some seed"),
        several.expect("some seed"),
        sample_with_restarts(3, 20, true, 4),
        pairs.expect("some seed"),
    ]
}

#[test]
fn no_flipped_bit_loses_anything_silently() {
    let (mut flips, mut found) = (0, 0);
    for sample in samples() {
        for name in sample.names() {
            let bits = 8 * sample.disk.read_all(&name).map_or(0, |bytes| bytes.len());
            for bit in (0..bits).step_by(401) {
                let disk = sample.disk.copy();
                disk.flip(&name, bit);
                found += u64::from(check(&disk, &sample.model, &format!("{name} bit {bit}")));
                flips += 1;
            }
        }
    }
    println!("{flips} flips, {found} detected, the others in padding and mirrors");
    assert!(found > flips / 20);
}

/// A log of one nearly full 64 KiB segment.
fn one_segment() -> Sample {
    let length = 64 << 10;
    let sized = Options { segment_bytes_first: length, segment_bytes_max: length, ..options() };
    let nearly_full = |sample: &Sample| {
        let bytes = sample.disk.read_all(&segment(1)).filter(|_| sample.names().len() == 1);
        // Two blocks are reserved for votes.
        bytes.is_some_and(|bytes| bytes[bytes.len() - 4 * BLOCK..].iter().any(|&byte| byte != 0))
    };
    let drawn = |seed: u64| {
        let commits = 5 + usize::try_from(seed % 12).expect("small");
        let script = Script::generate(&mut Rng::new(seed), commits, 1_500);
        let disk = Memory::with_salts(seed);
        let (mut wal, _) = Wal::open_on(Arc::new(disk.clone()), sized).expect("an empty disk");
        for steps in &script.commits {
            wal.commit(&mut batch(steps)).expect("a healthy disk");
        }
        wal.mark().expect("a healthy disk");
        let left = vec![script.models[commits - 1].clone()];
        Sample { disk, model: script.models[commits].clone(), left }
    };
    (1..1_000).map(drawn).find(nearly_full).expect("some seed")
}

/// Uses `examine`, the read-only part of opening, so that the disk need not be copied for each bit. The other
/// tests show that opening preserves its result.
#[test]
fn no_bit_flip_in_a_64_kib_log_loses_anything_silently() {
    let sample = one_segment();
    let name = segment(1);
    let bits = 8 * sample.disk.read_all(&name).map_or(0, |bytes| bytes.len());
    assert_eq!(bits, 8 * 65_536);
    let whole = ordeal_wal::examine(&sample.disk).expect("healthy");
    assert_eq!(observe_examined(&sample.disk, &whole), sample.model);
    let (mut flips, mut found) = (0, 0);
    for bit in (0..bits).step_by(if is_exhaustive() { 1 } else { 61 }) {
        sample.disk.flip(&name, bit);
        match ordeal_wal::examine(&sample.disk) {
            Err(WalError::Damaged { .. }) => found += 1,
            Err(error) => panic!("bit {bit}: {error}"),
            Ok(examined) => {
                let recovered = &examined.recovered;
                let seen = observe_examined(&sample.disk, &examined);
                let lost = losses(&seen, recovered, &sample.model);
                assert!(lost.is_empty(), "bit {bit}: lost silently: {lost:?}; {:?}", recovered.report);
                found += u64::from(!recovered.report.is_clean());
            }
        }
        sample.disk.flip(&name, bit);
        flips += 1;
    }
    println!("{flips} flips, {found} detected, the others in padding and mirrors: {:.1} s of CPU", cpu());
    assert!(found > flips / 20);
}

/// CPU seconds of this thread so far.
fn cpu() -> f64 {
    let usage = nix::sys::resource::getrusage(nix::sys::resource::UsageWho::RUSAGE_THREAD);
    let usage = usage.expect("our own usage");
    [usage.user_time(), usage.system_time()]
        .iter()
        .map(|time| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6)
        .sum()
}

/// Clients control entry contents, and can imitate frame heads. Checksumming each of these would hash 100 GB.
#[test]
fn contents_that_imitate_frame_heads_do_not_slow_recovery() {
    let length = 4 << 20;
    let sized = Options { segment_bytes_first: length as u64, segment_bytes_max: length as u64, ..options() };
    let disk = Memory::new();
    let (mut wal, _) = Wal::open_on(Arc::new(disk.clone()), sized).expect("an empty disk");
    // The contents follow the headers, the table, and a head with one run and one item.
    let (start, contents_at) = (4 * BLOCK, 4 * BLOCK + 64 + 40 + 8);
    let mut contents = vec![0; 2 << 20];
    for (number, claim) in contents.chunks_mut(64).enumerate() {
        // Each fake head names this segment and a directory that extends to its end.
        let directory = u32::try_from(length - contents_at - 64 * number - 64).expect("small");
        claim[..4].copy_from_slice(b"ORF2");
        claim[28..32].copy_from_slice(&directory.to_le_bytes());
        claim[48] = 1;
    }
    let mut batch = ordeal_wal::Batch::new();
    batch.entry(1, 1, 1, &[&contents]);
    wal.commit(&mut batch).expect("a healthy disk");
    wal.mark().expect("a healthy disk");
    drop(wal);
    let mut bytes = disk.read_all(&segment(1)).expect("the segment exists");
    bytes[start..start + 64].fill(0);
    disk.put(&segment(1), &bytes);
    let before = cpu();
    let (_, recovered) = Wal::open_on(Arc::new(disk), sized).expect("the mirror is intact");
    let took = cpu() - before;
    assert!(recovered.groups[&1].faulty.is_empty());
    assert!(took < 2.0, "{took:.1} s");
}

#[test]
fn no_wiped_sector_or_block_loses_anything_silently() {
    let mut wipes = 0;
    for sample in samples() {
        for name in sample.names() {
            let whole = sample.disk.read_all(&name).unwrap();
            for size in [512, BLOCK] {
                for at in (0..whole.len()).step_by(size) {
                    for with in [0, 0xff] {
                        let mut bytes = whole.clone();
                        bytes[at..at + size].fill(with);
                        check(&sample.with(&name, &bytes), &sample.model, &format!("{name} {size} at {at}"));
                        wipes += 1;
                    }
                }
            }
        }
    }
    println!("{wipes} wipes");
}

#[test]
fn no_swapped_or_stale_block_loses_anything_silently() {
    for sample in samples() {
        let other = crate::damage::sample(99, 24, true);
        for name in sample.names() {
            let whole = sample.disk.read_all(&name).unwrap();
            let stale = other.disk.read_all(&name).unwrap_or_default();
            for at in (0..whole.len()).step_by(BLOCK) {
                for with in (at + BLOCK..whole.len()).step_by(BLOCK) {
                    let mut bytes = whole.clone();
                    bytes[at..at + BLOCK].copy_from_slice(&whole[with..with + BLOCK]);
                    bytes[with..with + BLOCK].copy_from_slice(&whole[at..at + BLOCK]);
                    check(
                        &sample.with(&name, &bytes),
                        &sample.model,
                        &format!("{name} {at} and {with} swapped"),
                    );
                }
                if let Some(block) = stale.get(at..at + BLOCK) {
                    let mut bytes = whole.clone();
                    bytes[at..at + BLOCK].copy_from_slice(block);
                    check(
                        &sample.with(&name, &bytes),
                        &sample.model,
                        &format!("{name} {at} from another log"),
                    );
                }
            }
        }
    }
}

#[test]
fn a_file_truncated_anywhere_loses_nothing_silently() {
    for sample in samples() {
        for name in sample.names() {
            let whole = sample.disk.read_all(&name).unwrap();
            for length in (0..whole.len()).step_by(1000) {
                let disk = sample.with(&name, &whole[..length]);
                check(&disk, &sample.model, &format!("{name} cut at {length}"));
            }
        }
    }
}

#[test]
fn a_segment_that_could_not_be_read_is_never_removed() {
    let mut aside = 0;
    for sample in samples() {
        let names = sample.names();
        for name in &names[..names.len() - 1] {
            let mut bytes = sample.disk.read_all(name).unwrap();
            bytes[..2 * BLOCK].fill(0);
            let disk = sample.with(name, &bytes);
            open(&disk).unwrap();
            let is_aside = disk.read_all(name).is_none();
            let left = disk.read_all(&if is_aside { format!("{name}.damaged") } else { name.clone() });
            assert!(left == Some(bytes), "{name}");
            aside += usize::from(is_aside);
        }
    }
    assert!(aside > 0, "no segment was set aside");
}

#[test]
fn without_a_mark_only_the_last_commits_can_be_lost_and_never_their_votes() {
    let samples = (1..30).flat_map(|seed| [sample(seed, 6, false), sample_of_pairs(seed, 6, false)]);
    for (number, sample) in samples.enumerate() {
        let name = sample.names().pop().unwrap();
        let whole = sample.disk.read_all(&name).unwrap();
        for at in (2 * BLOCK..whole.len()).step_by(512) {
            let mut bytes = whole.clone();
            bytes[at..at + 512].fill(0);
            let disk = sample.with(&name, &bytes);
            let (wal, recovered) = open(&disk).unwrap();
            let seen = observe(&wal, &recovered);
            if !losses(&seen, &recovered, &sample.model).is_empty() {
                let is_vote = |loss: &String| loss.starts_with("vote of") || loss.starts_with("group");
                let lost: Vec<_> = sample.left.iter().map(|left| losses(&seen, &recovered, left)).collect();
                let votes = lost.iter().any(|lost| lost.iter().all(is_vote));
                assert!(votes, "sample {number} at {at}: lost more than the last commits: {lost:?}");
                assert!(
                    recovered.report.torn.is_some(),
                    "sample {number} at {at}: no torn write was reported"
                );
                for (id, group) in &sample.model {
                    let found = &recovered.groups[id];
                    assert_eq!(
                        (found.term, found.vote),
                        (group.term, group.vote),
                        "sample {number} at {at}: a vote is lost"
                    );
                }
            }
        }
    }
}

#[test]
fn a_later_recovery_finds_the_same_state() {
    for seed in 1..20 {
        let sample = sample_with_restarts(seed, 10, true, 4);
        let name = sample.names().pop().unwrap();
        let whole = sample.disk.read_all(&name).unwrap();
        for at in (3 * BLOCK..whole.len()).step_by(BLOCK) {
            let mut bytes = whole.clone();
            bytes[at..at + BLOCK].fill(0);
            let disk = sample.with(&name, &bytes);
            let Ok((wal, first)) = open(&disk) else { continue };
            let seen = observe(&wal, &first);
            drop(wal);
            let (wal, second) = open(&disk).unwrap();
            assert_eq!(second.groups, first.groups, "seed {seed} at {at}");
            assert_eq!(observe(&wal, &second), seen, "seed {seed} at {at}");
        }
    }
}

#[test]
fn random_damage_to_restarted_logs_loses_nothing_silently() {
    let mut rng = Rng::new(11);
    let mut log = None;
    for case in 0..cases(2_000) {
        if case % 40 == 0 {
            let (commits, each) = (4 + rng.below(30), 1 + rng.below(12));
            let number = |number| usize::try_from(number).expect("small");
            log = Some(sample_with_restarts(case, number(commits), true, number(each)));
        }
        let sample = log.as_ref().expect("a sample was generated");
        let names = sample.names();
        let name = &names[usize::try_from(rng.below(names.len() as u64)).expect("few")];
        let mut bytes = sample.disk.read_all(name).unwrap();
        let size = [1, 8, 64, 512, BLOCK][usize::try_from(rng.below(5)).expect("five")];
        let at = usize::try_from(rng.below((bytes.len() / size) as u64)).expect("in the file") * size;
        let noise = rng.next();
        for (byte, noise) in bytes[at..at + size].iter_mut().zip(noise.to_le_bytes().into_iter().cycle()) {
            *byte = if noise & 7 == 0 { 0 } else { *byte ^ noise };
        }
        let disk = sample.with(name, &bytes);
        check(&disk, &sample.model, &format!("case {case}: {name} {size} at {at}"));
    }
}
