//! Counters, by two sets of rules.
//!
//! [`Bounds`] are those of Jepsen's counter checker: a read includes the adds acknowledged before it began, and
//! none that began after it ended. [`Sums`] are Maelstrom's: each final read is the sum of the acknowledged adds
//! and of some subset of the others.

use std::ops::RangeInclusive;

use rustc_hash::FxHashMap;

use super::finals::{Finals, Marking};
use super::index::Horizon;
use super::keyed::{Coverage, Rules};
use super::{Findings, NO_FINAL_READ, Witness, counted, integer, unexpected};
use crate::check::Consistency;
use crate::display::Status;
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::operations::Op;

/// The limit on disjoint ranges of possible sums. Small deltas merge into a few.
const RANGES_MAX: usize = 100_000;

/// The most of those ranges that a sentence shows.
const RANGES_SHOWN: usize = 6;

pub(super) struct Bounds {
    /// Without a promise, the bounds hold for every read, and reads are not compared with each other.
    pub(super) promise: Option<Consistency>,
}

pub(super) struct Sums;

#[derive(Default)]
pub(super) struct Counter {
    /// The adds that did not fail and the reads that succeeded, each in the order of completion.
    adds: Vec<(Witness, i128)>,
    reads: Vec<(Witness, i128)>,
}

/// The running sums of the negative and of the positive deltas, by time.
struct Totals(Vec<(u64, [i128; 2])>);

impl Rules for Bounds {
    type Object = Counter;

    const KINDS: &[&str] = &[
        "lost add",
        "impossible read",
        "divergent replicas",
        "missed own write",
        "nonmonotonic read",
        "stale read",
    ];

    const UNOBSERVED: &str = "no read succeeded";

    fn add(&mut self, counter: &mut Counter, op: &Op, at: Witness, _: &mut Findings) -> Result<(), String> {
        counter.add(op, at, true)
    }

    fn finish(&mut self, counter: Counter, finals: Finals, findings: &mut Findings) -> Coverage {
        let promise = self.promise.unwrap_or(Consistency::Linearizable);
        let (attempted, acknowledged) = (counter.attempted(), counter.acknowledged());
        // The negative and the positive sum of the adds that may take effect between the start of `first` and
        // the end of `last`.
        let open = |first: &Witness, last: &Witness| {
            let (invoked, done) = (attempted.until(last.returned_ns), acknowledged.before(first.invoked_ns));
            (invoked[0] - done[0])..=(invoked[1] - done[1])
        };
        let bounds = |read: &Witness| {
            let (sum, open) = (acknowledged.before(read.invoked_ns).iter().sum::<i128>(), open(read, read));
            (sum + open.start())..=(sum + open.end())
        };
        let binding = finals.binding(counter.reads());
        // Under real time, a last read that is not marked as final is a read like any other.
        let is_end_known = finals.marking != Marking::LastRead || promise < Consistency::Linearizable;
        for (read, value) in counter.reads() {
            let (bounds, [low, high]) = (bounds(read), attempted.until(read.returned_ns));
            let sentence = |noun: &str| {
                format!("the {noun} {read} returned {value}, but the adds until then allow {}", span(&bounds))
            };
            if bounds.contains(&value) {
                continue;
            } else if !(low..=high).contains(&value) {
                findings.violation("impossible read", &[read], || sentence("read"));
            } else if is_end_known && binding.iter().any(|(other, _)| other.id == read.id) {
                match binding.iter().find(|(_, other)| bounds.contains(other)) {
                    Some((other, seen)) => findings.violation("divergent replicas", &[read, other], || {
                        format!("{}, and {other} returned {seen}", sentence(finals.noun()))
                    }),
                    None => findings.violation("lost add", &[read], || sentence(finals.noun())),
                }
            } else if matches!(promise, Consistency::Regular | Consistency::Linearizable) {
                findings.violation("stale read", &[read], || sentence("read"));
            } else {
                findings.permit_in("stale read", read);
            }
        }
        if promise >= Consistency::Durable && is_end_known {
            counter.check_read_adds(&binding, bounds, finals.noun(), findings);
        }
        // Replicas that may lose adds must still agree.
        let may_lose = promise == Consistency::Convergent;
        let plausible =
            Vec::from_iter(binding.iter().filter(|(read, value)| may_lose || bounds(read).contains(value)));
        for (read, value) in &plausible {
            let mut earlier = plausible.iter().filter(|(other, _)| other.precedes(read));
            if let Some((other, seen)) =
                earlier.find(|(other, seen)| !open(other, read).contains(&(value - seen)))
            {
                findings.violation("divergent replicas", &[read, other], || {
                    format!("the final read {read} returned {value}, after {other} had returned {seen}")
                });
            }
        }
        if counter.adds.iter().all(|(_, delta)| *delta >= 0) {
            if self.promise >= Some(Consistency::Sequential) {
                counter.check_sessions(findings);
            }
            if self.promise == Some(Consistency::Linearizable) {
                counter.check_growth(findings);
            }
        }
        let is_written = counter.adds.iter().any(|(add, _)| add.has_succeeded());
        let is_unchecked = binding.last().is_some_and(|(last, _)| {
            counter.adds.iter().any(|(add, _)| add.has_succeeded() && !add.precedes(last))
        });
        Coverage::of(counter.reads.len())
            .requiring_final_read(is_written && binding.is_empty(), promise)
            .requiring_later_read(is_unchecked, promise)
    }

