//! Sets of unique elements, checked element by element as Jepsen's `set-full` does. Maelstrom's `g-set` and
//! `broadcast` are the durable case without removals.
//!
//! An element is known once its add is acknowledged or a read has it. From then on it must be present until a
//! remove is invoked, and once it is known to be removed it must stay absent. The promise says who is held to
//! that: the final reads (durable), each process by its own knowledge (sequential), or every read (linearizable).
//! Under `acknowledged`, only a final read makes an element known whose add was not acknowledged. Under `regular`,
//! every read is also held to the acknowledgements before it, but not to other reads.
//!
//! An element that may be added after a remove is *reused*. A final read is held to the write that came after all
//! opposite ones. If there is none, or if the promise binds other reads too, the verdict is at best unknown.
//!
//! For adds and atomic reads, the linearizable rules are complete. Reads that form a chain sort all operations
//! into levels, and an order exists unless an operation ends before one of a lower level begins.

use rustc_hash::FxHashMap;

use super::finals::Finals;
use super::index::{Id, Table};
use super::keyed::{Coverage, Rules};
use super::{Findings, Witness, counted, elements, function, is_or_are, unexpected};
use crate::check::{Analysis, Consistency};
use crate::display::Status;
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::operations::Op;

const REUSED: &str = "an element that may be added after its remove is not checked in full; use unique elements, or the model `set`";

/// The outcomes of the elements of a set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SetStatistics {
    /// Elements that every read has from some time on.
    pub stable: usize,
    /// Those of them that a read lacked after they were known.
    pub stale: usize,
    /// Elements that were known and then disappeared.
    pub lost: usize,
    /// For each stable element, the milliseconds from its becoming known to the start of the last read that
    /// lacked it. Sorted.
    pub stable_latencies_ms: Vec<u64>,
}

pub(super) struct Sets {
    promise: Consistency,
    /// Whether Maelstrom's rules apply, under which only a loss is a violation.
    is_maelstrom: bool,
    statistics: Option<SetStatistics>,
}

#[derive(Default)]
pub(super) struct Set {
    elements: Table<Element>,
    /// The operations in the order of completion. A `usize` in this module is a position in this list.
    entries: Vec<Entry>,
}

struct Entry {
    at: Witness,
    action: Action,
}

enum Action {
    Add(Id, Status),
    Remove(Id, Status),
    Read { ids: Box<[Id]>, is_atomic: bool },
}

#[derive(Default)]
struct Element {
    /// The first invoked add and remove that did not fail.
    add: Option<usize>,
    remove: Option<usize>,
    failed_add: Option<usize>,
    is_added_twice: bool,
    /// The first acknowledged remove that began after the element was known.
    removed: Option<usize>,
    /// The first completion that proves that it was added.
    confirmed: Option<usize>,
    /// The first and the last completed read that had it.
    first_read: Option<usize>,
    last_read: Option<usize>,
}

/// An add or a remove that did not fail.
#[derive(Clone, Copy)]
struct Write<'a> {
    at: &'a Witness,
    is_add: bool,
}

/// Whose knowledge a read must respect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Observer {
    /// One process, which learns from its own operations.
    Process,
    /// All processes, which learn from every operation in real time.
    Everyone,
    /// The writers, which learn only from acknowledgements.
    Writers,
}

/// What an [`Observer`] has learned about each element.
struct View {
    /// For each element, the operation that showed it present, and the one that then showed it removed.
    proofs: Vec<(Option<usize>, Option<usize>)>,
    /// The elements with a proof.
    learned: Vec<Id>,
    /// The known elements, without most of those that may have been removed.
    live: Vec<Id>,
    members: Members,
}

/// A read that contradicts what its observer had learned from `proof`.
struct Miss {
    read: usize,
    id: Id,
    proof: usize,
    is_present: bool,
    /// An add that began after `proof` and whose element the read has, if only that dates the read.
    later_add: Option<usize>,
}

/// The elements of one read at a time, for tests in constant time.
struct Members {
    stamps: Vec<usize>,
    current: usize,
}

