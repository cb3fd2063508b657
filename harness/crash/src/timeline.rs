//! The calls and acknowledgements that a page draws: those before a crash, and those around its cause.

use std::collections::BTreeSet;

use ordeal_history::display::{counted, shortened};
use ordeal_lab::disk::call::CallKind;
use ordeal_output::secrets;
use serde::{Deserialize, Serialize};

use super::advice::user_path;
use super::journal::Event;
use super::record::Recording;

/// The steps that are kept at the end, and on either side of one that matters.
const LAST_STEPS: usize = 32;
const CONTEXT_STEPS: usize = 7;
const TEXT_CHARS_MAX: usize = 200;

/// A moment of a recording. A list of them is a timeline.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) kind: StepKind,
    /// The numbers of its calls. Writes to one file that follow each other are one step.
    pub(super) calls: Option<(usize, usize)>,
    pub(super) path: Option<String>,
    /// The old path of a rename.
    pub(super) from: Option<String>,
    pub(super) text: String,
    pub(super) lost: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum StepKind {
    Write,
    Sync,
    Create,
    Rename,
    Remove,
    /// A change of a size or of attributes.
    Metadata,
    Failed,
    Acknowledgement,
    /// Something that the harness did.
    Mark,
    /// Steps that are left out.
    Gap,
}

/// The part of a recording to draw.
pub(super) struct Excerpt<'a> {
    pub(super) recording: &'a Recording,
    pub(super) is_server: bool,
    /// Where it ends.
    pub(super) point: usize,
    pub(super) time_ns: u64,
    /// The positions of the calls that were lost.
    pub(super) lost: BTreeSet<usize>,
    /// The numbers of calls to show, however early they are.
    pub(super) focus: Vec<usize>,
}

/// A step without its words, by the positions of its calls or the time of its acknowledgements.
enum Span {
    Calls(usize, usize),
    Acknowledged { count: usize, time_ns: u64 },
}

impl Excerpt<'_> {
    pub(super) fn timeline(&self) -> Vec<Step> {
        let spans = self.spans();
        let position = |number: &usize| {
            spans.iter().position(|span| matches!(span, Span::Calls(_, last) if last + 1 >= *number))
        };
        let focus = Vec::from_iter(self.focus.iter().filter_map(position));
        let mut steps = Vec::new();
        for (at, span) in spans.iter().enumerate() {
            if at + LAST_STEPS >= spans.len() || focus.iter().any(|other| other.abs_diff(at) <= CONTEXT_STEPS)
            {
                steps.push(self.step(span));
            } else if steps.last().is_none_or(|step: &Step| step.kind != StepKind::Gap) {
                steps.push(Step::new(StepKind::Gap, "further calls"));
            }
        }
        steps
    }

    fn spans(&self) -> Vec<Span> {
        let entries = self.recording.journal.entries();
        let mut spans = Vec::new();
        let mut acknowledged = 0;
        for at in 0..=self.point {
            let time_ns = if at == self.point { self.time_ns } else { entries[at].time_ns };
            let count = self.recording.history.acknowledged(time_ns).saturating_sub(acknowledged);
            acknowledged += count;
            spans.extend((count > 0).then_some(Span::Acknowledged { count, time_ns }));
            if at == self.point || entries[at].event.is(CallKind::Close) {
                continue;
            }
            let continues = |last: usize| {
                [last, at].iter().all(|at| entries[*at].event.is(CallKind::Write))
                    && entries[last].ino == entries[at].ino
                    && self.lost.contains(&last) == self.lost.contains(&at)
            };
            match spans.last_mut() {
                Some(Span::Calls(_, last)) if continues(*last) => *last = at,
                _ => spans.push(Span::Calls(at, at)),
            }
        }
        spans
    }

    fn step(&self, span: &Span) -> Step {
        let (first, last) = match *span {
            Span::Calls(first, last) => (first, last),
            Span::Acknowledged { count, .. } if self.is_server => {
                return Step::new(
                    StepKind::Acknowledgement,
                    &format!("{} acknowledged", counted(count, "write")),
                );
            }
            Span::Acknowledged { count, time_ns } => {
                let printed = String::from_utf8_lossy(self.recording.history.printed(time_ns));
                let line = secrets::mask(printed.lines().next_back().unwrap_or_default());
                let earlier = if count > 1 { format!("{count} lines, the last is ") } else { String::new() };
                return Step::new(StepKind::Acknowledgement, &format!("printed {earlier}`{line}`"));
            }
        };
        let event = &self.recording.journal.entries()[last].event;
        let (kind, call) = match event {
            Event::Call(call, _) => (StepKind::of(call.kind), call),
            Event::Failed(call, _) => (StepKind::Failed, call),
            Event::Mark(description) => return Step::new(StepKind::Mark, description),
        };
        let text = if first == last {
            event.to_string()
        } else {
            format!("{} writes to {}", last - first + 1, secrets::mask(&call.path.raw))
        };
        Step {
            calls: Some((first + 1, last + 1)),
            path: Some(user_path(&call.path.raw, self.is_server)),
            from: call.from.as_ref().map(|from| user_path(&from.raw, self.is_server)),
            lost: self.lost.contains(&last),
            ..Step::new(kind, &text)
        }
    }
}

impl Step {
    fn new(kind: StepKind, text: &str) -> Step {
        Step { kind, calls: None, path: None, from: None, text: shortened(text, TEXT_CHARS_MAX), lost: false }
    }
}

impl StepKind {
    fn of(call: CallKind) -> StepKind {
        match call {
            CallKind::Write => StepKind::Write,
            CallKind::Sync => StepKind::Sync,
            CallKind::Create | CallKind::Mkdir | CallKind::Link => StepKind::Create,
            CallKind::Rename => StepKind::Rename,
            CallKind::Remove => StepKind::Remove,
            _ => StepKind::Metadata,
        }
    }
}
