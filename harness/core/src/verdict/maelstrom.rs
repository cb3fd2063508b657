//! Checks a run of a Maelstrom workload, and computes its metrics.

use std::collections::BTreeMap;

use ordeal_history::check::isolation::IsolationReport;
use ordeal_history::check::{Analysis, Checked, Pipeline, SetStatistics, Strictness};
use ordeal_history::display::{Row, Status, Timeline};
use ordeal_history::formats::{Format, Input};
use ordeal_history::models::ModelKind;
use ordeal_history::{
    Answer, Budget, Call, Claim, ClientId, History, OpId, Operation, Outcome, Progress, Report, Verdict,
};

use super::check::{anomalies, full_stop, named_record};
use super::conclude::{HistoryCheck, RunCheck};
use crate::artifacts::{FaultSpan, Net, OkFraction, Results, RunDir, SetResults, Summary};
use crate::exit::Cause;
use crate::plan::WorkloadKind;
use crate::plan::maelstrom::Parameters;

/// The quantiles of the stable latencies, in percent.
const QUANTILES: [u8; 5] = [0, 50, 95, 99, 100];

/// Returns the check that a run of a Maelstrom workload asks for, or `None` for any other run.
#[doc(hidden)]
pub fn pipeline(dir: &RunDir) -> anyhow::Result<Option<Pipeline>> {
    let Some(model) = model(dir.read_plan()?.settings.workload) else { return Ok(None) };
    // A run that could not start has an empty history, which has no format.
    if dir.history().metadata().map_or(true, |file| file.len() == 0) {
        return Ok(None);
    }
    let (options, mut input) = (dir.read_options()?, Input::new(&dir.history(), Some(Format::Elle)));
    input.independent = Some(false);
    let mut pipeline = Pipeline::new(input, Some(model))?;
    pipeline.strictness =
        if Parameters::of(&options)?.strict { Strictness::Strict } else { Strictness::Maelstrom };
    pipeline.consistency_models = options.consistency_models;
    Ok(Some(pipeline))
}

/// Returns the operations of a run of a Maelstrom workload.
pub(crate) fn rows(dir: &RunDir) -> anyhow::Result<Vec<Row>> {
    let Some(pipeline) = pipeline(dir)? else { return Ok(Vec::new()) };
    Ok(Timeline::read(&pipeline.input, pipeline.model.is_transactional())?.rows)
}

/// Returns a history with only the times, outcomes and nodes of these operations, for computing metrics.
pub(crate) fn outline(rows: &[Row]) -> History {
    let operation = |row: &Row| Operation {
        id: OpId(row.id),
        client: ClientId(row.client),
        key: "".into(),
        call: Call::Read,
        invoked_ns: row.invoked_ns,
        returned: row.returned_ns.map(|time_ns| match row.status {
            Status::Ok => (time_ns, Outcome::Ok(Answer::Value(None), Claim::default())),
            Status::Failed => (time_ns, Outcome::Failed(String::new())),
            Status::Unknown => (time_ns, Outcome::Unknown(String::new())),
        }),
        node: row.node.as_deref().map(Into::into),
    };
    History { operations: rows.iter().map(operation).collect() }
}

/// Checks the transactions of a run again, for the cycles that a report draws.
pub(crate) fn isolation(dir: &RunDir) -> Option<IsolationReport> {
    match pipeline(dir).ok()?.filter(|it| it.model.is_transactional())?.run(&|_| {}).ok()? {
        Checked::Other(analysis) => analysis.isolation,
        Checked::Keys(..) => None,
    }
}

