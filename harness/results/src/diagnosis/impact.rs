//! Decides what the anomalies of a key-value history did to the data, and puts the gravest first.
//!
//! The checker of linearizability reports where a key first went wrong, and at that point a lost write looks like a
//! stale read. Only the rest of the history tells them apart. If the write can be followed, the headline, the
//! diagnosis and the counterexample are all built from that one `Trace`.

use ordeal_history::check::{Violation, check_durability};
use ordeal_history::{Call, History, OpId, Operation};

use super::fault_context::FaultContext;
use super::interval::Scope;
use super::mentions::Subject;
use super::object_trace::ObjectTrace;
use super::trace::{Trace, affected, end_ns, final_reads};
use crate::artifacts::{AnomalyRecord, Effect, FaultSpan, Observation, Summary};
use crate::verdict::check::{
    DIVERGENT, LOST_UPDATE, LOST_WRITE, MISSES, NON_MONOTONIC, faults_around, full_stop, is_stale,
    named_record,
};

/// The transactions of an anomaly that are compared. Each pair takes a pass over the history.
const TRACED_MAX: usize = 4;

/// The effect of the gravest anomaly.
#[derive(Debug, Clone)]
pub struct Impact {
    /// That anomaly.
    pub(crate) lead: AnomalyRecord,
    /// The operations of the checker's anomaly that `lead` stands for.
    pub(crate) origin: Vec<u64>,
    /// When the faults that its sentence names began.
    pub(crate) fault_starts_ns: Vec<u64>,
    /// The terms to search for in the logs.
    pub(crate) subject: Subject,
    pub(crate) effect: Option<Effect>,
    pub(crate) sentence: String,
    pub(crate) observations: Vec<Observation>,
    /// From the write until the first bad observation.
    pub(crate) window_ns: (u64, u64),
    /// The lost writes and divergent replicas of the whole history.
    pub(crate) lasting: Vec<Violation>,
}