    fn summary(&self, counters: usize, reads: usize) -> String {
        let promise = self.promise.map_or_else(String::new, |promise| format!("{promise} "));
        let (reads, counters) = (counted(reads, "read"), counted(counters, "counter"));
        format!("the {promise}bounds hold for {reads} of {counters}")
    }
}

impl Rules for Sums {
    type Object = Counter;

    const KINDS: &[&str] = &["wrong final value", "impossible read", "divergent final reads"];

    const UNOBSERVED: &str = NO_FINAL_READ;

    fn add(&mut self, counter: &mut Counter, op: &Op, at: Witness, _: &mut Findings) -> Result<(), String> {
        counter.add(op, at, false)
    }

    fn finish(&mut self, counter: Counter, finals: Finals, findings: &mut Findings) -> Coverage {
        let mut binding = finals.binding(counter.reads());
        // A read during the adds says nothing about convergence.
        if finals.marking == Marking::LastRead {
            binding.retain(|(read, _)| counter.adds.iter().all(|(add, _)| add.invoked_ns < read.invoked_ns));
        }
        let attempted = counter.attempted();
        for (read, value) in counter.reads() {
            let [low, high] = attempted.until(read.returned_ns);
            if !(low..=high).contains(&value) && binding.iter().all(|(other, _)| other.id != read.id) {
                findings.violation("impossible read", &[read], || {
                    format!("the read {read} returned {value}, but the adds until then allow {low} to {high}")
                });
            }
        }
        let Some((first, first_value)) = binding.first() else {
            return Coverage { observed: 0, unknown_reason: Some(NO_FINAL_READ) };
        };
        let (certain, open): (Vec<_>, Vec<_>) = counter.adds.iter().partition(|(add, _)| add.precedes(first));
        let sum = certain.iter().map(|(_, delta)| delta).sum();
        let Some(ranges) = possible_sums(sum, open.iter().map(|(_, delta)| *delta)) else {
            return Coverage {
                observed: 0,
                unknown_reason: Some("the adds with unknown outcomes allow too many sums"),
            };
        };
        let expectation = |value: i128| {
            let sum = format!("the sum of {} is {sum}", counted(certain.len(), "acknowledged add"));
            // Only the sums next to the value show that it is not among them.
            let above = ranges.partition_point(|(low, _)| *low <= value);
            let near = above.saturating_sub(RANGES_SHOWN / 2)..ranges.len().min(above + RANGES_SHOWN / 2);
            let mut allowed = Vec::from_iter((near.start > 0).then(|| "…".to_owned()));
            allowed.extend(ranges[near.clone()].iter().map(|(low, high)| span(&(*low..=*high))));
            allowed.extend((near.end < ranges.len()).then(|| "…".to_owned()));
            match open.len() {
                0 => sum,
                unknown => {
                    let adds = counted(unknown, "add");
                    format!("{sum}, and with {adds} of unknown outcome it can only be {}", allowed.join(", "))
                }
            }
        };
        for (read, value) in &binding {
            if !ranges.iter().any(|(low, high)| (low..=high).contains(&value)) {
                findings.violation("wrong final value", &[read], || {
                    format!("the {} {read} returned {value}, but {}", finals.noun(), expectation(*value))
                });
            } else if value != first_value {
                findings.strict("divergent final reads", &[read, first], || {
                    format!("the final reads {first} and {read} returned {first_value} and {value}")
                });
            }
        }
        Coverage::of(binding.len())
    }

