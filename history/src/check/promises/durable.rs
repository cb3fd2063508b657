//! The rules of the promises `acknowledged` and `durable` for one key.
//!
//! An observation *misses* an update if the update had taken effect before the observation began, and came
//! after every update that can have left the observed base. A read that misses an update is stale, which is
//! permitted. A final read or a successful compare-and-set that misses one proves that the update was lost.
//! Where values repeat, a rule is broken only if every choice of their writers breaks it.

use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};

use super::findings::{Findings, Kind, describe_observation};
use super::key::{INITIAL, Key, NEVER, Observation, Origin, Parse, Role, TextId, Update, UpdateId, shifted};
use crate::check::explain::append::composable_prefix;
use crate::cold_sort::ColdSort;
use crate::display::{Excerpts, SHOWN_CHARS_MAX, from_node, quoted};
use crate::operation::{ClientId, Operation};

/// Which reads show the state of the system after it has healed.
#[derive(Clone, Copy)]
pub(crate) enum FinalReads<'a> {
    /// Those invoked at or after this time.
    From(u64),
    /// Those invoked at these times, which ascend.
    Marked(&'a [u64]),
    /// The last read of each key, if it began after the key's acknowledged updates had ended.
    Last,
}

/// The result for one key.
pub(super) struct Checked<'a> {
    pub(super) findings: Findings,
    /// The last final read from each node.
    pub(super) final_reads: Vec<&'a Observation<'a>>,
    /// Whether the last of them returned after all acknowledged updates had taken effect.
    pub(super) has_final_read: bool,
    /// Whether a value had too many parses to be checked.
    pub(super) is_ambiguous: bool,
}

pub(super) fn check<'a>(key: &'a Key<'a>, final_reads: FinalReads<'_>) -> Checked<'a> {
    let mut checker = Checker::new(key, |update| update.effective_ns);
    let replicas = replicas(key, final_reads);
    // A compare-and-set that missed an update explains the loss better than the value that it left at the end.
    let inherited = checker.check_final_reads(&replicas);
    checker.check_replacements();
    key.observations.iter().for_each(|seen| checker.check_observation(seen));
    let final_reads = Vec::from_iter(replicas.iter().map(|replica| replica.read));
    if let Some(last) = final_reads.last() {
        inherited.into_iter().for_each(|update| checker.report_lost_at_end(update, last));
    }
    let has_final_read = final_reads.last().is_some_and(|last| {
        let mut acknowledged = key.updates.iter().filter(|update| update.acknowledged_ns != NEVER);
        acknowledged.all(|update| update.effective_ns <= last.returned_ns)
    });
    Checked {
        findings: checker.findings,
        final_reads,
        has_final_read,
        is_ambiguous: key.texts.iter().any(|text| matches!(text.origin, Origin::Ambiguous)),
    }
}

/// Returns the reads and failed comparisons that miss an update which was acknowledged before they began, each with
/// such an update.
pub(super) fn reads_missing_acknowledged_updates<'a>(
    key: &'a Key<'a>,
) -> Vec<(&'a Observation<'a>, UpdateId)> {
    let mut checker = Checker::new(key, |update| update.acknowledged_ns);
    let reads = key.observations.iter().filter(|seen| seen.role.may_be_stale());
    reads.filter_map(|read| Some((read, checker.missed(read)?))).collect()
}

/// The latest writes of a value that say how fresh a read of it is. Some values are written very often.
const WRITERS_COMPARED: usize = 16;

/// The last final read from one node.
struct Replica<'a> {
    read: &'a Observation<'a>,
    /// The time since which the node's final reads have returned this value.
    since_ns: u64,
}

