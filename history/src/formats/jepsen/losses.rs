//! Notices what a syntax cannot hold of the entries written in it, where that can change a verdict.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashMap};

use super::export::Shape;
use super::line::{Kind, Line, is_nemesis};
use crate::formats::JsonValue;
use crate::formats::edn::parser::Syntax;
use crate::formats::edn::value::Form;
use crate::formats::error::excerpt;

/// The fields that a checker reads and `history.txt` lacks, besides Ordeal's own.
const CHECKED_FIELDS: [&str; 5] = ["final?", "final", "node", "excused?", "seek-to-beginning?"];

#[derive(Default)]
pub(crate) struct Losses {
    fields: BTreeSet<String>,
    /// The hash of each scalar other than an integer, by the hash of its JSON.
    scalars: FxHashMap<u64, u64>,
    /// A value that JSON does not tell from another.
    merged: Option<String>,
    /// The latest time of a successful completion, and the processes that completed then.
    completed_ns: Option<u64>,
    completers: Vec<Form>,
    /// Whether an invocation follows a completion of another process at the same time.
    has_broken_tie: bool,
}

impl Losses {
    pub(crate) fn add(&mut self, shape: Shape, line: &Line) {
        self.add_time(line);
        match shape {
            _ if is_nemesis(&line.process) => {}
            Shape::Edn => {}
            Shape::Text => {
                let names = line.others.iter().map(|(name, _)| name);
                self.fields.extend(
                    names
                        .filter(|name| CHECKED_FIELDS.contains(&name.as_str()) || name.starts_with("ordeal/"))
                        .cloned(),
                );
            }
            Shape::Json => line.value.iter().chain(line.other("key")).for_each(|form| self.add_json(form)),
        }
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let fields = Vec::from_iter(self.fields.iter().map(|name| format!(":{}", excerpt(name)))).join(", ");
        let loss = match &self.merged {
            Some(value) => format!("JSON does not tell {value} from a value of another type"),
            None if self.has_broken_tie => "the lines put events with equal times in an order".to_owned(),
            None if fields.is_empty() => return None,
            None => format!("this format has no place for {fields}"),
        };
        Some(format!("{loss}, so the new file may get another verdict"))
    }

    fn add_time(&mut self, line: &Line) {
        if line.time_ns.is_none() || self.has_broken_tie {
            return;
        }
        let is_tied = line.time_ns == self.completed_ns;
        match line.kind {
            Kind::Invoke if is_tied => {
                self.has_broken_tie = self.completers.iter().any(|process| *process != line.process);
            }
            Kind::Ok => {
                if !is_tied {
                    self.completers.clear();
                }
                self.completed_ns = line.time_ns;
                self.completers.push(line.process.clone());
            }
            _ => {}
        }
    }

    fn add_json(&mut self, form: &Form) {
        match form {
            Form::Nil | Form::Bool(_) | Form::Int(_) => {}
            Form::Vector(parts) | Form::Set(parts) => parts.iter().for_each(|part| self.add_json(part)),
            Form::Map(entries) => entries.iter().for_each(|(_, value)| self.add_json(value)),
            Form::Tagged(_, form) => self.add_json(form),
            scalar => {
                let json = JsonValue::of(scalar).to_string();
                let hash = FxBuildHasher.hash_one(scalar);
                let is_integer = matches!(scalar, Form::Number(_))
                    && matches!(Form::parse(&json, Syntax::Json), Some(Form::Int(_)));
                if is_integer || *self.scalars.entry(FxBuildHasher.hash_one(json)).or_insert(hash) != hash {
                    self.merged.get_or_insert_with(|| excerpt(&scalar.to_string()));
                }
            }
        }
    }
}