impl Sets {
    pub(super) fn new(promise: Option<Consistency>) -> Sets {
        let promise = promise.unwrap_or(Consistency::Durable);
        Sets { promise, is_maelstrom: false, statistics: None }
    }

    pub(super) fn grow_only() -> Sets {
        Sets { is_maelstrom: true, ..Sets::new(None) }
    }

    /// Checks that every element that was read has an add that can explain it.
    fn check_origins(set: &Set, findings: &mut Findings) {
        for (id, element) in set.elements.iter() {
            let Some(read) = element.first_read.map(|read| set.at(read)) else { continue };
            let has = || format!("the read {read} has {}", set.elements.name(id));
            match [element.add, element.failed_add].map(|add| add.map(|add| set.at(add))) {
                [Some(add), _] if read.precedes(add) => {
                    let sentence = || format!("{} before {add} began to add it", has());
                    findings.violation("future element", &[read, add], sentence);
                }
                [Some(_), _] => {}
                [None, Some(add)] => {
                    let sentence = || format!("{}, although {add} failed to add it", has());
                    findings.violation("failed add visible", &[read, add], sentence);
                }
                [None, None] => {
                    let sentence = || format!("{}, which was never added", has());
                    findings.violation("phantom element", &[read], sentence);
                }
            }
        }
    }

    /// Checks the binding reads, and returns for each element whether one of them wrongly lacks it.
    fn check_end(
        &self,
        set: &Set,
        binding: &[(&Witness, &[Id])],
        noun: &str,
        findings: &mut Findings,
    ) -> Vec<bool> {
        // For each element, the last binding read that has it, and the first to lack it after it was known.
        let mut ends: Vec<[Option<&Witness>; 2]> = vec![[None; 2]; set.elements.len()];
        let mut members = Members::new(set.elements.len());
        for (read, ids) in binding {
            members.select(ids);
            for ((id, element), [present, absent]) in set.elements.iter().zip(&mut ends) {
                if members.contains(id) {
                    *present = Some(read);
                } else if element.confirmed.is_some_and(|confirmed| set.at(confirmed).precedes(read))
                    && absent.is_none_or(|other| read.returned_ns < other.returned_ns)
                {
                    *absent = Some(read);
                }
            }
        }
        let mut is_lost = vec![false; set.elements.len()];
        for ((id, element), [present, absent]) in set.elements.iter().zip(ends) {
            let (Some(add), Some(confirmed)) = (element.add.or(element.failed_add), element.confirmed) else {
                continue;
            };
            let (add, confirmed, name) = (set.at(add), set.at(confirmed), || set.elements.name(id));
            let removed = element.removed.filter(|_| !element.is_added_twice).map(|remove| set.at(remove));
            if let Some((read, remove)) = present.zip(removed).filter(|(read, remove)| remove.precedes(read))
            {
                findings.violation("resurrected element", &[read, remove], || {
                    format!("the {noun} {read} has {}, although {remove} had removed it", name())
                });
                continue;
            }
            let Some(read) = absent else { continue };
            let may_be_removed = set.may_be_removed(id, read);
            is_lost[id.index()] = !may_be_removed;
            match present.filter(|_| !self.is_maelstrom) {
                Some(other) if !may_be_removed || (read.precedes(other) && !element.is_added_twice) => {
                    findings.violation("divergent replicas", &[read, other, add, confirmed], || {
                        format!("the {noun} {read} lacks {}, added by {add}, but {other} has it", name())
                    });
                }
                _ if may_be_removed => {}
                _ => findings.violation("lost element", &[add, confirmed, read], || {
                    let proof = add.describe_proof(confirmed);
                    format!("{}, added by {add}, {proof}, but the {noun} {read} lacks it", name())
                }),
            }
        }
        is_lost
    }