/// Returns the final state of each node, in the order of the reads.
fn replicas<'a>(key: &'a Key<'a>, final_reads: FinalReads<'_>) -> Vec<Replica<'a>> {
    let mut reads = Vec::from_iter(key.observations.iter().filter(|seen| seen.role == Role::Read));
    // Of the reads that began at one time, the freshest may have been the last, whatever the order of the file.
    let freshness = |read: &Observation<'_>| {
        let parse = key.parses(read.text).first()?;
        let writers = key.texts[parse.base].writers.iter().rev().take(WRITERS_COMPARED);
        let acknowledged_ns = writers.map(|&writer| key.updates[writer].acknowledged_ns).max();
        Some((acknowledged_ns, parse.pieces.len(), key.texts[read.text].text))
    };
    for tied in reads.chunk_by_mut(|one, other| one.invoked_ns == other.invoked_ns) {
        tied.sort_by_cached_key(|read| freshness(read));
    }
    let mut reads = reads.into_iter();
    let reads: Vec<&Observation<'_>> = match final_reads {
        FinalReads::From(from_ns) => reads.filter(|read| read.invoked_ns >= shifted(from_ns)).collect(),
        FinalReads::Marked(times) => {
            reads.filter(|read| times.binary_search(&read.operation.invoked_ns).is_ok()).collect()
        }
        FinalReads::Last => {
            let acknowledged = key.updates.iter().map(|update| update.acknowledged_ns);
            let ended_ns = acknowledged.filter(|&time_ns| time_ns != NEVER).max();
            Vec::from_iter(reads.next_back().filter(|read| Some(read.invoked_ns) > ended_ns))
        }
    };
    let mut replicas: BTreeMap<(Option<&str>, Option<ClientId>), Replica<'_>> = BTreeMap::new();
    for read in reads {
        let Operation { node, client, .. } = read.operation;
        // Jepsen does not record nodes, but binds each process to one.
        let client = (node.is_none() && matches!(final_reads, FinalReads::Marked(_))).then_some(*client);
        let since_ns = read.returned_ns;
        let replica = replicas.entry((node.as_deref(), client)).or_insert(Replica { read, since_ns });
        let is_unchanged = replica.read.text == read.text;
        *replica = Replica { read, since_ns: if is_unchanged { replica.since_ns } else { since_ns } };
    }
    let mut replicas: Vec<Replica<'_>> = replicas.into_values().collect();
    replicas.cold_sort_by_key(|replica| replica.read.invoked_ns);
    replicas
}

struct Checker<'a> {
    key: &'a Key<'a>,
    /// The time by which [`Checker::missed`] takes an update to have taken effect.
    effective_ns: fn(&Update<'_>) -> u64,
    /// For each writer, the latest time at which it or an earlier writer of the same base took effect. The same
    /// holds for the appends of a piece.
    latest_ns: Vec<u64>,
    /// The times by which writers had taken effect, in ascending order, each with the last invoked writer so far.
    overwrites: Vec<(u64, UpdateId)>,
    /// The appends that are known to have taken effect, in that order.
    appends: Vec<UpdateId>,
    /// How often each piece occurs in the parse at hand.
    uses: Vec<usize>,
    /// The updates that have been reported as lost.
    lost: FxHashSet<UpdateId>,
    findings: Findings,
}

