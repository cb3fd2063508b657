//! The run that a seed stands for: a workload, a promise, a strategy, some quirks and at most one defect.

use std::collections::BTreeSet;
use std::fmt;

use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use reference::{Defect, Fault, Promise, Quirk, WORKLOADS};

const DEFECT_SHARE: f64 = 0.65;
const QUIRKS_MAX: usize = 3;
/// The fault kinds of any draw.
const KINDS: [&str; 6] = ["kill", "pause", "partition", "power", "packets", "clocks"];
/// These excuse a crash, so a defect meets one only if it needs one.
const EXCUSING_KINDS: [&str; 2] = ["disk", "resources"];
/// The strongest promise is the likeliest, since only it prohibits stale reads.
const PROMISES: [&str; 6] =
    ["linearizable", "linearizable", "linearizable", "sequential", "durable", "acknowledged"];
const ISOLATION_LEVELS: [&str; 5] =
    ["strict-serializable", "strict-serializable", "serializable", "snapshot-isolation", "read-committed"];
/// The starts of the faults of a timed schedule. Each has ended before the next begins.
const FAULT_STARTS_MS: [u32; 2] = [1_200, 5_000];

pub(super) struct Draw {
    seed: u64,
    workload: &'static str,
    /// The value of `--consistency-models`. A bank and a queue have no choice.
    promise: Option<&'static str>,
    strategy: Strategy,
    kinds: BTreeSet<&'static str>,
    pub(super) quirks: BTreeSet<Quirk>,
    pub(super) defect: Option<Defect>,
}

enum Strategy {
    Episodes,
    Walks,
    Uniform,
    /// The lines of a schedule.
    Timed(String),
}

impl Draw {
    pub(super) fn new(seed: u64) -> Draw {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let defect = rng.random_bool(DEFECT_SHARE).then(|| pick(rng, Defect::ALL));
        let workload = pick(rng, defect.map_or(WORKLOADS, Defect::workloads));
        let promise = match workload {
            "bank" | "queue" => None,
            "list-append" => Some(pick(rng, &ISOLATION_LEVELS)),
            _ => Some(pick(rng, &PROMISES)),
        };
        let quirks = (0..rng.random_range(0..=QUIRKS_MAX)).map(|_| pick(rng, Quirk::ALL)).collect();

        // A run of a few seconds tries few kinds of fault, so one of them is the one that the defect needs.
        let main_kind = match defect {
            Some(defect) => kind_for(defect.fault()),
            None if rng.random_bool(0.3) => pick(rng, &EXCUSING_KINDS),
            None => pick(rng, &KINDS),
        };
        let other_kind = pick(rng, &KINDS);
        let strategy = match rng.random_range(0..4) {
            0 => Strategy::Episodes,
            1 => Strategy::Walks,
            2 => Strategy::Uniform,
            _ => Strategy::Timed(schedule(rng, [main_kind, other_kind])),
        };
        let mut kinds = BTreeSet::from([main_kind, other_kind]);
        // Episodes and walks need a way to take a node away, and add the other faults to that.
        if kinds.is_subset(&BTreeSet::from(["packets", "disk", "clocks", "resources"])) {
            kinds.insert("kill");
        }
        Draw { seed, workload, promise, strategy, kinds, quirks, defect }
    }

    /// Whether the run tells Ordeal that the server makes this promise.
    pub(super) fn promises(&self, promise: Promise) -> bool {
        promise != Promise::Linearizability
            || matches!(self.promise, Some("linearizable" | "strict-serializable"))
    }

    /// Whether nothing stands in the way of a pass.
    pub(super) fn is_sound(&self) -> bool {
        self.defect.is_none() && !self.quirks.iter().any(|quirk| quirk.is_blinding())
    }

    /// Returns the flags of `ordeal run`, apart from the system and the schedule.
    pub(super) fn flags(&self) -> Vec<String> {
        let mut flags = vec![format!("--seed={}", self.seed), format!("--workload={}", self.workload)];
        if let Some(promise) = self.promise {
            flags.push(format!("--consistency-models={promise}"));
        }
        if let Some(defect) = self.defect {
            flags.push(format!("--set=defects={}", defect.name()));
        }
        if !self.quirks.is_empty() {
            flags.push(format!("--set=quirks={}", self.quirk_names()));
        }
        let strategy = match self.strategy {
            Strategy::Episodes => "--strategy=aimed",
            Strategy::Walks => "--nemesis=walk",
            Strategy::Uniform => "--strategy=uniform",
            Strategy::Timed(_) => return flags,
        };
        flags.extend([strategy.to_owned(), format!("--faults={}", self.kind_names())]);
        flags
    }

    pub(super) fn schedule(&self) -> Option<&str> {
        match &self.strategy {
            Strategy::Timed(lines) => Some(lines),
            _ => None,
        }
    }

    fn quirk_names(&self) -> String {
        Vec::from_iter(self.quirks.iter().map(|quirk| quirk.name())).join(",")
    }

    fn kind_names(&self) -> String {
        Vec::from_iter(self.kinds.iter().copied()).join(",")
    }
}

impl fmt::Display for Draw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let strategy = match self.strategy {
            Strategy::Episodes => "episodes",
            Strategy::Walks => "walks",
            Strategy::Uniform => "uniform",
            Strategy::Timed(_) => "timed",
        };
        write!(f, "{}; {}", self.defect.map_or("no defect", Defect::name), self.workload)?;
        if let Some(promise) = self.promise {
            write!(f, " ({promise})")?;
        }
        write!(f, "; {strategy} ({})", self.kind_names())?;
        if !self.quirks.is_empty() {
            write!(f, "; {}", self.quirk_names())?;
        }
        Ok(())
    }
}

pub(super) fn kind_for(fault: Fault) -> &'static str {
    match fault {
        Fault::Restart => "kill",
        Fault::PowerLoss => "power",
        Fault::LostContact => "partition",
        Fault::Pause => "pause",
        Fault::DiskError => "disk",
    }
}

/// Returns a schedule with one fault of each kind.
fn schedule(rng: &mut Pcg64Mcg, mut kinds: [&str; 2]) -> String {
    kinds.shuffle(rng);
    let mut lines = "set time 7s\n".to_owned();
    for (start_ms, kind) in FAULT_STARTS_MS.into_iter().zip(kinds) {
        let fault = match kind {
            "kill" | "power" => format!("{kind} {}", pick(rng, &["leader", "n2", "majority", "all"])),
            "pause" => format!("pause {}", pick(rng, &["leader", "n2"])),
            "partition" => format!(
                "partition {} {}",
                pick(rng, &["isolate", "mute", "deaf"]),
                pick(rng, &["leader", "n2"])
            ),
            "packets" => {
                format!("packets around leader {}", pick(rng, &["loss=30%", "delay=50ms", "duplicate=30%"]))
            }
            "disk" => format!("disk leader {}", pick(rng, &["full", "fails 1"])),
            "clocks" => format!("clocks leader {}", pick(rng, &["jump=30s", "jump=-1h", "strobe=250ms"])),
            "resources" => format!("limit leader {}", pick(rng, &["cpu=20%", "files=1", "memory=64mb"])),
            _ => panic!("no timed fault of the kind {kind}"),
        };
        let duration_ms = rng.random_range(600..1_600);
        lines += &format!("{start_ms}ms {fault} for {duration_ms}ms\n");
    }
    lines
}

pub(super) fn pick<T: Copy>(rng: &mut Pcg64Mcg, choices: &[T]) -> T {
    *choices.choose(rng).expect("a choice")
}