    /// Checks the binding reads for the reused elements, and returns whether that decides all of them.
    fn check_reused(
        &self,
        set: &Set,
        binding: &[(&Witness, &[Id])],
        noun: &str,
        is_lost: &mut [bool],
        findings: &mut Findings,
    ) -> bool {
        let reused = set.writes_of_reused();
        let mut is_decided = reused.is_empty() || self.promise <= Consistency::Durable;
        let mut members = Members::new(set.elements.len());
        for (read, ids) in binding {
            members.select(ids);
            for (id, element) in set.elements.iter() {
                let Some(writes) = reused.get(&id.index()) else { continue };
                let Some(Write { at, is_add }) = Write::standing(writes, read) else {
                    is_decided = false;
                    continue;
                };
                let name = || set.elements.name(id);
                // `check_end` has reported the other cases.
                if is_add && !members.contains(id) && !is_lost[id.index()] {
                    is_lost[id.index()] = true;
                    findings.violation("lost element", &[at, read], || {
                        format!("{}, added by {at}, was acknowledged, but the {noun} {read} lacks it", name())
                    });
                } else if !is_add && members.contains(id) && element.is_added_twice {
                    findings.violation("resurrected element", &[read, at], || {
                        format!("the {noun} {read} has {}, although {at} had removed it", name())
                    });
                }
            }
        }
        is_decided
    }

    fn check_order(&self, set: &Set, findings: &mut Findings) {
        let mut view = View {
            proofs: vec![(None, None); set.elements.len()],
            learned: Vec::new(),
            live: Vec::new(),
            members: Members::new(set.elements.len()),
        };
        let mut is_stale = vec![false; set.entries.len()];
        if self.promise == Consistency::Regular {
            set.follow(0..set.entries.len(), Observer::Writers, &mut view, |miss| {
                is_stale[miss.read] = true;
                set.report_miss("stale read", &miss, findings);
            });
        }
        set.follow(0..set.entries.len(), Observer::Everyone, &mut view, |miss| match self.promise {
            Consistency::Linearizable => set.report_miss("stale read", &miss, findings),
            Consistency::Regular if is_stale[miss.read] => {}
            Consistency::Regular => findings.permit_in("nonmonotonic read", set.at(miss.read)),
            _ => findings.permit_in("stale read", set.at(miss.read)),
        });
        if self.promise >= Consistency::Sequential {
            set.check_chain(&mut view.members, findings);
        }
        // Real time implies the rules about processes.
        if self.promise == Consistency::Sequential {
            let mut order = Vec::from_iter(0..set.entries.len());
            order.sort_by_key(|entry| set.at(*entry).client);
            for session in order.chunk_by(|one, other| set.at(*one).client == set.at(*other).client) {
                set.follow(session.iter().copied(), Observer::Process, &mut view, |miss| {
                    let is_read = matches!(set.entries[miss.proof].action, Action::Read { .. });
                    let kind = if is_read { "nonmonotonic read" } else { "missed own write" };
                    set.report_miss(kind, &miss, findings);
                });
            }
            set.check_add_order(&mut view.members, findings);
        }
    }
}

impl Rules for Sets {
    type Object = Set;

    const KINDS: &[&str] = &[
        "lost element",
        "resurrected element",
        "divergent replicas",
        "phantom element",
        "failed add visible",
        "future element",
        "duplicate element",
        "missed own write",
        "nonmonotonic read",
        "stale read",
        "incomparable reads",
        "reordered adds",
    ];

    const UNOBSERVED: &str = "no element was added and then read";

    fn add(&mut self, set: &mut Set, op: &Op, at: Witness, findings: &mut Findings) -> Result<(), String> {
        let entry = set.entries.len();
        let action = match (op.function, function(op)) {
            (Function::Add, _) | (_, "broadcast") => Action::Add(set.note_add(op, &at), op.status),
            (Function::Remove, _) if !self.is_maelstrom => {
                Action::Remove(set.note_remove(op, &at), op.status)
            }
            (Function::Read, _) | (_, "list") => {
                let Some(values) = op.ok().map(elements).transpose()? else { return Ok(()) };
                let mut ids = Vec::with_capacity(values.len());
                for value in values {
                    let id = set.elements.id(value);
                    let element = &mut set.elements[id];
                    if self.promise >= Consistency::Durable {
                        element.confirmed.get_or_insert(entry);
                    }
                    element.first_read.get_or_insert(entry);
                    if element.last_read.replace(entry) == Some(entry) {
                        let sentence =
                            || format!("the read {at} has {} more than once", set.elements.name(id));
                        if self.is_maelstrom {
                            findings.strict("duplicate element", &[&at], sentence);
                        } else {
                            findings.violation("duplicate element", &[&at], sentence);
                        }
                    } else {
                        ids.push(id);
                    }
                }
                Action::Read { ids: ids.into(), is_atomic: op.function == Function::Read }
            }
            _ if self.is_maelstrom => return Err(unexpected(op, "add, broadcast or read")),
            _ => return Err(unexpected(op, "add, remove, read or list")),
        };
        set.entries.push(Entry { at, action });
        Ok(())
    }

