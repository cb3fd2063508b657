//! Injects a crash or power failure before every I/O operation. Recovery must return everything acknowledged,
//! invent nothing and report no corruption.

use ordeal_wal::media::{Crash, Fault, Memory, Tear};
use ordeal_wal::{Recovered, Wal};
#[cfg(not(miri))]
use ordeal_wal::{WalError, media::Media};

#[cfg(not(miri))]
use crate::common::cases;
use crate::common::{Rng, open, scaled};
use crate::script::{Group, Model, Script, batch, commit_two, observe};

/// With more unsynced units than this, subsets are sampled. That caps the exhaustive cases at 2^6 per crash.
const EXHAUSTIVE_UNITS: usize = scaled(6, 1);

/// Runs a script until the disk fails, and returns the number of acknowledged commits. Some commits overlap
/// in pairs.
fn run_script(wal: &mut Wal, script: &Script, from: usize) -> usize {
    let mut number = from;
    while let Some(steps) = script.commits.get(number) {
        let (acknowledged, keep_going) = match script.commits.get(number + 1) {
            Some(next) if number % 4 < 2 => commit_two(wal, [steps, next], number % 8 < 4),
            _ => {
                let is_done = wal.commit(&mut batch(steps)).is_ok();
                (usize::from(is_done), is_done)
            }
        };
        number += acknowledged;
        // Reclaim and mark only after some commits, so that crashes happen with and without them.
        if !keep_going || number.is_multiple_of(3) && (wal.reclaim().is_err() || wal.mark().is_err()) {
            break;
        }
    }
    number
}

/// Runs a script on an empty disk that stops before operation `stop`. Returns the disk and the acknowledged
/// commits.
fn run_until(script: &Script, stop: u64) -> (Memory, usize) {
    let disk = Memory::new();
    disk.plan(Fault::Stop(stop));
    let acknowledged = open(&disk).map_or(0, |(mut wal, _)| run_script(&mut wal, script, 0));
    (disk, acknowledged)
}

/// Recovers a crashed disk and compares it with the acknowledged commits. The next two may also be present.
fn check(disk: &Memory, script: &Script, acknowledged: usize, label: &str) -> usize {
    let (wal, recovered) = open(disk).unwrap_or_else(|error| panic!("{label}: {error}"));
    check_recovered(&wal, &recovered, script, acknowledged, label)
}

/// Compares the recovered state with the acknowledged commits, and returns how many commits it holds.
fn check_recovered(
    wal: &Wal,
    recovered: &Recovered,
    script: &Script,
    acknowledged: usize,
    label: &str,
) -> usize {
    assert!(recovered.report.is_clean(), "{label}: {:?}", recovered.report);
    let found = observe(wal, recovered);
    let pending = &script.models[acknowledged..script.models.len().min(acknowledged + 3)];
    let mut held = (0..pending.len()).filter(|&held| found == pending[held]);
    let mut held_but_votes =
        (0..pending.len()).filter(|&held| differs_in_votes_only(&found, &pending[held..]));
    let held = held.next().or_else(|| held_but_votes.next());
    assert!(held.is_some(), "{label}: the state matches neither the acknowledged nor the pending commits");
    acknowledged + held.unwrap_or(0)
}

/// Whether `found` equals the first model, except for terms and votes of later ones, which torn frames may
/// leave.
fn differs_in_votes_only(found: &Model, models: &[Model]) -> bool {
    let (held, later) = models.split_first().expect("one was acknowledged");
    held.keys().all(|id| found.contains_key(id))
        && found.iter().all(|(id, group)| {
            let ours = held.get(id).cloned().unwrap_or_default();
            let is_vote = |theirs: &Group| {
                theirs.term > ours.term && (theirs.term, theirs.vote) == (group.term, group.vote)
            };
            let voted = later.iter().filter_map(|model| model.get(id)).any(is_vote);
            let expected = Group { term: group.term, vote: group.vote, ..ours.clone() };
            *group == if voted { expected } else { ours }
        })
}