impl<'a> Checker<'a> {
    fn new(key: &'a Key<'a>, effective_ns: fn(&Update<'_>) -> u64) -> Self {
        let mut latest_ns = vec![0; key.updates.len()];
        for writers in key.texts.iter().flat_map(|text| [&text.writers, &text.appenders]) {
            let mut time_ns = 0;
            for &writer in writers {
                time_ns = effective_ns(&key.updates[writer]).max(time_ns);
                latest_ns[writer] = time_ns;
            }
        }
        let (mut overwrites, mut appends) = (Vec::new(), Vec::new());
        for (id, update) in key.updates.iter().enumerate() {
            if update.is_append && effective_ns(update) != NEVER {
                appends.push(id);
            } else if effective_ns(update) != NEVER {
                overwrites.push((effective_ns(update), id));
            }
        }
        appends.sort_by_key(|&id| effective_ns(&key.updates[id]));
        overwrites.sort_unstable();
        for index in 1..overwrites.len() {
            overwrites[index].1 = overwrites[index].1.max(overwrites[index - 1].1);
        }
        let (uses, lost, findings) = (vec![0; key.texts.len()], FxHashSet::default(), Findings::default());
        Checker { key, effective_ns, latest_ns, overwrites, appends, uses, lost, findings }
    }

    fn check_observation(&mut self, seen: &'a Observation<'a>) {
        let (key, culprit) = (self.key, seen.operation);
        let describe = |excerpts: &Excerpts<'_>| {
            format!("on {}, {}", key.name, describe_observation(key, seen, excerpts))
        };
        match &key.texts[seen.text].origin {
            Origin::Unobserved | Origin::Ambiguous => {}
            Origin::Phantom => {
                self.findings.violation(Kind::Phantom, [culprit], || {
                    format!("{}, which nobody wrote", describe(&phantom_excerpts(key, seen)))
                });
            }
            Origin::Refused(refused) => {
                self.findings.violation(Kind::FailedWriteVisible, [culprit, *refused], || {
                    let excerpts = Excerpts::of(&[culprit, refused]);
                    format!(
                        "{}, although {} had failed",
                        describe(&excerpts),
                        excerpts.describe_call(refused, &key.notation)
                    )
                });
            }
            Origin::Duplicated(piece) => {
                let text = &key.texts[*piece];
                let appends = text.appenders.iter().filter_map(|&id| key.updates[id].operation);
                self.findings.violation(Kind::DuplicateAppend, [culprit].into_iter().chain(appends), || {
                    let piece = text.text.unwrap_or_default();
                    let describe = describe(&Excerpts::naming(&[culprit], piece));
                    format!("{describe}, which holds {} more often than it was appended", quoted(piece))
                });
            }
            Origin::Parses(parses) if possible_parses(key, seen).next().is_none() => {
                let source = self.operation(parses[0].newest);
                self.findings.violation(Kind::FutureRead, [culprit, source], || {
                    let (excerpts, time) =
                        (Excerpts::of(&[culprit, source]), key.notation.moment(source.invoked_ns));
                    format!(
                        "{}, before {} began at {time}",
                        describe(&excerpts),
                        excerpts.describe_call(source, &key.notation)
                    )
                });
            }
            Origin::Parses(_) => match (self.missed(seen), seen.role) {
                (None, _) => {}
                (Some(_), Role::Read) => self.findings.permit("stale read", culprit),
                (Some(_), Role::Comparison) => self.findings.permit("stale comparison", culprit),
                (Some(update), Role::Replaced | Role::Rewritten) => {
                    self.report_lost(update, seen, |excerpts| {
                        format!(
                            "but afterwards {}, as if it had never happened",
                            describe_observation(key, seen, excerpts)
                        )
                    });
                }
            },
        }
    }