    fn finish(&mut self, mut set: Set, finals: Finals, findings: &mut Findings) -> Coverage {
        if self.promise < Consistency::Durable {
            set.confirm_by_final_reads(finals);
        }
        let binding = finals.binding(set.reads());
        Sets::check_origins(&set, findings);
        let mut is_lost = self.check_end(&set, &binding, finals.noun(), findings);
        let is_decided = self.check_reused(&set, &binding, finals.noun(), &mut is_lost, findings);
        self.check_order(&set, findings);
        // Without final reads, an element that is only late would look stable or lost.
        if !binding.is_empty() {
            set.measure(&is_lost, self.statistics.get_or_insert_default());
        }
        let last_read = set.reads().map(|(read, _)| read).max_by_key(|read| read.invoked_ns);
        let (mut observed, mut is_written) = (0, false);
        for (_, element) in set.elements.iter() {
            let Some(confirmed) = element.confirmed.filter(|_| element.add.or(element.failed_add).is_some())
            else {
                continue;
            };
            is_written = true;
            let is_read_later = last_read.is_some_and(|read| set.at(confirmed).precedes(read));
            observed += usize::from(is_read_later || element.first_read.is_some());
        }
        let is_unchecked = !self.is_maelstrom && set.has_unchecked_write(&binding);
        Coverage::of(observed)
            .requiring_final_read(is_written && binding.is_empty(), self.promise)
            .requiring_later_read(is_unchecked, self.promise)
            .unknown_if(!is_decided, REUSED)
    }

    fn summary(&self, sets: usize, observed: usize) -> String {
        if self.is_maelstrom {
            return format!(
                "{} {} stable, and none is lost",
                counted(observed, "element"),
                is_or_are(observed)
            );
        }
        let (elements, sets) = (counted(observed, "element"), counted(sets, "set"));
        format!("the history of {elements} in {sets} is {}", self.promise.adjective())
    }

    fn annotate(&mut self, analysis: &mut Analysis) {
        analysis.set = self.statistics.take();
        analysis.set.iter_mut().for_each(|statistics| statistics.stable_latencies_ms.sort_unstable());
    }
}

impl Set {
    fn at(&self, entry: usize) -> &Witness {
        &self.entries[entry].at
    }

    fn reads(&self) -> impl Iterator<Item = (&Witness, &[Id])> {
        self.entries.iter().filter_map(|entry| match &entry.action {
            Action::Read { ids, .. } => Some((&entry.at, &**ids)),
            _ => None,
        })
    }

    fn atomic_reads(&self) -> impl Iterator<Item = (&Witness, &[Id])> {
        self.entries.iter().filter_map(|entry| match &entry.action {
            Action::Read { ids, is_atomic: true } => Some((&entry.at, &**ids)),
            _ => None,
        })
    }

    fn confirm_by_final_reads(&mut self, finals: Finals) {
        let reads =
            self.entries.iter().enumerate().filter_map(|(entry, Entry { at, action })| match action {
                Action::Read { ids, .. } => Some((at, (entry, ids))),
                _ => None,
            });
        for (_, (entry, ids)) in finals.binding(reads) {
            for id in ids {
                let confirmed = self.elements[*id].confirmed.get_or_insert(entry);
                *confirmed = entry.min(*confirmed);
            }
        }
    }