impl Impact {
    /// Examines the `anomalies` of a history whose final reads began at `final_from_ns`, or `u64::MAX`. If a weaker
    /// promise than linearizability was checked, only its `violations` count as losses.
    pub(crate) fn of(
        anomalies: &[AnomalyRecord],
        violations: Option<&[Violation]>,
        history: &History,
        spans: &[FaultSpan],
        final_from_ns: u64,
    ) -> Option<Impact> {
        let first = anomalies.first()?;
        // Plain reads and writes show a loss only in the final reads.
        let is_plain = |it: &Operation| matches!(it.call, Call::Read | Call::Write(_) | Call::Delete);
        let can_show_loss = final_from_ns != u64::MAX || !history.operations.iter().all(is_plain);
        let mut lasting = match violations {
            _ if !can_show_loss => Vec::new(),
            Some(violations) => violations.to_vec(),
            None => check_durability(history, Some(final_from_ns)).violations,
        };
        lasting.retain(|violation| [LOST_WRITE, DIVERGENT].contains(&violation.kind));
        let find = |kind| lasting.iter().find(|violation| violation.kind == kind);
        let operation = |ids: &[u64], at: usize| history.operation(OpId(*ids.get(at)?));
        let trace = |ids: &[u64], write| {
            Trace::of(history, operation(ids, write)?, operation(ids, 0)?, final_from_ns)
        };
        let traced = |record: &AnomalyRecord| trace_of_miss(record, history, final_from_ns);
        let is_lost = |trace: &Trace<'_>| match trace.finals.is_empty() {
            true => trace.is_bypassed && trace.seen_again.is_none(),
            false => find(LOST_WRITE).is_some() && trace.finals.iter().all(|(_, misses)| *misses),
        };
        let candidates = anomalies.iter().filter(|_| can_show_loss);
        let losses = candidates.filter_map(|record| Some((record, traced(record).filter(is_lost)?)));
        let losses = losses.map(|(record, trace)| Impact::of_loss(trace, Some(record), spans));
        let impact = if let Some(loss) = losses.min_by_key(Impact::vagueness) {
            loss
        } else if let Some(violation) = find(LOST_WRITE) {
            match trace(&violation.operations, 1).filter(is_lost) {
                Some(trace) => Impact::of_loss(trace, None, spans),
                None => Impact::of_violation(violation, trace(&violation.operations, 1), history, spans),
            }
        } else if let Some(violation) = find(DIVERGENT) {
            let trace = trace(&violation.operations, 2).map(Trace::on_lagging_replica);
            Impact::of_violation(violation, trace, history, spans)
        } else {
            Impact::of_one(first, history, spans, final_from_ns)
        };
        Some(Impact { lasting, ..impact })
    }

    /// Examines an anomaly that is not the headline. Its sentence stands, and so do the faults that this names.
    pub(super) fn of_further(
        record: &AnomalyRecord,
        history: &History,
        spans: &[FaultSpan],
        final_from_ns: u64,
    ) -> Impact {
        let Impact { lead, fault_starts_ns, .. } = Impact::of_record(record, history, spans);
        Impact { lead, fault_starts_ns, ..Impact::of_one(record, history, spans, final_from_ns) }
    }

    /// Follows the write that one anomaly misses, if that is possible.
    fn of_one(record: &AnomalyRecord, history: &History, spans: &[FaultSpan], final_from_ns: u64) -> Impact {
        let operation = |at: usize| history.operation(OpId(*record.operations.get(at)?));
        let seen = || Trace::of_seen(history, operation(1)?, operation(0)?, final_from_ns);
        let trace =
            if record.kind == NON_MONOTONIC { seen() } else { trace_of_miss(record, history, final_from_ns) };
        // Any miss is a stale read, but the other kinds describe their culprit.
        match trace {
            Some(trace)
                if is_stale(&record.kind) || record.operations[0] == trace.first_miss.operation.id.0 =>
            {
                Impact::of_miss(&trace, record, spans)
            }
            _ => Impact::of_record(record, history, spans),
        }
    }

    /// Describes an anomaly that the history shows nothing more about than its own operations.
    pub(crate) fn of_record(record: &AnomalyRecord, history: &History, spans: &[FaultSpan]) -> Impact {
        let operations = || record.operations.iter().filter_map(|&id| history.operation(OpId(id)));
        let from_ns = operations().map(|it| it.invoked_ns).min().unwrap_or(record.at_ns);
        let until_ns = operations().map(end_ns).max().unwrap_or(record.at_ns);
        let faults = faults_around(&record.kind, &record.operations, history, spans);
        let subject = affected(&Vec::from_iter(operations()));
        Impact { subject, ..Impact::new(record.clone(), faults, (from_ns, until_ns)) }
    }

    /// Describes the violation of a set, a log, a queue or a counter whose value could be followed.
    pub(crate) fn of_object(
        violation: &Violation,
        trace: ObjectTrace,
        history: &History,
        spans: &[FaultSpan],
    ) -> Impact {
        let Violation { kind, sentence, operations, .. } = violation;
        let mut lead = named_record(kind, sentence, operations.clone(), history, &[]);
        let faults = FaultContext::within(&trace.interval, spans);
        lead.sentence = faults.after(&lead.sentence);
        let ObjectTrace { observations, subject, window_ns, .. } = trace;
        let effect = super::effect_of(kind);
        Impact { effect, observations, subject, ..Impact::new(lead, faults, window_ns) }
    }

    /// Puts its anomaly at the start of a list, in place of the checker's version of it.
    pub(crate) fn promote(&self, anomalies: &mut Vec<AnomalyRecord>) {
        let is_same =
            |it: &AnomalyRecord| it.operations.iter().take(2).eq(self.lead.operations.iter().take(2));
        let origin = || anomalies.iter().position(|it| it.operations == self.origin);
        if let Some(at) = anomalies.iter().position(is_same).or_else(origin) {
            anomalies.remove(at);
        }
        anomalies.insert(0, self.lead.clone());
        anomalies.truncate(Summary::ANOMALIES_MAX);
    }

    /// Returns the violations of the whole history that count beside the checker's anomalies.
    pub(crate) fn counted_violations(&self) -> impl Iterator<Item = &Violation> {
        self.lasting.iter().filter(|violation| [&*self.lead.kind, DIVERGENT].contains(&violation.kind))
    }

    /// Returns whether it outlasted the faults.
    pub(crate) fn is_lasting(&self) -> bool {
        matches!(self.effect, Some(Effect::Lost | Effect::Divergent))
    }

    /// Orders equally grave anomalies: the one with the fewest suspect faults points best at its cause, and then the earliest.
    pub(crate) fn vagueness(&self) -> (usize, u64) {
        (self.fault_starts_ns.len().max(1), self.window_ns.1)
    }

    fn new(lead: AnomalyRecord, faults: FaultContext, window_ns: (u64, u64)) -> Impact {
        let (subject, effect, sentence, observations, lasting) = Default::default();
        let (origin, fault_starts_ns) = (lead.operations.clone(), faults.starts_ns);
        Impact { lead, origin, fault_starts_ns, subject, effect, sentence, observations, window_ns, lasting }
    }

    /// `record` is the checker's anomaly about the same write. It may blame a later read than the first miss.
    fn of_trace(
        trace: &Trace<'_>,
        kind: &str,
        headline: &str,
        record: Option<&AnomalyRecord>,
        spans: &[FaultSpan],
    ) -> Impact {
        let (write, miss) = (trace.write.operation, trace.first_miss.operation);
        let scope = match kind {
            LOST_WRITE | LOST_UPDATE => Scope::Lost,
            DIVERGENT => Scope::Divergent,
            _ => Scope::Stale,
        };
        let faults = FaultContext::within(&trace.interval(scope), spans);
        let origin = record.map(|record| record.operations.clone()).unwrap_or_default();
        // Where stale reads are permitted, only the checker's culprit proves a violation.
        let keeps_culprit = origin.first() == Some(&miss.id.0)
            || record.is_some_and(|it| [LOST_WRITE, DIVERGENT].contains(&&*it.kind));
        let mut operations = if keeps_culprit { origin.clone() } else { Vec::new() };
        for cited in [miss, write].into_iter().chain(trace.witness()) {
            operations.extend((!operations.contains(&cited.id.0)).then_some(cited.id.0));
        }
        let lead = AnomalyRecord {
            kind: kind.to_owned(),
            key: write.key.to_string(),
            sentence: faults.after(&full_stop(headline)),
            operations,
            at_ns: record.filter(|_| keeps_culprit).map_or(end_ns(miss), |record| record.at_ns),
        };
        let plain = Impact::new(lead, faults, (write.invoked_ns, end_ns(miss)));
        Impact { origin, subject: trace.affected(), observations: trace.observations(), ..plain }
    }

    /// Describes a missed write that is not known to be lost.
    fn of_miss(trace: &Trace<'_>, record: &AnomalyRecord, spans: &[FaultSpan]) -> Impact {
        let (effect, outcome) = match (trace.seen_again, trace.finals.iter().any(|(_, misses)| *misses)) {
            (Some(_), false) => (Some(Effect::Stale), "was missed, and seen again later"),
            (None, false) => (None, "was not seen again, and the history does not show whether it was lost"),
            (_, true) => (None, "is absent from a final read"),
        };
        let headline = format!("{} of {}: {}", record.kind, trace.write.key, trace.sentence());
        let sentence = format!("{} {outcome}", trace.subject());
        Impact { effect, sentence, ..Impact::of_trace(trace, &record.kind, &headline, Some(record), spans) }
    }

    fn of_loss(trace: Trace<'_>, record: Option<&AnomalyRecord>, spans: &[FaultSpan]) -> Impact {
        let trace = trace.without_stale_reads();
        let outcome = match trace.finals.len() {
            0 => "never came back, and later appends went in without it".to_owned(),
            1 => "is absent from the final read".to_owned(),
            nodes => format!("is absent from the final reads on {nodes} nodes"),
        };
        let kind =
            if record.is_some_and(|record| record.kind == LOST_UPDATE) { LOST_UPDATE } else { LOST_WRITE };
        let title = match trace.write.operation.answer() {
            Some(_) => format!("{kind} of {}", trace.write.key),
            None => format!("unacknowledged write of {} read and then lost", trace.write.key),
        };
        let headline = format!("{title}: {}. The write {outcome}", trace.sentence());
        let (effect, sentence) = (Some(Effect::Lost), format!("{} {outcome}", trace.subject()));
        Impact { effect, sentence, ..Impact::of_trace(&trace, kind, &headline, record, spans) }
    }

    fn of_violation(
        violation: &Violation,
        trace: Option<Trace<'_>>,
        history: &History,
        spans: &[FaultSpan],
    ) -> Impact {
        let Violation { kind, sentence, operations, .. } = violation;
        let record = named_record(kind, sentence, operations.clone(), history, spans);
        let mut impact = Impact::of_record(&record, history, spans);
        if let Some(trace) = trace {
            let headline = format!("{kind} of {}: {}", trace.write.key, trace.sentence());
            // The first miss does not prove the violation, unless it is the culprit of a loss.
            let headline = match operations[0] == trace.first_miss.operation.id.0 {
                _ if *kind == DIVERGENT => {
                    format!("{headline}. Some nodes still lack the write in their final reads")
                }
                true => headline,
                false => format!("{headline}. Later #{} ignored the write too", operations[0]),
            };
            impact = Impact::of_trace(&trace, kind, &headline, Some(&record), spans);
        } else if *kind == DIVERGENT {
            let reads: Vec<&Operation> =
                operations.iter().take(2).filter_map(|&id| history.operation(OpId(id))).collect();
            impact.observations = final_reads(&reads, &history.notation);
            // The replicas may have parted at any time since the key was first used.
            let first = history.operations.iter().find(|it| reads.iter().any(|read| read.key == it.key));
            impact.window_ns.0 = first.map_or(impact.window_ns.0, |it| it.invoked_ns);
        }
        let effect = if *kind == DIVERGENT { Effect::Divergent } else { Effect::Lost };
        Impact { effect: Some(effect), sentence: sentence.clone(), ..impact }
    }
}