/// Checks every subset of the unsynced data, or a sample if there are too many. Returns the number of cases.
fn each_crash(
    disk: &Memory,
    tear: Tear,
    rng: &mut Rng,
    samples: u64,
    mut check: impl FnMut(&Memory, &str),
) -> u64 {
    let mut units = 0;
    drop(disk.lose_power(tear, &mut |_: &Crash<'_>| {
        units += 1;
        true
    }));
    let all = units <= EXHAUSTIVE_UNITS;
    let count = if all { 1 << units } else { samples };
    for case in 0..count {
        // Keep nothing, everything, a prefix, or each unit independently.
        let style = if all { 3 } else { case % 5 };
        let until = rng.below(units as u64 + 1);
        let mut seen = 0u64;
        let crashed = disk.lose_power(tear, &mut |_: &Crash<'_>| {
            seen += 1;
            match style {
                0 => false,
                1 => true,
                2 => seen <= until,
                _ if all => case >> (seen - 1) & 1 == 1,
                _ => rng.coin_flip(),
            }
        });
        check(&crashed, &format!("{tear:?} case {case} of {count}"));
    }
    count
}

/// Checks crashes before each I/O operation of a script, and returns the number of cases.
fn all_crashes(script: &Script, rng: &mut Rng, samples: u64) -> u64 {
    let mut cases = 0;
    let whole = run_until(script, u64::MAX).0.operations();
    for stop in 0..=whole {
        let (disk, acknowledged) = run_until(script, stop);
        // A process crash without power loss: all written data is visible.
        check(&disk.copy(), script, acknowledged, &format!("killed before {stop}"));
        for tear in [Tear::Sector, Tear::Block] {
            cases += each_crash(&disk, tear, rng, samples, |crashed, label| {
                check(crashed, script, acknowledged, &format!("stop {stop}, {label}"));
            });
        }
    }
    cases
}

#[test]
fn short_scripts_survive_every_crash_at_every_operation() {
    let mut rng = Rng::new(1);
    let mut checked = 0;
    for commits in 1..=scaled(6, 1) {
        let script = Script::generate(&mut rng, commits, scaled(300, 30) as u64);
        checked += all_crashes(&script, &mut rng, scaled(64, 2) as u64);
    }
    println!("{checked} crashes of short scripts");
    assert!(checked > scaled(1_000, 10) as u64, "{checked}");
}

#[cfg(not(miri))]
#[test]
fn long_scripts_survive_crashes_at_every_operation() {
    let cases = cases(20_000);
    let mut checked = 0;
    for seed in 0.. {
        let mut rng = Rng::new(1_000 + seed);
        let script = Script::generate(&mut rng, 40, 3_000);
        checked += all_crashes(&script, &mut rng, 8);
        if checked >= cases {
            break;
        }
    }
    println!("{checked} crashes of long scripts");
}

/// Simulates a power failure that keeps a random subset of the unsynced data, or sometimes all or none.
#[cfg(not(miri))]
fn lose_some(disk: &Memory, rng: &mut Rng) -> Memory {
    let tear = if rng.coin_flip() { Tear::Sector } else { Tear::Block };
    let style = rng.below(5);
    disk.lose_power(tear, &mut |_: &Crash<'_>| match style {
        0 => false,
        1 => true,
        _ => rng.coin_flip(),
    })
}

#[cfg(not(miri))]
#[test]
fn a_crash_at_any_operation_of_a_recovery_loses_nothing() {
    let mut rng = Rng::new(7);
    let mut checked = 0;
    for seed in 0..6 {
        let script = Script::generate(&mut Rng::new(seed), 12, 2_000);
        let whole = run_until(&script, u64::MAX).0.operations();
        for stop in (0..=whole).step_by(5) {
            let (disk, acknowledged) = run_until(&script, stop);
            let crashed = if rng.coin_flip() { lose_some(&disk, &mut rng) } else { disk.copy() };
            for at in 0.. {
                let again = crashed.copy();
                let first = again.operations();
                again.plan(Fault::Stop(first + at));
                let is_done = open(&again).is_ok();
                let left = lose_some(&again, &mut rng);
                check(
                    &left,
                    &script,
                    acknowledged,
                    &format!("seed {seed} stop {stop}, recovery stopped at {at}"),
                );
                checked += 1;
                if is_done {
                    break;
                }
            }
        }
    }
    assert!(checked > 500, "{checked}");
}