    /// Whether a write was acknowledged too late for the last binding read to show its loss.
    fn has_unchecked_write(&self, binding: &[(&Witness, &[Id])]) -> bool {
        let Some((last, ids)) = binding.last() else { return false };
        let mut members = Members::new(self.elements.len());
        members.select(ids);
        self.entries.iter().filter(|entry| !entry.at.precedes(last)).any(|entry| match entry.action {
            Action::Add(id, Status::Ok) => !members.contains(id),
            Action::Remove(id, Status::Ok) => members.contains(id),
            _ => false,
        })
    }

    /// Returns the writes of each reused element, by its index.
    fn writes_of_reused(&self) -> FxHashMap<usize, Vec<Write<'_>>> {
        let mut writes: FxHashMap<usize, Vec<Write<'_>>> = FxHashMap::default();
        for Entry { at, action } in &self.entries {
            let (Action::Add(id, status) | Action::Remove(id, status)) = action else { continue };
            let element = &self.elements[*id];
            let Some((add, remove)) = element.add.zip(element.remove) else { continue };
            if *status != Status::Failed && (element.is_added_twice || self.at(remove).precedes(self.at(add)))
            {
                let is_add = matches!(action, Action::Add(..));
                writes.entry(id.index()).or_default().push(Write { at, is_add });
            }
        }
        writes
    }

    /// Returns whichever was invoked first: `other`, or the operation `at` that is being added.
    fn earlier(&self, other: Option<usize>, at: &Witness) -> Option<usize> {
        other.filter(|other| self.at(*other).invoked_ns < at.invoked_ns).or(Some(self.entries.len()))
    }

    fn note_add(&mut self, op: &Op, at: &Witness) -> Id {
        let (id, entry) = (self.elements.id(&op.argument), self.entries.len());
        let first = self.earlier(self.elements[id].add, at);
        let element = &mut self.elements[id];
        if op.status == Status::Failed {
            element.failed_add = Some(entry);
        } else {
            element.is_added_twice |= element.add.is_some();
            element.add = first;
            element.confirmed = element.confirmed.or(op.ok().map(|_| entry));
        }
        id
    }

    fn note_remove(&mut self, op: &Op, at: &Witness) -> Id {
        let (id, entry) = (self.elements.id(&op.argument), self.entries.len());
        let first = self.earlier(self.elements[id].remove, at);
        let is_after_add = self.elements[id].confirmed.is_some_and(|proof| self.at(proof).precedes(at));
        let element = &mut self.elements[id];
        if op.status != Status::Failed {
            element.remove = first;
            element.removed = element.removed.or(op.ok().filter(|_| is_after_add).map(|_| entry));
        }
        id
    }

    fn may_be_removed(&self, id: Id, read: &Witness) -> bool {
        self.elements[id].remove.is_some_and(|remove| !read.precedes(self.at(remove)))
    }

    /// Replays what one observer learns from `entries`, and reports each read that contradicts it, once.
    fn follow(
        &self,
        entries: impl Iterator<Item = usize>,
        observer: Observer,
        view: &mut View,
        mut report: impl FnMut(Miss),
    ) {
        for entry in entries {
            match &self.entries[entry].action {
                Action::Add(id, Status::Ok) => view.learn_present(*id, entry),
                Action::Remove(id, Status::Ok) if observer == Observer::Writers => {
                    let (added, _) = view.proofs[id.index()];
                    if added.is_some_and(|add| self.at(add).precedes(self.at(entry))) {
                        view.learn_removed(*id, entry);
                    }
                }
                Action::Remove(id, Status::Ok) if self.elements[*id].removed == Some(entry) => {
                    view.learn_removed(*id, entry);
                }
                Action::Read { ids, is_atomic } => {
                    let is_dated = observer == Observer::Everyone && *is_atomic;
                    let later_add = if is_dated { self.latest_add(entry, ids) } else { None };
                    if let Some(miss) = self.contradiction(entry, ids, later_add, observer, view) {
                        report(miss);
                    }
                    if observer != Observer::Writers {
                        for id in ids.iter().filter(|id| self.elements[**id].add.is_some()) {
                            view.learn_present(*id, entry);
                        }
                    }
                }
                _ => {}
            }
        }
        view.live.clear();
        view.learned.drain(..).for_each(|id| view.proofs[id.index()] = (None, None));
    }

    /// Returns the last add that began during a read that has its element. An atomic read happened after that.
    fn latest_add(&self, read: usize, ids: &[Id]) -> Option<usize> {
        let during = self.at(read).invoked_ns..self.at(read).returned_ns;
        let adds = ids.iter().filter_map(|id| self.elements[*id].add);
        adds.filter(|add| during.contains(&self.at(*add).invoked_ns))
            .max_by_key(|add| self.at(*add).invoked_ns)
    }

    /// Compares a read with the view. Each element that this visits is in the read, was learned during it, or
    /// leaves `live`, so the cost does not grow with the size of the set.
    fn contradiction(
        &self,
        read: usize,
        ids: &[Id],
        later_add: Option<usize>,
        observer: Observer,
        view: &mut View,
    ) -> Option<Miss> {
        let (at, start) = (self.at(read), self.at(later_add.unwrap_or(read)));
        let miss = |id, proof, is_present| {
            let later_add = later_add.filter(|_| !self.at(proof).precedes(at));
            Miss { read, id, proof, is_present, later_add }
        };
        view.members.select(ids);
        let mut position = 0;
        while let Some(&id) = view.live.get(position) {
            let proof = view.proofs[id.index()].0.expect("a live element is known");
            if view.members.contains(id) || !self.at(proof).precedes(start) {
                position += 1;
            } else if self.may_be_removed(id, at) {
                if observer != Observer::Writers {
                    view.learn_removed(id, read);
                }
                view.live.swap_remove(position);
            } else {
                return Some(miss(id, proof, false));
            }
        }
        ids.iter().find_map(|&id| {
            let proof = view.proofs[id.index()].1?;
            let is_gone = self.at(proof).precedes(start) && !self.elements[id].is_added_twice;
            is_gone.then(|| miss(id, proof, true))
        })
    }

    fn report_miss(&self, kind: &'static str, miss: &Miss, findings: &mut Findings) {
        let (read, proof) = (self.at(miss.read), self.at(miss.proof));
        let later_add = miss.later_add.map(|add| self.at(add));
        findings.violation(kind, &[read, proof, later_add.unwrap_or(read)], || {
            let action = match (&self.entries[miss.proof].action, miss.is_present) {
                (Action::Add(..), _) => "added",
                (Action::Remove(..), _) => "removed",
                (Action::Read { .. }, false) => "read",
                (Action::Read { .. }, true) => "found removed",
            };
            let (verb, name) = (if miss.is_present { "has" } else { "lacks" }, self.elements.name(miss.id));
            let dated = later_add.map_or_else(String::new, |add| {
                format!(" the add {add} began, and the read has that add's element")
            });
            format!("the read {read} {verb} {name}, which {proof} had {action} before{dated}")
        });
    }

    /// Checks that of any two atomic reads one includes the other, apart from elements that may be removed.
    fn check_chain(&self, members: &mut Members, findings: &mut Findings) {
        let is_kept = |id: &&Id| self.elements[**id].remove.is_none() && self.elements[**id].add.is_some();
        let mut reads = Vec::from_iter(self.atomic_reads());
        reads.sort_by_cached_key(|(_, ids)| ids.iter().filter(is_kept).count());
        for ((smaller, smaller_ids), (larger, larger_ids)) in reads.iter().zip(reads.iter().skip(1)) {
            members.select(larger_ids);
            let Some(one) = smaller_ids.iter().filter(is_kept).find(|id| !members.contains(**id)) else {
                continue;
            };
            members.select(smaller_ids);
            let other = larger_ids.iter().filter(is_kept).find(|id| !members.contains(**id));
            let other = other.expect("the larger read has an element of its own");
            findings.violation("incomparable reads", &[larger, smaller], || {
                let [one, other] = self.elements.names([*one, *other]);
                format!(
                    "the read {larger} has {other} without {one}, but {smaller} has {one} without {other}"
                )
            });
        }
    }

    /// Checks that an atomic read with an element also has those that the same process added before it.
    fn check_add_order(&self, members: &mut Members, findings: &mut Findings) {
        let mut latest: FxHashMap<u32, Id> = FxHashMap::default();
        let mut previous: Vec<Option<Id>> = vec![None; self.elements.len()];
        for Entry { at, action } in &self.entries {
            if let Action::Add(id, status @ (Status::Ok | Status::Unknown)) = action
                && !self.elements[*id].is_added_twice
            {
                previous[id.index()] = latest.get(&at.client).copied();
                if *status == Status::Ok && self.elements[*id].remove.is_none() {
                    latest.insert(at.client, *id);
                }
            }
        }
        for (read, ids) in self.atomic_reads() {
            members.select(ids);
            let mut pairs = ids.iter().filter_map(|id| Some([previous[id.index()]?, *id]));
            let Some(pair) = pairs.find(|[earlier, _]| !members.contains(*earlier)) else { continue };
            let [first, second] = pair.map(|id| self.at(self.elements[id].add.expect("both were added")));
            findings.violation("reordered adds", &[read, first, second], || {
                let [earlier, later] = self.elements.names(pair);
                format!(
                    "the read {read} has {later} from {second}, but lacks the earlier {earlier} from {first}"
                )
            });
        }
    }

    /// Adds the elements that were never removed to the statistics.
    fn measure(&self, is_lost: &[bool], statistics: &mut SetStatistics) {
        statistics.lost += is_lost.iter().filter(|is_lost| **is_lost).count();
        let stable = self.elements.iter().filter(|(id, element)| {
            let is_added = element.add.or(element.failed_add).is_some();
            is_added && element.first_read.is_some() && element.remove.is_none() && !is_lost[id.index()]
        });
        let mut not_missed = Vec::from_iter(stable.filter_map(|(id, it)| Some((id, self.at(it.confirmed?)))));
        statistics.stable += not_missed.len();
        let mut reads = Vec::from_iter(self.reads());
        reads.sort_by_key(|(read, _)| read.invoked_ns);
        let mut members = Members::new(self.elements.len());
        for (read, ids) in reads.into_iter().rev() {
            members.select(ids);
            for (_, confirmed) in not_missed.extract_if(.., |(id, _)| !members.contains(*id)) {
                statistics.stale += usize::from(confirmed.precedes(read));
                statistics
                    .stable_latencies_ms
                    .push(read.invoked_ns.saturating_sub(confirmed.returned_ns) / 1_000_000);
            }
        }
        statistics.stable_latencies_ms.extend(not_missed.iter().map(|_| 0));
    }
}

