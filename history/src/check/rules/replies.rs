//! The checks of single replies: an echo returns its payload, and no id is returned twice.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use super::index::Table;
use super::{Checker, Findings, Witness, brief, briefs, counted, function, is_or_are, on_key, unexpected};
use crate::check::Analysis;
use crate::check::report::Verdict;
use crate::formats::Form;
use crate::formats::jepsen::line::Line;
use crate::formats::jepsen::operations::Op;

pub(super) struct Echo;

impl Checker for Echo {
    fn add(&mut self, op: &Op, line: &Line, at: Witness, findings: &mut Findings) -> Result<(), String> {
        if function(op) != "echo" {
            return Err(unexpected(op, "echo"));
        }
        match (op.ok(), line.other("error")) {
            (Some(result), _) if !is_echo(result, &op.argument) => {
                findings.violation("wrong echo", &[&at], || {
                    let [sent, got] = briefs([&op.argument, result]);
                    format!("{at} sent {sent} and got {got}")
                });
            }
            // A node that was killed or paused cannot reply.
            (None, Some(error)) if line.other("excused?").is_none() => {
                findings.violation("missing echo", &[&at], || {
                    format!("{at} sent {} and got the error {}", brief(&op.argument), brief(error))
                });
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut Findings) -> Analysis {
        Analysis::new(Verdict::Valid, "every echo returned its payload")
    }
}

/// Whether a result is the payload, or, as Maelstrom records it, a whole reply that holds the payload.
fn is_echo(result: &Form, payload: &Form) -> bool {
    let is_reply =
        matches!(result, Form::Map(_)) && result.get("type").name().is_none_or(|kind| kind == "echo_ok");
    result.equals(payload) || (is_reply && !payload.is_nil() && result.get("echo").equals(payload))
}

/// The first operation that got each id, by key.
#[derive(Default)]
pub(super) struct UniqueIds(Table<HashMap<String, Witness>>);

impl Checker for UniqueIds {
    fn add(&mut self, op: &Op, _: &Line, at: Witness, findings: &mut Findings) -> Result<(), String> {
        if function(op) != "generate" {
            return Err(unexpected(op, "generate"));
        }
        let Some(id) = op.ok() else { return Ok(()) };
        let key = self.0.id(op.key.as_ref().unwrap_or(&Form::Nil));
        match self.0[key].entry(format!("{id:#}")) {
            Entry::Vacant(entry) => drop(entry.insert(at)),
            Entry::Occupied(first) => findings.violation("duplicate id", &[&at, first.get()], || {
                let sentence = format!("{at} got the id {}, which {} had got before", brief(id), first.get());
                on_key(op.key.as_ref().map(brief).as_deref(), sentence)
            }),
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut Findings) -> Analysis {
        let count = self.0.iter().map(|(_, ids)| ids.len()).sum();
        let scope = if self.0.len() > 1 { " within their keys" } else { "" };
        let reason = format!("{} {} unique{scope}", counted(count, "id"), is_or_are(count));
        Analysis { keys: self.0.len().max(1), ..Analysis::new(Verdict::Valid, &reason) }
    }
}