    fn summary(&self, _: usize, reads: usize) -> String {
        format!("the adds explain {}", counted(reads, "final read"))
    }
}

impl Counter {
    fn add(&mut self, op: &Op, at: Witness, is_nil_zero: bool) -> Result<(), String> {
        match (op.function, op.status) {
            (Function::Add | Function::Read, Status::Failed) | (Function::Read, Status::Unknown) => {}
            (Function::Add, _) => self.adds.push((at, integer(&op.argument)?.into())),
            (Function::Read, _) if is_nil_zero && op.result.is_nil() => self.reads.push((at, 0)),
            (Function::Read, _) => self.reads.push((at, integer(&op.result)?.into())),
            _ => return Err(unexpected(op, "add or read")),
        }
        Ok(())
    }

    fn reads(&self) -> impl Iterator<Item = (&Witness, i128)> {
        self.reads.iter().map(|(read, value)| (read, *value))
    }

    fn attempted(&self) -> Totals {
        Totals::new(self.adds.iter().map(|(add, delta)| (add.invoked_ns, *delta)))
    }

    fn acknowledged(&self) -> Totals {
        let adds = self.adds.iter().filter(|(add, _)| add.has_succeeded());
        Totals::new(adds.map(|(add, delta)| (add.returned_ns, *delta)))
    }

    /// Checks that the binding reads keep the unacknowledged adds that earlier reads showed. However stale a read
    /// is, what it has beyond all acknowledged adds of one sign comes from unacknowledged adds of that sign.
    fn check_read_adds(
        &self,
        binding: &[(&Witness, i128)],
        bounds: impl Fn(&Witness) -> RangeInclusive<i128>,
        noun: &str,
        findings: &mut Findings,
    ) {
        let acknowledged = self.adds.iter().filter(|(add, _)| add.has_succeeded());
        let acknowledged = Totals::new(acknowledged.map(|(add, delta)| (add.invoked_ns, *delta)));
        let (attempted, mut excesses) = (self.attempted(), [Horizon::default(), Horizon::default()]);
        for (read, value) in self.reads() {
            let ([low, high], [min, max]) =
                (acknowledged.until(read.returned_ns), attempted.until(read.returned_ns));
            if (min..=max).contains(&value) && !(low..=high).contains(&value) {
                excesses[usize::from(value > high)].raise(((low - value).max(value - high), value), read);
            }
        }
        let contradiction = |(read, value): &(&Witness, i128)| {
            let bounds = Some(bounds(read)).filter(|bounds| bounds.contains(value))?;
            let mut margins = excesses.iter().zip([bounds.end() - value, value - bounds.start()]);
            margins.find_map(|(excesses, margin)| {
                excesses.before(read).filter(|((excess, _), _)| *excess > margin)
            })
        };
        let is_kept = binding.iter().any(|it| bounds(it.0).contains(&it.1) && contradiction(it).is_none());
        for last @ (read, value) in binding {
            let Some(((_, seen), earlier)) = contradiction(last) else { continue };
            let kind = if is_kept { "divergent replicas" } else { "lost add" };
            findings.violation(kind, &[read, earlier], || {
                let shown =
                    format!("the read {earlier} returned {seen}, with an add that was never acknowledged");
                format!("{shown}, but the {noun} {read} returned {value}, without it")
            });
        }
    }