impl<'a> Write<'a> {
    /// Returns the write of an element that a read must show: it ended before the read, and began after all opposite
    /// writes that the read may have seen.
    fn standing(writes: &[Write<'a>], read: &Witness) -> Option<Write<'a>> {
        let ended = writes.iter().filter(|write| write.at.precedes(read));
        let last = *ended.max_by_key(|write| write.at.invoked_ns)?;
        let mut opposite = writes.iter().filter(|write| write.is_add != last.is_add);
        opposite.all(|write| write.at.precedes(last.at) || read.precedes(write.at)).then_some(last)
    }
}

impl View {
    fn learn_present(&mut self, id: Id, proof: usize) {
        if let (confirmed @ None, None) = &mut self.proofs[id.index()] {
            *confirmed = Some(proof);
            self.learned.push(id);
            self.live.push(id);
        }
    }

    fn learn_removed(&mut self, id: Id, proof: usize) {
        self.proofs[id.index()].1.get_or_insert(proof);
        self.learned.push(id);
    }
}

impl Members {
    fn new(elements: usize) -> Members {
        Members { stamps: vec![0; elements], current: 0 }
    }

    fn select(&mut self, ids: &[Id]) {
        self.current += 1;
        ids.iter().for_each(|id| self.stamps[id.index()] = self.current);
    }

    fn contains(&self, id: Id) -> bool {
        self.stamps[id.index()] == self.current
    }
}
