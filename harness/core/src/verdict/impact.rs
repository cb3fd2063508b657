//! Decides what the anomalies of a key-value history did to the data, and puts the gravest first.
//!
//! The checker of linearizability reports where a key first went wrong, and at that point a lost write looks like a
//! stale read. Only the rest of the history tells them apart.

use ordeal_history::check::{Violation, check_durability};
use ordeal_history::{History, OpId, Operation};

use super::check::{faults_of_loss, full_stop, named_record};
use super::trace::{Trace, end_ns, final_read};
use crate::artifacts::{AnomalyRecord, Effect, FaultSpan, Observation, Summary};

pub(super) const LOST_WRITE: &str = "lost write";
pub(super) const DIVERGENT: &str = "divergent replicas";
const LOST_UPDATE: &str = "lost update";
/// The anomalies whose second operation is a write that their first one misses.
const MISSES: [&str; 4] = ["stale read", LOST_UPDATE, LOST_WRITE, "wrong compare-and-set"];

/// The effect of the gravest anomaly.
#[derive(Debug, Clone)]
pub struct Impact {
    /// That anomaly.
    pub(super) lead: AnomalyRecord,
    pub(super) effect: Option<Effect>,
    pub(super) sentence: String,
    pub(super) observations: Vec<Observation>,
    /// From the write until the first bad observation.
    pub(super) window_ns: (u64, u64),
    /// The lost writes and divergent replicas of the whole history.
    pub(super) lasting: Vec<Violation>,
}