pub(super) fn check(
    dir: &RunDir,
    spans: &[FaultSpan],
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> anyhow::Result<RunCheck> {
    let (rows, mut set) = (rows(dir)?, None);
    let checked = pipeline(dir)?.map(|mut pipeline| {
        pipeline.budget = *budget;
        pipeline.run(progress)
    });
    let mut check = match checked.transpose()? {
        Some(Checked::Keys(imported, _, report)) => {
            let (history, warnings) = (imported.loaded.history, imported.loaded.warnings);
            let anomalies = anomalies(&report, &history, spans);
            RunCheck::of_keys(HistoryCheck { history, report, warnings }, anomalies)
        }
        Some(Checked::Other(analysis)) => {
            set = analysis.set.as_ref().map(set_results);
            of_analysis(*analysis, outline(&rows), spans)
        }
        None => of_analysis(Analysis::new(Verdict::Valid, "no operations"), History::default(), spans),
    };
    // Maelstrom counts a poll and the commit that follows it as one operation, which needs both to succeed.
    let counted = || rows.iter().filter(|row| row.function != "commit_offsets");
    let refused = rows.iter().filter(|row| row.function == "commit_offsets" && row.status != Status::Ok);
    let count = counted().count();
    let ok_count = counted().filter(|row| row.status == Status::Ok).count().saturating_sub(refused.count());
    let ok_fraction = ok_count as f64 / count.max(1) as f64;
    if let Some(required) = Parameters::of(&dir.read_options()?)?.availability.filter(|it| ok_fraction < *it)
    {
        let what =
            format!("{ok_count} of {count} operations succeeded, but --availability requires {required}");
        check.causes.push((Cause::Availability, what));
    }
    if check.checked.report.verdict == Verdict::Valid {
        check.causes.extend(never_succeeded(&rows).map(|what| (Cause::Undecided, what)));
    }
    let net = dir.read_network_counts().map(|counts| Net::of(counts, count));
    check.results =
        Some(Results { net, availability: OkFraction { count, ok_count, ok_fraction }, workload: set });
    Ok(check)
}

fn model(workload: WorkloadKind) -> Option<ModelKind> {
    Some(match workload {
        WorkloadKind::Echo => ModelKind::Echo,
        WorkloadKind::UniqueIds => ModelKind::UniqueIds,
        WorkloadKind::Broadcast | WorkloadKind::GSet => ModelKind::GSet,
        WorkloadKind::GCounter | WorkloadKind::PnCounter => ModelKind::PnCounter,
        WorkloadKind::LinKv => ModelKind::CasRegister,
        WorkloadKind::Kafka => ModelKind::Kafka,
        WorkloadKind::TxnListAppend => ModelKind::ListAppend,
        WorkloadKind::TxnRwRegister => ModelKind::RwRegister,
        _ => return None,
    })
}

fn of_analysis(analysis: Analysis, history: History, spans: &[FaultSpan]) -> RunCheck {
    let Analysis { verdict, counts, elapsed_ms, keys, sentence, warnings, violations, isolation, .. } =
        analysis;
    let cycles = isolation.iter().flat_map(|report| &report.anomalies).map(|anomaly| {
        (&*anomaly.kind, &anomaly.sentence, Vec::from_iter(anomaly.transactions.iter().map(|txn| txn.id)))
    });
    let named = violations.iter().map(|it| (it.kind, &it.sentence, it.operations.clone())).chain(cycles);
    let anomalies = Vec::from_iter(
        named
            .take(Summary::ANOMALIES_MAX)
            .map(|(kind, sentence, operations)| named_record(kind, sentence, operations, &history, spans)),
    );
    let headline = match (anomalies.first(), &isolation) {
        (Some(first), Some(report)) => format!("{} {}", full_stop(&report.summary()), first.sentence),
        (Some(first), None) => first.sentence.clone(),
        (None, _) => sentence,
    };
    let report = Report { verdict, counts, keys: Vec::new(), anomalies: Vec::new(), elapsed_ms };
    let checked = HistoryCheck { history, report, warnings };
    RunCheck { checked, anomalies, headline, keys, causes: Vec::new(), results: None }
}

/// A node that refuses every request of some kind would otherwise pass.
fn never_succeeded(rows: &[Row]) -> Option<String> {
    let mut kinds: BTreeMap<&str, Vec<&Row>> = BTreeMap::new();
    rows.iter().for_each(|row| kinds.entry(&row.function).or_default().push(row));
    let (kind, rows) = kinds.into_iter().find(|(_, rows)| rows.iter().all(|row| row.status != Status::Ok))?;
    Some(format!("none of {} `{kind}` operations succeeded (the first: {})", rows.len(), rows[0].result))
}

fn set_results(set: &SetStatistics) -> SetResults {
    let sorted = &set.stable_latencies_ms;
    let quantile = |percent: u8| {
        let ms = sorted.get(sorted.len() * usize::from(percent) / 100).or(sorted.last())?;
        Some(((f64::from(percent) / 100.0).to_string(), *ms))
    };
    let stable_latencies = QUANTILES.into_iter().filter_map(quantile).collect();
    SetResults { stable_count: set.stable, stale_count: set.stale, lost_count: set.lost, stable_latencies }
}
