//! Applies the rules to a history whose times do not show each client's order. See [`crate::check::ties`].
//!
//! Each rule compares an operation with those before or after it, so it needs the order of only that operation's client.

use rustc_hash::FxHashMap;

use super::{Application, function};
use crate::check::report::Verdict;
use crate::check::ties::{Span, Ties, Timing};
use crate::check::{Analysis, Consistency, Interim, Pipeline};
use crate::display::{Notation, Replacements};
use crate::formats::jepsen::line::Line;
use crate::formats::jepsen::operations::Op;
use crate::formats::{Form, FormatError};
use crate::history::Instants;
use crate::linear::Limits;
use crate::models::ModelKind;
use crate::operation::ClientId;

/// Notices whether any client invokes an operation at the time at which its last one ended.
#[derive(Default)]
pub(super) struct TieDetector {
    ended_ns: FxHashMap<u32, Option<u64>>,
    pub(super) has_ties: bool,
}

impl TieDetector {
    pub(super) fn add(&mut self, op: &Op) {
        let previous_ns = self.ended_ns.insert(op.client, op.returned_ns).flatten();
        self.has_ties |= previous_ns.is_some() && previous_ns == op.invoked_ns;
    }
}

/// Reads the history into memory, and revises `plain`, which is the result on the times of the file.
pub(super) fn check(
    pipeline: &Pipeline,
    plain: Analysis,
    instants: Instants,
    limits: &Limits<'_>,
) -> Result<Analysis, FormatError> {
    let entries = read(pipeline)?;
    let mut objects: FxHashMap<Option<&Form>, usize> = FxHashMap::default();
    let mut spans = Vec::with_capacity(entries.len());
    for Entry { op, .. } in &entries {
        let next = objects.len();
        spans.push(Span::of_op(op, *objects.entry(op.key.as_ref()).or_insert(next)));
    }
    let ties = Ties::new(spans, instants);

    let has_unordered = ties.unordered().next().is_some();
    let depends_on_previous = |op: &Op| pipeline.model == ModelKind::Kafka || function(op) == "ack";
    if let Some(op) = ties.unordered().map(|at| &entries[at].op).find(|op| depends_on_previous(op)) {
        pipeline.interim.set(None);
        let reason = format!(
            "the meaning of #{} depends on what its client did before, but another of its rows has the same times; \
             pass `--order lines` if each client's rows are in order",
            op.id
        );
        return Ok(Analysis {
            counts: plain.counts,
            keys: plain.keys,
            ..Analysis::new(Verdict::Unknown, &reason)
        });
    }
    let promise = pipeline.consistency();
    let has_sessions = pipeline.model == ModelKind::Log || promise >= Some(Consistency::Sequential);
    if ties.is_empty() || (plain.verdict == Verdict::Invalid && !(has_sessions && has_unordered)) {
        return Ok(plain);
    }

    // The rules about sessions have taken the order of the rows for that of each client.
    pipeline.interim.set(None);
    let only_views = !(has_sessions && has_unordered) || promise == Some(Consistency::Linearizable);
    let ids = Vec::from_iter(entries.iter().map(|entry| entry.op.id));
    let notation = entries.first().map(|entry| entry.op.notation.clone()).unwrap_or_default();
    let mut trials =
        Trials { pipeline, notation, originals: Vec::from_iter(entries.iter().map(Original::of)), entries };
    ties.settle_analysis(plain, ids.into_iter(), only_views, limits, |timings| {
        Timing::check_sessions(timings, has_sessions, |timings| trials.check(timings))
    })
}

/// An operation and its last line.
struct Entry {
    op: Op,
    line: Line,
}

/// The parts of an operation that a trial overwrites.
struct Original {
    client: u32,
    invoked_ns: Option<u64>,
}

impl Original {
    fn of(entry: &Entry) -> Original {
        Original { client: entry.op.client, invoked_ns: entry.op.invoked_ns }
    }
}

/// Returns the operations in the order of completion.
fn read(pipeline: &Pipeline) -> Result<Vec<Entry>, FormatError> {
    pipeline.input.retrying(|input| {
        let mut entries = Vec::new();
        input.scan(pipeline.model == ModelKind::Watch, |op, line| {
            entries.push(Entry { op: op.clone(), line: line.clone() });
            Ok(())
        })?;
        Ok(entries)
    })
}

struct Trials<'a> {
    pipeline: &'a Pipeline,
    /// That of the history.
    notation: Notation,
    entries: Vec<Entry>,
    originals: Vec<Original>,
}

impl Trials<'_> {
    fn check(&mut self, timings: &[Timing]) -> Result<Analysis, FormatError> {
        let mut fresh = self.originals.iter().map(|original| original.client).max().unwrap_or(0);
        let mut final_from_ns = self.pipeline.final_from_ns.map(|_| u64::MAX);
        let mut replacements = Replacements::default();
        for ((Entry { op, .. }, original), timing) in
            self.entries.iter_mut().zip(&self.originals).zip(timings)
        {
            let is_late =
                self.pipeline.final_from_ns.is_some_and(|from_ns| original.invoked_ns >= Some(from_ns));
            if is_late {
                final_from_ns = final_from_ns.min(Some(timing.called_ns));
            }
            // The rules cite an operation by the time of its invocation.
            if let Some(invoked_ns) = original.invoked_ns {
                replacements.note_time(invoked_ns, timing.called_ns);
            }
            op.invoked_ns = op.invoked_ns.and(Some(timing.called_ns));
            op.returned_ns = op.returned_ns.and(Some(timing.ended_ns));
            op.client = original.client;
            // The client of a final read stands for its replica.
            if timing.is_unordered && !op.final_mark.unwrap_or(is_late) {
                fresh = fresh.wrapping_add(1);
                op.client = fresh;
                replacements.note_client(ClientId(original.client), ClientId(fresh));
            }
        }
        let notation = self.notation.of_trial(replacements);
        for entry in &mut self.entries {
            entry.op.notation = notation.clone();
        }

        let mut by_completion = Vec::from_iter(&self.entries);
        by_completion.sort_by_key(|entry| (entry.op.returned_ns.unwrap_or(u64::MAX), entry.op.invoked_ns));
        let pipeline = Pipeline { final_from_ns, interim: Interim::default(), ..self.pipeline.clone() };
        let mut application = Application::new(&pipeline);
        for Entry { op, line } in by_completion {
            application.add(op, line).map_err(|detail| pipeline.input.invalid(op.place, detail))?;
        }
        Ok(application.finish())
    }
}