    /// Checks that no value was replaced more often than it was written.
    fn check_replacements(&mut self) {
        let key = self.key;
        let mut replacements: FxHashMap<TextId, (usize, &Observation<'_>)> = FxHashMap::default();
        for seen in key.observations.iter().filter(|seen| seen.role == Role::Replaced) {
            let Some(parse) = key.sole_parse(seen.text) else { continue };
            let writes = key.texts[parse.base].writers.len();
            let (count, last) = replacements.entry(seen.text).or_insert((0, seen));
            let (earlier, later) = (std::mem::replace(last, seen).operation, seen.operation);
            *count += 1;
            if *count <= writes {
                continue;
            }
            let is_earlier = |id: &UpdateId| key.updates[*id].operation.is_some_and(|it| it.id == earlier.id);
            let first = key.updates.partition_point(|update| update.invoked_ns < shifted(earlier.invoked_ns));
            if (first..key.updates.len()).find(is_earlier).is_none_or(|update| self.lost.insert(update)) {
                self.findings.violation(Kind::LostWrite, [later, earlier], || {
                    let excerpts = Excerpts::of(&[earlier, later]);
                    let (one, other) = (
                        excerpts.describe_call(earlier, &key.notation),
                        excerpts.describe_call(later, &key.notation),
                    );
                    format!("on {}, {one} and {other} both succeeded, so one of them was lost", key.name)
                });
            }
        }
    }

    /// Returns, without reporting them, the lost updates that a compare-and-set had missed before.
    fn check_final_reads(&mut self, replicas: &[Replica<'a>]) -> Vec<UpdateId> {
        let Some(last) = replicas.last().map(|replica| replica.read) else { return Vec::new() };
        let key = self.key;
        let is_unanimous = replicas.iter().all(|replica| replica.read.text == last.text);
        let replicas = if is_unanimous { &replicas[replicas.len() - 1..] } else { replicas };
        let missing: Vec<Vec<UpdateId>> = replicas.iter().map(|replica| self.missing(replica.read)).collect();
        let differing = || (0..replicas.len()).filter(|&index| replicas[index].read.text != last.text);
        let lost = missing[replicas.len() - 1]
            .iter()
            .filter(|update| differing().all(|index| missing[index].binary_search(update).is_ok()));
        let writer = key.sole_parse(last.text).and_then(|parse| key.sole_writer(parse.base));
        let (inherited, direct): (Vec<UpdateId>, _) = lost.partition(|&&update| {
            writer.is_some_and(|writer| key.updates[update].effective_ns < key.updates[writer].invoked_ns)
        });
        direct.into_iter().for_each(|update| self.report_lost_at_end(update, last));
        self.check_convergence(replicas, &missing);
        inherited
    }

    fn report_lost_at_end(&mut self, id: UpdateId, last: &'a Observation<'a>) {
        let (key, update) = (self.key, &self.key.updates[id]);
        let is_older = possible_parses(key, last)
            .all(|parse| self.times_ns(parse, last).all(|time_ns| time_ns < update.invoked_ns));
        self.report_lost(id, last, |excerpts| {
            let (node, time) = (from_node(last.operation), key.notation.moment(last.operation.invoked_ns));
            let read = format!("the final read{node} at {time}");
            match key.texts[last.text].text.map(|value| excerpts.quoted(value)) {
                _ if update.is_append => format!("but is missing from {read}"),
                Some(value) if is_older => format!("but {read} returned the older value {value}"),
                Some(value) => format!("but {read} returned {value}, as if it had never happened"),
                None => format!("but {read} found the key absent"),
            }
        });
    }

    /// `missing` holds the updates that each replica misses.
    fn check_convergence(&mut self, replicas: &[Replica<'a>], missing: &[Vec<UpdateId>]) {
        let key = self.key;
        let is_missing = |index: usize, update: &UpdateId| missing[index].binary_search(update).is_ok();
        let pairs = (0..replicas.len()).flat_map(|one| (0..replicas.len()).map(move |other| (one, other)));
        let pairs: Vec<(usize, usize)> =
            pairs.filter(|&(one, other)| replicas[one].read.text != replicas[other].read.text).collect();
        let lagging = pairs.iter().find_map(|&(one, other)| {
            Some((one, other, Some(*missing[one].iter().find(|update| !is_missing(other, update))?)))
        });
        let unexplained = pairs.iter().find(|&&(one, other)| {
            !self.may_follow(&replicas[one], &replicas[other])
                && !self.may_follow(&replicas[other], &replicas[one])
        });
        let Some((one, other, update)) = lagging.or(unexplained.map(|&(one, other)| (one, other, None)))
        else {
            return;
        };
        let (one, other, update) =
            (replicas[one].read, replicas[other].read, update.map(|id| self.operation(id)));
        self.findings.violation(
            Kind::DivergentReplicas,
            [one.operation, other.operation].into_iter().chain(update),
            || {
                let excerpts =
                    Excerpts::of(&[one.operation, other.operation, update.unwrap_or(one.operation)]);
                let difference = update.map_or_else(String::new, |update| {
                    format!(", which misses {}", excerpts.describe_call(update, &key.notation))
                });
                let mut reads = [(other, ""), (one, difference.as_str())];
                reads.cold_sort_by_key(|(read, _)| read.invoked_ns);
                let [first, second] =
                    reads.map(|(read, rest)| describe_observation(key, read, &excerpts) + rest);
                format!("the final reads of {} disagree: {first}, but {second}", key.name)
            },
        );
    }

    fn report_lost(
        &mut self,
        id: UpdateId,
        seen: &Observation<'_>,
        consequence: impl FnOnce(&Excerpts<'_>) -> String,
    ) {
        if !self.lost.insert(id) {
            return;
        }
        let (key, lost) = (self.key, self.operation(id));
        // The read that proves that an update without an acknowledgement took effect.
        let is_acknowledged = key.updates[id].acknowledged_ns < seen.invoked_ns;
        let is_proof =
            |other: &&Observation<'_>| !is_acknowledged && other.returned_ns == key.updates[id].effective_ns;
        let proof = std::iter::once_with(|| key.observations.iter().find(is_proof)).flatten();
        let operations = [seen.operation, lost].into_iter().chain(proof.map(|proof| proof.operation));
        self.findings.violation(Kind::LostWrite, operations, || {
            let seen_at = key.notation.moment(key.updates[id].effective_ns - 1);
            let timing = match lost.answered_ns() {
                Some(time_ns) if is_acknowledged => {
                    format!("was acknowledged at {}", key.notation.moment(time_ns))
                }
                Some(_) => format!("was read at {seen_at}, before it was acknowledged"),
                None => format!("was never acknowledged, yet it was read at {seen_at}"),
            };
            let excerpts = Excerpts::of(&[seen.operation, lost]);
            format!(
                "on {}, {} {timing}, {}",
                key.name,
                excerpts.describe_call(lost, &key.notation),
                consequence(&excerpts)
            )
        });
    }

    /// Returns an update that an observation misses.
    fn missed(&mut self, seen: &'a Observation<'a>) -> Option<UpdateId> {
        let before = self.overwrites.partition_point(|&(time_ns, _)| time_ns < seen.invoked_ns);
        let (_, newest) = self.overwrites[before - 1];
        let mut missed = None;
        for parse in possible_parses(self.key, seen) {
            let written_ns = self.written_ns(parse, seen);
            missed = Some(match self.key.updates[newest].invoked_ns > written_ns {
                true => newest,
                false => self.missing_appends(parse, written_ns, None, seen, 1).pop()?,
            });
        }
        missed
    }

    /// Returns all updates that a read misses, in ascending order. Unlike [`Checker::missed`], this follows
    /// chains of compare-and-sets, between whose links no other write fits.
    fn missing(&mut self, read: &'a Observation<'a>) -> Vec<UpdateId> {
        let key = self.key;
        let of_parse = |parse: &Parse| {
            let (writer, written_ns) = (key.sole_writer(parse.base), self.written_ns(parse, read));
            let (mut ancestors, mut chain_ns, mut link) = (FxHashSet::default(), written_ns, writer);
            while let Some(id) = link.filter(|&id| ancestors.insert(id)) {
                (chain_ns, link) = (chain_ns.min(key.updates[id].effective_ns), key.updates[id].parent);
            }
            let descendants = self.descendants(writer);
            let mut missing = self.missing_appends(parse, written_ns, writer, read, usize::MAX);
            missing.extend((0..key.updates.len()).filter(|id| {
                let update = &key.updates[*id];
                let is_later = update.invoked_ns > chain_ns || descendants.contains(id);
                is_later
                    && !update.is_append
                    && update.effective_ns < read.invoked_ns
                    && !ancestors.contains(id)
            }));
            missing.sort_unstable();
            missing
        };
        possible_parses(key, read).map(of_parse).min_by_key(Vec::len).unwrap_or_default()
    }

    /// Returns the compare-and-sets that replaced the value of `writer`, directly or not.
    fn descendants(&self, writer: Option<UpdateId>) -> FxHashSet<UpdateId> {
        let links = self.key.updates.iter().enumerate().filter(|(_, update)| !update.is_append);
        let mut links: Vec<_> = links.filter_map(|(id, update)| Some((update.parent?, id))).collect();
        links.sort_unstable();
        let (mut descendants, mut pending) = (FxHashSet::default(), Vec::from_iter(writer));
        while let Some(parent) = pending.pop() {
            let rest = &links[links.partition_point(|link| link.0 < parent)..];
            let children = rest.iter().take_while(|link| link.0 == parent).map(|link| link.1);
            pending.extend(children.filter(|&child| descendants.insert(child)));
        }
        descendants
    }

    /// Returns up to `limit` appends that a parse lacks, although they took effect before the observation, and
    /// either began after `written_ns` or were seen on the value of `writer`.
    fn missing_appends(
        &mut self,
        parse: &Parse,
        written_ns: u64,
        writer: Option<UpdateId>,
        seen: &Observation<'_>,
        limit: usize,
    ) -> Vec<UpdateId> {
        let updates = &self.key.updates;
        let effective_ns = self.effective_ns;
        parse.pieces.iter().for_each(|&piece| self.uses[piece] += 1);
        let from_ns = if writer.is_some() { 0 } else { written_ns };
        let start = self.appends.partition_point(|&id| effective_ns(&updates[id]) < from_ns);
        let mut missing = Vec::new();
        for &id in &self.appends[start..] {
            let update = &updates[id];
            if effective_ns(update) >= seen.invoked_ns || missing.len() == limit {
                break;
            }
            if update.invoked_ns > written_ns || (writer.is_some() && update.parent == writer) {
                match &mut self.uses[update.text] {
                    0 => missing.push(id),
                    uses => *uses -= 1,
                }
            }
        }
        parse.pieces.iter().for_each(|&piece| self.uses[piece] = 0);
        missing
    }

    /// Whether updates that took effect after one final read began explain the value of another.
    fn may_follow(&self, earlier: &Replica<'a>, later: &Replica<'a>) -> bool {
        let (key, start_ns) = (self.key, earlier.read.invoked_ns);
        let is_late = |piece: &TextId| {
            key.texts[*piece].appenders.iter().any(|&id| key.updates[id].effective_ns >= start_ns)
        };
        let follows = |old: &Parse, new: &Parse| {
            let is_rewritten = (new.base != old.base || key.sole_writer(new.base).is_none())
                && self.written_ns(new, later.read) >= start_ns;
            let added = new.pieces.strip_prefix(old.pieces.as_slice()).filter(|_| new.base == old.base);
            is_rewritten || added.is_some_and(|added| added.iter().all(is_late))
        };
        let (old, new) = (key.parses(earlier.read.text), key.parses(later.read.text));
        // A value without a parse is reported for that reason.
        old.is_empty()
            || new.is_empty()
            || (start_ns <= later.since_ns && old.iter().any(|old| new.iter().any(|new| follows(old, new))))
    }

    /// Returns the latest time at which the base of an observed value can have been written. It precedes its pieces.
    fn written_ns(&self, parse: &Parse, seen: &Observation<'_>) -> u64 {
        match self.key.sole_writer(parse.base) {
            Some(INITIAL) => 0,
            _ => self.times_ns(parse, seen).min().expect("a value has a base"),
        }
    }

    /// Returns the latest time at which each part of an observed value can have taken effect.
    fn times_ns(&self, parse: &Parse, seen: &Observation<'_>) -> impl Iterator<Item = u64> {
        let Key { texts, updates, .. } = self.key;
        let appenders = parse.pieces.iter().map(|&piece| &texts[piece].appenders);
        std::iter::once(&texts[parse.base].writers).chain(appenders).map(|sources| {
            let invoked = sources.partition_point(|&id| updates[id].invoked_ns <= seen.returned_ns);
            self.latest_ns[sources[invoked.saturating_sub(1)]]
        })
    }

    fn operation(&self, id: UpdateId) -> &'a Operation {
        self.key.updates[id].operation.expect("the initial state precedes every operation")
    }
}

/// Shortens a phantom value around the offset from which no updates explain it.
fn phantom_excerpts<'a>(key: &Key<'a>, seen: &Observation<'_>) -> Excerpts<'a> {
    let texts = |is_append: bool| {
        let updates = key.updates.iter().filter(|update| update.is_append == is_append);
        Vec::from_iter(updates.filter_map(|update| key.texts[update.text].text))
    };
    let value = key.texts[seen.text].text.unwrap_or_default();
    Excerpts::new([value, composable_prefix(value, &texts(false), &texts(true))], "", SHOWN_CHARS_MAX)
}

/// Returns the parses whose updates were all invoked before the observation returned.
fn possible_parses<'a>(key: &'a Key<'a>, seen: &'a Observation<'a>) -> impl Iterator<Item = &'a Parse> {
    key.parses(seen.text).iter().filter(|parse| key.updates[parse.newest].invoked_ns <= seen.returned_ns)
}