impl Impact {
    /// Examines the `anomalies` of a history whose final reads began at `final_from_ns`, or `u64::MAX`.
    pub(super) fn of(
        anomalies: &[AnomalyRecord],
        history: &History,
        spans: &[FaultSpan],
        final_from_ns: u64,
    ) -> Option<Impact> {
        let first = anomalies.first()?;
        let mut lasting = check_durability(history, Some(final_from_ns)).violations;
        lasting.retain(|violation| [LOST_WRITE, DIVERGENT].contains(&violation.kind));
        let find = |kind| lasting.iter().find(|violation| violation.kind == kind);
        let operation = |ids: &[u64], at: usize| history.operation(OpId(*ids.get(at)?));
        let trace = |ids: &[u64], write| {
            Trace::of(history, operation(ids, write)?, operation(ids, 0)?, final_from_ns)
        };
        let traced =
            |record: &AnomalyRecord| MISSES.contains(&&*record.kind).then(|| trace(&record.operations, 1))?;
        let is_lost = |trace: &Trace<'_>| match trace.finals.is_empty() {
            true => trace.is_bypassed && trace.seen_again.is_none(),
            false => find(LOST_WRITE).is_some() && trace.finals.iter().all(|(_, misses)| *misses),
        };
        let losses = anomalies.iter().filter_map(|record| Some((record, traced(record).filter(is_lost)?)));
        let impact = if let Some((record, trace)) = losses.min_by_key(|(_, trace)| trace.first_miss.end_ns())
        {
            Impact::of_loss(&trace, Some(record), spans)
        } else if let Some(violation) = find(LOST_WRITE) {
            match trace(&violation.operations, 1).filter(is_lost) {
                Some(trace) => Impact::of_loss(&trace, None, spans),
                None => Impact::of_violation(violation, trace(&violation.operations, 1), history, spans),
            }
        } else if let Some(violation) = find(DIVERGENT) {
            Impact::of_violation(violation, trace(&violation.operations, 2), history, spans)
        } else {
            Impact::of_record(first, traced(first), history)
        };
        Some(Impact { lasting, ..impact })
    }

    /// Describes an anomaly that the history shows nothing more about than its own operations.
    pub(super) fn of_record(record: &AnomalyRecord, trace: Option<Trace<'_>>, history: &History) -> Impact {
        let operations = || record.operations.iter().filter_map(|&id| history.operation(OpId(id)));
        let from_ns = operations().map(|it| it.invoked_ns).min().unwrap_or(record.at_ns);
        let until_ns = operations().map(end_ns).max().unwrap_or(record.at_ns);
        let (effect, sentence, observations, lasting) = Default::default();
        let window_ns = (from_ns, until_ns);
        let plain = Impact { lead: record.clone(), effect, sentence, observations, window_ns, lasting };
        let Some(trace) = trace else { return plain };
        let (effect, outcome) = match (trace.seen_again, trace.finals.iter().any(|(_, misses)| *misses)) {
            (Some(_), false) => (Some(Effect::Stale), "was missed, and seen again later"),
            (None, false) => (None, "was not seen again, and the history does not show whether it was lost"),
            (_, true) => (None, "is absent from a final read"),
        };
        let window_ns = (trace.write.operation.invoked_ns, trace.first_miss.end_ns());
        let sentence = format!("{} {outcome}", trace.subject());
        Impact { effect, sentence, observations: trace.observations(), window_ns, ..plain }
    }

    /// Puts its anomaly at the start of a list.
    pub(super) fn promote(&self, anomalies: &mut Vec<AnomalyRecord>) {
        if let Some(at) = anomalies.iter().position(|record| record.operations == self.lead.operations) {
            anomalies.remove(at);
        }
        anomalies.insert(0, self.lead.clone());
        anomalies.truncate(Summary::ANOMALIES_MAX);
    }

    /// Returns whether it outlasted the faults.
    pub(super) fn is_lasting(&self) -> bool {
        matches!(self.effect, Some(Effect::Lost | Effect::Divergent))
    }

    /// `record` is the checker's anomaly about that write. It has a proof.
    fn of_loss(trace: &Trace<'_>, record: Option<&AnomalyRecord>, spans: &[FaultSpan]) -> Impact {
        let (write, miss) = (trace.write.operation, trace.first_miss.operation);
        let sentence = match trace.finals.len() {
            0 => format!("{} never came back, and later appends went in without it", trace.subject()),
            1 => format!("{} is absent from the final read", trace.subject()),
            nodes => format!("{} is absent from the final reads on {nodes} nodes", trace.subject()),
        };
        let window_ns = (write.invoked_ns, end_ns(miss));
        let kind =
            if record.is_some_and(|record| record.kind == LOST_UPDATE) { LOST_UPDATE } else { LOST_WRITE };
        let headline = full_stop(&format!("{kind} of {}: {sentence}", trace.write.key));
        let seen = trace.last_seen.map(|read| read.operation);
        let own = || [miss, write].into_iter().chain(seen).map(|operation| operation.id.0).collect();
        let lead = AnomalyRecord {
            kind: kind.to_owned(),
            key: write.key.to_string(),
            sentence: format!("{headline} {}", faults_of_loss(window_ns, spans)).trim_end().to_owned(),
            operations: record.map_or_else(own, |record| record.operations.clone()),
            at_ns: record.map_or(window_ns.1, |record| record.at_ns),
        };
        let (effect, observations) = (Some(Effect::Lost), trace.observations());
        Impact { lead, effect, sentence, observations, window_ns, lasting: Vec::new() }
    }

    fn of_violation(
        violation: &Violation,
        trace: Option<Trace<'_>>,
        history: &History,
        spans: &[FaultSpan],
    ) -> Impact {
        let Violation { kind, sentence, operations, .. } = violation;
        let record = named_record(kind, sentence, operations.clone(), history, spans);
        let mut impact = Impact::of_record(&record, trace, history);
        if *kind == DIVERGENT && impact.observations.is_empty() {
            let reads: Vec<&Operation> =
                operations.iter().take(2).filter_map(|&id| history.operation(OpId(id))).collect();
            impact.observations = reads.iter().copied().map(final_read).collect();
            // The replicas may have parted at any time since the key was first used.
            let first = history.operations.iter().find(|it| reads.iter().any(|read| read.key == it.key));
            impact.window_ns.0 = first.map_or(impact.window_ns.0, |it| it.invoked_ns);
        }
        let effect = if *kind == DIVERGENT { Effect::Divergent } else { Effect::Lost };
        Impact { effect: Some(effect), sentence: sentence.clone(), ..impact }
    }
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Answer, Budget, Call, Claim, ClientId, Outcome};

    use super::*;
    use crate::verdict::anomalies;

    /// Each step is `NODE CALL VALUE` and takes a second. The steps after `|` are final reads.
    fn examine(steps: &str) -> Impact {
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
            let returned = Some((invoked_ns + 1_000, Outcome::Ok(answer, Claim::default())));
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
        let history = History { operations };
        let report = ordeal_history::check(&history, &Budget::default(), &|_| {});
        Impact::of(&anomalies(&report, &history, &[]), &history, &[], final_from_ns).unwrap()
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
                "written 1, last seen 3, first missed 4, final read 3, final read 4",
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
            assert_eq!(
                impact.lead.kind.starts_with("lost"),
                effect == Some(Lost) || rest == "n2 read 11,",
                "{rest}"
            );
        }
    }
}