/// Without space for a new segment, the log resumes its newest one. Only a torn vote may need a new one.
#[cfg(not(miri))]
#[test]
fn a_crash_at_any_operation_of_a_recovery_on_a_full_disk_loses_nothing() {
    let mut rng = Rng::new(8);
    let (mut resumed, mut torn) = (0, 0);
    for seed in 0..4 {
        let script = Script::generate(&mut Rng::new(seed), 12, 2_000);
        let whole = run_until(&script, u64::MAX).0.operations();
        for stop in 0..=whole {
            let (disk, acknowledged) = run_until(&script, stop);
            let crashed = if rng.below(3) == 0 { disk.copy() } else { lose_some(&disk, &mut rng) };
            let label = format!("seed {seed} stop {stop}");
            let full = crashed.copy();
            full.list()
                .unwrap()
                .iter()
                .filter(|name| name.ends_with(".tmp"))
                .for_each(|name| full.lose(name));
            full.fill();
            let finished = full.copy();
            let (mut wal, recovered) = match open(&finished) {
                Ok(opened) => opened,
                Err(error) => {
                    assert!(matches!(error, WalError::NoSpace { .. }), "{label}: {error}");
                    let is_empty = full.list().unwrap().is_empty();
                    assert!(is_empty || open(&crashed).unwrap().1.report.torn.is_some(), "{label}: {error}");
                    continue;
                }
            };
            resumed += 1;
            torn += u32::from(recovered.report.torn.is_some());
            let held = check_recovered(&wal, &recovered, &script, acknowledged, &label);
            let state = observe(&wal, &recovered);

            for at in full.operations()..finished.operations() {
                let interrupted = full.copy();
                interrupted.plan(Fault::Stop(at));
                drop(open(&interrupted));
                let left = lose_some(&interrupted, &mut rng);
                left.limit(usize::MAX);
                check(&left, &script, acknowledged, &format!("{label}, recovery stopped at {at}"));
            }

            // What was recovered is durable, and no remains of the torn tail disturb later frames.
            finished.limit(usize::MAX);
            let (reopened, recovered) = open(&finished.lose_power(Tear::Sector, &mut |_| false)).unwrap();
            assert!(recovered.report.is_clean() && recovered.report.torn.is_none(), "{label}");
            assert_eq!(observe(&reopened, &recovered), state, "{label}");
            let acknowledged = run_script(&mut wal, &script, held);
            assert_eq!(acknowledged, script.commits.len(), "{label}");
            check(&lose_some(&finished, &mut rng), &script, acknowledged, &format!("{label}, at the end"));
        }
    }
    assert!(resumed > 100 && torn > 5, "{resumed} resumed, {torn} of them torn");
}

#[cfg(not(miri))]
#[test]
fn repeated_crashes_and_restarts_lose_nothing() {
    let mut starts = 0;
    for seed in 0..cases(2_000) / 50 {
        let mut rng = Rng::new(50_000 + seed);
        let script = Script::generate(&mut rng, 60, 2_500);
        let mut disk = Memory::with_salts(seed);
        let mut acknowledged = 0;
        while acknowledged < script.commits.len() {
            starts += 1;
            disk.plan(Fault::Stop(disk.operations() + rng.below(90)));
            // Once a recovery has served a commit, it must survive. The next recovery may find one more.
            if let Ok((mut wal, recovered)) = open(&disk) {
                let found = check_recovered(
                    &wal,
                    &recovered,
                    &script,
                    acknowledged,
                    &format!("seed {seed}, start {starts}"),
                );
                acknowledged = run_script(&mut wal, &script, found);
            }
            disk.repair();
            disk = if rng.below(3) == 0 { disk.copy() } else { lose_some(&disk, &mut rng) };
        }
        check(&disk, &script, acknowledged, &format!("seed {seed}, at the end"));
    }
    println!("{starts} starts");
    assert!(starts > 100, "{starts}");
}