/// Finds when the value went missing that one transaction of an anomaly had and a later one lacks. The transactions of
/// a cycle may be far apart, and only bound that time.
pub(crate) fn faults_of_transactions(
    ids: &[u64],
    history: &History,
    spans: &[FaultSpan],
    final_from_ns: u64,
) -> Option<FaultContext> {
    let cited = Vec::from_iter(ids.iter().take(TRACED_MAX).filter_map(|&id| history.operation(OpId(id))));
    for &later in &cited {
        for &earlier in cited.iter().filter(|it| it.answered_ns().is_some_and(|ns| ns < later.invoked_ns)) {
            let seen = || Trace::of_seen(history, earlier, later, final_from_ns);
            let Some(trace) = Trace::of(history, earlier, later, final_from_ns).or_else(seen) else {
                continue;
            };
            let final_misses = trace.finals.iter().filter(|(_, misses)| *misses).count();
            let interval = if 0 < final_misses && final_misses < trace.finals.len() {
                trace.on_lagging_replica().interval(Scope::Divergent)
            } else if trace.is_bypassed || trace.seen_again.is_none() {
                trace.without_stale_reads().interval(Scope::Lost)
            } else {
                trace.interval(Scope::Stale)
            };
            return Some(FaultContext::within(&interval, spans));
        }
    }
    None
}