    /// Checks that a process reads at least its previous read plus its own adds since. No delta is negative.
    fn check_sessions(&self, findings: &mut Findings) {
        #[derive(Default)]
        struct Session<'a> {
            read: Option<(&'a Witness, i128)>,
            add: Option<&'a Witness>,
            floor: i128,
        }
        let mut sessions: FxHashMap<u32, Session<'_>> = FxHashMap::default();
        // Several operations of a process may end at one time.
        let position = |at: &Witness| (at.returned_ns, at.invoked_ns, at.id);
        let mut adds = Vec::from_iter(self.adds.iter().filter(|(add, _)| add.has_succeeded()));
        adds.sort_by_key(|(add, _)| position(add));
        let mut adds = adds.into_iter().peekable();
        let mut reads = Vec::from_iter(self.reads());
        reads.sort_by_key(|(read, _)| position(read));
        for (read, value) in reads {
            while let Some((add, delta)) = adds.next_if(|(add, _)| position(add) < position(read)) {
                let session = sessions.entry(add.client).or_default();
                (session.add, session.floor) = (Some(add), session.floor + delta);
            }
            let session = sessions.entry(read.client).or_default();
            match (session.read, session.add) {
                (Some((earlier, seen)), _) if value < seen => {
                    findings.violation("nonmonotonic read", &[read, earlier], || {
                        format!("the read {read} returned {value}, after {earlier} had returned {seen}")
                    });
                }
                (earlier, Some(add)) if value < session.floor => {
                    let earlier = earlier.map_or(add, |(earlier, _)| earlier);
                    findings.violation("missed own write", &[read, add, earlier], || {
                        let floor = session.floor;
                        format!(
                            "the read {read} returned {value}, but its own process had seen the counter reach {floor} with the add {add}"
                        )
                    });
                }
                _ => {}
            }
            *session = Session { read: Some((read, value)), add: None, floor: value };
        }
    }

    /// Checks that no read is below one that ended before it began. No delta is negative.
    fn check_growth(&self, findings: &mut Findings) {
        let mut horizon = Horizon::default();
        for (read, value) in self.reads() {
            let larger = horizon.before(read).filter(|(seen, _)| value < *seen);
            // Within a process, `check_sessions` has reported it.
            if let Some((seen, earlier)) = larger.filter(|(_, earlier)| earlier.client != read.client) {
                findings.violation("nonmonotonic read", &[read, earlier], || {
                    format!("the read {read} returned {value}, after {earlier} had returned {seen}")
                });
            }
            horizon.raise(value, read);
        }
    }
}

impl Totals {
    fn new(deltas: impl Iterator<Item = (u64, i128)>) -> Totals {
        let mut deltas = Vec::from_iter(deltas);
        deltas.sort_by_key(|(time_ns, _)| *time_ns);
        let mut sums = [0; 2];
        Totals(Vec::from_iter(deltas.into_iter().map(|(time_ns, delta)| {
            sums[usize::from(delta > 0)] += delta;
            (time_ns, sums)
        })))
    }

    fn before(&self, time_ns: u64) -> [i128; 2] {
        time_ns.checked_sub(1).map_or([0; 2], |time_ns| self.until(time_ns))
    }

    /// Includes `time_ns`, since an add that begins as a read ends is concurrent with it.
    fn until(&self, time_ns: u64) -> [i128; 2] {
        let count = self.0.partition_point(|(other_ns, _)| *other_ns <= time_ns);
        self.0[..count].last().map_or([0; 2], |(_, sums)| *sums)
    }
}

fn span(range: &RangeInclusive<i128>) -> String {
    match range.start() == range.end() {
        true => range.start().to_string(),
        false => format!("{} to {}", range.start(), range.end()),
    }
}

/// Returns the sums of `base` and any subset of `deltas`, as sorted, inclusive ranges.
fn possible_sums(base: i128, deltas: impl Iterator<Item = i128>) -> Option<Vec<(i128, i128)>> {
    let mut ranges = vec![(base, base)];
    for delta in deltas {
        ranges.extend(ranges.clone().into_iter().map(|(low, high)| (low + delta, high + delta)));
        ranges.sort_unstable();
        ranges.dedup_by(|next, last| {
            let touches = next.0 <= last.1 + 1;
            if touches {
                last.1 = last.1.max(next.1);
            }
            touches
        });
        if ranges.len() > RANGES_MAX {
            return None;
        }
    }
    Some(ranges)
}