/// Follows the write that the culprit of an anomaly misses, if the anomaly is of such a kind.
fn trace_of_miss<'a>(record: &AnomalyRecord, history: &'a History, final_from_ns: u64) -> Option<Trace<'a>> {
    if !MISSES.contains(&&*record.kind) {
        return None;
    }
    let operation = |at: usize| history.operation(OpId(*record.operations.get(at)?));
    Trace::of(history, operation(1)?, operation(0)?, final_from_ns)
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Answer, Budget, Call, Claim, ClientId, Outcome};
    use ordeal_plan::FaultKind;

    use super::*;
    use crate::diagnosis::fault_context::tests::span;
    use crate::verdict::anomalies;

    /// Each step is `NODE CALL VALUE` and takes a second. The steps after `|` are final reads. A step that ends
    /// with `?` is never answered, and one with `...` overlaps the next.
    fn history(steps: &str) -> (History, u64) {
        let (mut operations, mut final_from_ns) = (Vec::new(), u64::MAX);
        for step in steps.split(';').map(str::trim) {
            let (id, words) =
                (operations.len() as u64, Vec::from_iter(step.trim_start_matches("| ").split(' ')));
            let invoked_ns = id * 1_000_000_000;
            final_from_ns = final_from_ns.min(if step.starts_with('|') { invoked_ns } else { u64::MAX });
            let (call, answer) = match (words[1], words[2].into()) {
                ("append", value) => (Call::Append(value), Answer::Done),
                ("write", value) => (Call::Write(value), Answer::Done),
                (_, value) => (Call::Read, Answer::Value(Some(value))),
            };
            let returned_ns = invoked_ns + if step.ends_with("...") { 1_500_000_000 } else { 1_000 };
            let returned =
                (!step.ends_with('?')).then(|| (returned_ns, Outcome::Ok(answer, Claim::default())));
            let (client, node) = (ClientId(1), Some(words[0].into()));
            operations.push(Operation {
                id: OpId(id),
                client,
                key: "k".into(),
                call,
                invoked_ns,
                returned,
                node,
            });
        }
        (History::new(operations), final_from_ns)
    }

    fn examine(steps: &str) -> Impact {
        let (history, final_from_ns) = history(steps);
        let report = ordeal_history::check(&history, &Budget::default(), &|_| {});
        Impact::of(&anomalies(&report, &history, &[]), None, &history, &[], final_from_ns).unwrap()
    }

    #[test]
    fn the_rest_of_the_history_decides_the_effect() {
        use Effect::{Divergent, Lost, Stale};
        let (appends, writes) =
            ("n1 append 11,; n1 append 1,; n1 read 11,1,", "n1 write a; n1 write b; n1 read b");
        for (start, rest, effect, roles) in [
            (
                appends,
                "n2 read 11,; | n1 read 11,; n2 read 11,",
                Some(Lost),
                "written 1, last seen 2, first missed 3, final read 4, final read 5",
            ),
            (
                appends,
                "n2 read 11,; n2 append 2,; n2 read 11,2,",
                Some(Lost),
                "written 1, last seen 2, first missed 3",
            ),
            (appends, "n2 read 11,", None, "written 1, last seen 2, first missed 3"),
            (
                appends,
                "n2 read 11,; | n2 read 11,1,",
                Some(Stale),
                "written 1, last seen 2, first missed 3, seen again 4, final read 4",
            ),
            (
                appends,
                "| n1 read 11,1,; n2 read 11,",
                Some(Divergent),
                "written 1, last seen 3, final read 3, first missed 4, final read 4",
            ),
            (
                writes,
                "n2 read a; | n2 read a",
                Some(Lost),
                "written 1, last seen 2, first missed 3, final read 4",
            ),
            (
                writes,
                "n2 read a; n1 write c; | n2 read c",
                None,
                "written 1, last seen 2, first missed 3, final read 5",
            ),
            (
                appends,
                "n2 read 11,; n1 read 11,1,; n1 read 11,; | n1 read 11,",
                Some(Lost),
                "written 1, last seen 4, first missed 5, final read 6",
            ),
            // The checker stops at the stale read.
            (
                writes,
                "n2 read a; n1 write c; | n2 read b",
                Some(Lost),
                "written 4, first missed 5, final read 5",
            ),
        ] {
            let impact = examine(&format!("{start}; {rest}"));
            let found =
                Vec::from_iter(impact.observations.iter().map(|it| format!("{} {}", it.role, it.operation)));
            assert_eq!((impact.effect, &*found.join(", ")), (effect, roles), "{start}; {rest}");
            let miss = impact.observations.iter().find(|it| it.role == "first missed").unwrap().operation;
            assert_eq!(impact.lead.operations[0], miss, "{rest}");
            assert!(impact.lead.sentence.contains(&format!("read #{miss} ")), "{}", impact.lead.sentence);
            assert_eq!(
                impact.lead.kind.starts_with("lost"),
                effect == Some(Lost) || rest == "n2 read 11,",
                "{rest}"
            );
        }
    }

    /// Step `i` begins at second `i`, and each fault lasts 100 ms.
    #[test]
    fn the_faults_between_the_last_sighting_and_the_first_miss_are_blamed() {
        for (steps, faults_ms, blamed_ms) in [
            // Neither the fault before the last sighting nor the one before the final read.
            (
                "n1 append a,; n1 append b,; n1 read a,b,; n1 read a,; | n1 read a,",
                [1_500, 2_500, 3_500],
                &[2_500][..],
            ),
            ("n1 write a; n1 write b; n1 read b; n1 read a; | n1 read a", [1_500, 2_500, 3_500], &[2_500]),
            (
                "n1 write a; n1 write b; n1 read b; n1 read a; | n1 read a",
                [2_200, 2_500, 3_500],
                &[2_200, 2_500],
            ),
            // n2 lags at first, catches up, and then loses the write that n1 keeps.
            (
                "n1 write a; n1 write b; n2 read a; n2 read b; n1 read b; n2 read a; | n1 read b; n2 read a",
                [1_500, 3_500, 5_500],
                &[3_500],
            ),
            // The miss on n2 may be lag, but that on n1 is not.
            ("n1 write a; n1 write b; n2 read a; n1 read a; | n1 read a", [100, 2_200, 3_500], &[2_200]),
            ("n1 write a; n1 write b; n1 read a; n1 read a; | n1 read a", [100, 2_200, 3_500], &[100]),
        ] {
            let (history, final_from_ns) = history(steps);
            let spans = faults_ms.map(|ms| span(FaultKind::Kill, "kill n1", ms, ms + 100));
            let report = ordeal_history::check(&history, &Budget::default(), &|_| {});
            let anomalies = anomalies(&report, &history, &spans);
            let impact = Impact::of(&anomalies, None, &history, &spans, final_from_ns).unwrap();
            let found = Vec::from_iter(impact.fault_starts_ns.iter().map(|ns| ns / 1_000_000));
            assert_eq!(found, blamed_ms, "{steps}: {}", impact.lead.sentence);
        }
    }

    #[test]
    fn of_equal_anomalies_the_one_with_the_fewest_suspects_leads() {
        // The key `old` is last seen at 2 s and missed at 6 s, and `new` at 5 s and 7 s.
        let steps =
            "n1 write a; n1 write b; n1 read b; n1 write a; n1 write b; n1 read b; n1 read a; n1 read a";
        for rest in ["| n1 read a; n1 read a", "n1 read b; n1 read b"] {
            let (mut history, final_from_ns) = history(&format!("{steps}; {rest}"));
            for operation in &mut history.operations {
                operation.key = if [0, 1, 2, 6, 8].contains(&operation.id.0) { "old" } else { "new" }.into();
            }
            let spans = [2_500, 5_500].map(|ms| span(FaultKind::Kill, "kill n1", ms, ms + 100));
            let report = ordeal_history::check(&history, &Budget::default(), &|_| {});
            let anomalies = anomalies(&report, &history, &spans);
            let impact = Impact::of(&anomalies, None, &history, &spans, final_from_ns).unwrap();
            assert_eq!(impact.lead.key, "new", "{rest}");
            assert_eq!(impact.fault_starts_ns, [5_500_000_000], "{rest}");
        }
    }

    #[test]
    fn transactions_that_are_far_apart_blame_only_the_fault_of_the_first_miss() {
        let (history, _) = history("n1 append a,; n1 read a,; n1 append b,; n1 read b,; n1 read b,");
        let spans = [500, 1_500, 3_500].map(|ms| span(FaultKind::Kill, "kill n1", ms, ms + 100));
        let faults = faults_of_transactions(&[4, 0], &history, &spans, u64::MAX).unwrap();
        assert_eq!(faults.starts_ns, [1_500_000_000]);
    }

    #[test]
    fn a_read_that_overlaps_the_first_miss_is_not_the_last_to_see_the_write() {
        let impact = examine("n1 write a; n1 write b; n1 read b; n1 read b ...; n2 read a");
        assert_eq!(Vec::from_iter(impact.observations.iter().map(|it| it.operation)), [1, 2, 4]);
    }

    /// The promise `acknowledged` permits the loss of `b`, and reports only the replica that lacks `c`.
    #[test]
    fn a_loss_that_the_promise_permits_is_not_the_headline() {
        let (history, final_from_ns) =
            history("n1 append a,; n1 append b, ?; n1 read a,b,; n2 append c,; | n1 read a,; n2 read a,c,");
        let mut violations = check_durability(&history, Some(final_from_ns)).violations;
        assert_eq!(violations[0].kind, LOST_WRITE);
        violations.truncate(1);
        (violations[0].kind, violations[0].operations) = (DIVERGENT, vec![4, 5, 3]);
        let record = named_record(DIVERGENT, "the final reads disagree", vec![4, 5, 3], &history, &[]);
        let impact = Impact::of(&[record], Some(&violations), &history, &[], final_from_ns).unwrap();
        assert_eq!((&*impact.lead.kind, impact.effect), (DIVERGENT, Some(Effect::Divergent)));
    }

    #[test]
    fn an_unacknowledged_write_is_named_as_such() {
        let story = "append #1 of \"b,\" was never acknowledged, but read #2 on n1 saw it at 2.000 s. \
                     Then read #3 on n2 missed it at 3.000 s.";
        for (end, title) in [
            ("", "Non-monotonic read of k"),
            ("; | n2 read a,", "Unacknowledged write of k read and then lost"),
        ] {
            let impact = examine(&format!("n1 append a,; n1 append b, ?; n1 read a,b,; n2 read a,{end}"));
            assert!(
                impact.lead.sentence.starts_with(&format!("{title}: {story}")),
                "{}",
                impact.lead.sentence
            );
            assert!(impact.sentence.starts_with("the unacknowledged append"), "{}", impact.sentence);
        }
    }
}
