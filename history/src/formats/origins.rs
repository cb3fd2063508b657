//! Leads from the id of an operation back to its entries in a file that another tool wrote.
//!
//! Checkers number the operations by their invocations, and keep no positions. Loading a key-value history into memory
//! notes them in a compact list. For any other check, the file is read again when somebody asks.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use serde::Serialize;

use super::jepsen::line::Line;
use super::jepsen::operations::{Op, Step};
use super::{Caveats, Form, Format, FormatError, Input, Place};
use crate::check::Pipeline;
use crate::display::printable;

/// A row that starts further right than any indentation shares its line, as in a JSON array without line breaks.
const INDENTED_COLUMN_MAX: usize = 32;

/// Where the operations of a history are in its file. It is empty for Ordeal's formats, whose files have the ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Origins {
    /// Whether the numbers are those of Jepsen's `:index`. Otherwise they count lines.
    pub has_indices: bool,
    /// The entries, by the id of their operation.
    pub by_id: BTreeMap<u64, Origin>,
}

/// The numbers of the entries of one operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Origin {
    /// That of the invocation.
    pub invoked: Option<u64>,
    /// That of the completion.
    pub completed: Option<u64>,
    /// The byte of the line at which its row starts, if the line has earlier rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub column: Option<usize>,
    /// The file, if the history has several. It must be escaped before it is shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<Arc<str>>,
}

/// One of the files of a history that has several.
struct Part {
    name: Arc<str>,
    /// Whether its entries are read from its lines.
    has_lines: bool,
}

/// The numbers of the entries that have been loaded, in eight bytes for each operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EntryNumbers {
    has_indices: Option<bool>,
    /// Indexed by the operation's id. It ends before the first operation that is numbered out of turn.
    operations: Vec<PackedOrigin>,
}

/// An [`Origin`] in which `u32::MAX` stands for a number that is unknown or too large.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PackedOrigin {
    invoked: u32,
    completed: u32,
}

impl EntryNumbers {
    /// Returns the number of a line. The first line decides whether the numbers are indices.
    pub(super) fn of_line(&mut self, line: &Line) -> Option<u64> {
        number(line, *self.has_indices.get_or_insert(line.index.is_some()))
    }

    /// Notes the step that the line with this number took.
    pub(super) fn note(&mut self, step: &Step<'_>, number: Option<u64>) {
        let number = number.and_then(|number| u32::try_from(number).ok()).unwrap_or(u32::MAX);
        match step {
            // There is no room for its column, so the list ends here.
            Step::Invoke(op) if shared_line_column(op).is_some() => {}
            Step::Invoke(op) if op.id == self.operations.len() as u64 => {
                self.operations.push(PackedOrigin { invoked: number, completed: u32::MAX });
            }
            Step::Complete(op, _) => {
                if let Some(origin) = usize::try_from(op.id).ok().and_then(|id| self.operations.get_mut(id)) {
                    origin.completed = number;
                }
            }
            Step::Invoke(_) | Step::Fault(_) => {}
        }
    }
}

impl Origins {
    /// Returns the origins that were noted while a history was loaded, unless one of them is incomplete.
    #[must_use]
    pub fn noted(caveats: &Caveats, ids: &[u64]) -> Option<Origins> {
        let numbers = &caveats.entry_numbers;
        let mut origins = Origins { has_indices: numbers.has_indices?, by_id: BTreeMap::new() };
        for &id in ids {
            let &PackedOrigin { invoked, completed } = numbers.operations.get(usize::try_from(id).ok()?)?;
            if invoked == u32::MAX || completed == u32::MAX {
                return None;
            }
            origins.by_id.insert(
                id,
                Origin {
                    invoked: Some(invoked.into()),
                    completed: Some(completed.into()),
                    ..Origin::default()
                },
            );
        }
        Some(origins)
    }

    /// Finds the operations with ids up to `id_max`, as `pipeline` numbers them.
    ///
    /// # Errors
    /// If the file is unreadable or damaged.
    pub fn read(pipeline: &Pipeline, id_max: u64) -> Result<Origins, FormatError> {
        let input = &pipeline.input;
        if input.other_files.is_empty() && !has_lines(input)? {
            return Ok(Origins::default());
        }
        let has_initial_writes = pipeline.model.is_key_value()
            && pipeline.weaker_promise().is_none()
            && !input.initial_form().is_nil();
        input.retrying(|input| scan(input, pipeline.model.is_transactional(), has_initial_writes, id_max))
    }

    /// Returns what the numbers are: `:index` or `line`.
    #[must_use]
    pub fn unit(&self) -> &'static str {
        if self.has_indices { ":index" } else { "line" }
    }

    /// Describes the entries of an operation, as in `:index 700→701` or `line 3 of b.csv`.
    #[must_use]
    pub fn describe(&self, id: u64) -> Option<String> {
        let Origin { invoked, completed, column, file } = self.by_id.get(&id)?;
        let mut numbers = Vec::from_iter(invoked.iter().chain(completed).map(u64::to_string));
        numbers.dedup();
        let mut entries = format!("{} {}", self.unit(), numbers.join("→"));
        if let Some(column) = column {
            entries += &format!(" at column {column}");
        }
        match file {
            None if numbers.is_empty() => None,
            None => Some(entries),
            Some(file) if numbers.is_empty() => Some(format!("in {}", printable(file))),
            Some(file) => Some(format!("{entries} of {}", printable(file))),
        }
    }
}

/// Whether the entries of the first file are read from its lines. A directory has several files, each with its own.
fn has_lines(input: &Input) -> Result<bool, FormatError> {
    Ok(!matches!(input.detected_format()?, Format::Ordeal | Format::Binary) && !input.file().is_dir())
}

/// Returns the files of a history that has several, in the order in which [`Place::InFile`] numbers them.
fn parts(input: &Input) -> Result<Vec<Part>, FormatError> {
    let mut parts = Vec::new();
    if input.other_files.is_empty() {
        return Ok(parts);
    }
    for path in std::iter::once(&input.path).chain(&input.other_files) {
        let mut part = Input::new(path, input.format);
        part.columns = input.columns.clone();
        parts.push(Part { name: path.to_string_lossy().into(), has_lines: has_lines(&part)? });
    }
    Ok(parts)
}

fn scan(
    input: &Input,
    is_transactional: bool,
    has_initial_writes: bool,
    id_max: u64,
) -> Result<Origins, FormatError> {
    let parts = parts(input)?;
    let mut matcher = input.matcher(is_transactional)?;
    let mut found: BTreeMap<u64, (Origin, Option<String>)> = BTreeMap::new();
    let mut numbers = EntryNumbers::default();
    let mut completed = 0;
    while completed <= id_max && matcher.advance().map_err(|error| error.in_file(&input.file()))? {
        let mut number = numbers.of_line(&matcher.line);
        let mut part = None;
        if let Place::InFile { file, line } = matcher.line.place {
            part = parts.get(file - 1);
            number = if part.is_some_and(|part| part.has_lines) { Some(line as u64) } else { None };
        }
        let step = matcher.step().map_err(|error| error.in_file(&input.file()))?;
        let (Step::Invoke(op) | Step::Complete(op, _)) = &step else { continue };
        if op.id > id_max {
            continue;
        }
        let (origin, key) = found.entry(op.id).or_default();
        *key = op.key.as_ref().filter(|_| has_initial_writes).map(Form::to_value);
        origin.column = shared_line_column(op);
        origin.file = part.map(|part| Arc::clone(&part.name));
        if let Step::Invoke(_) = step {
            origin.invoked = number;
        } else {
            origin.completed = number;
            completed += 1;
        }
    }
    // The initial write of each key takes an id, just before the first operation on it.
    let mut keys = HashSet::new();
    let by_id = found.into_iter().map(|(id, (origin, key))| {
        keys.extend(has_initial_writes.then_some(key));
        (id + keys.len() as u64, origin)
    });
    Ok(Origins { has_indices: numbers.has_indices.unwrap_or_default(), by_id: by_id.collect() })
}

/// Returns the column of a table's row that shares its line with an earlier one.
fn shared_line_column(op: &Op) -> Option<usize> {
    match op.place {
        Place::Text { column, .. } if column > INDENTED_COLUMN_MAX && op.notation.follows_file() => {
            Some(column)
        }
        _ => None,
    }
}

fn number(line: &Line, has_indices: bool) -> Option<u64> {
    match line.place {
        _ if has_indices => line.index,
        Place::Text { line, .. } => Some(line as u64),
        Place::Byte(_) | Place::InFile { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pipeline(dir: &tempfile::TempDir, text: &str) -> Pipeline {
        let path = dir.path().join("history.edn");
        std::fs::write(&path, text).unwrap();
        Pipeline::new(Input::new(&path, None), None).unwrap()
    }

    const HISTORY: &str = "\
        {:index 10, :process :nemesis, :type :info, :f :start, :value nil}
        {:index 11, :process 0, :type :invoke, :f :write, :value [1 5]}
        {:index 12, :process 1, :type :invoke, :f :read, :value [2 nil]}
        {:index 13, :process 1, :type :ok, :f :read, :value [2 7]}
        {:index 14, :process 0, :type :ok, :f :write, :value [1 5]}
        {:index 15, :process 0, :type :invoke, :f :write, :value [1 6]}";

    #[test]
    fn an_operation_has_its_indices_or_else_its_lines() {
        let dir = tempfile::tempdir().unwrap();
        let described = |text: &str, id_max| {
            let origins = Origins::read(&pipeline(&dir, text), id_max).unwrap();
            Vec::from_iter((0..3).filter_map(|id| origins.describe(id)))
        };
        assert_eq!(described(HISTORY, u64::MAX), [":index 11→14", ":index 12→13", ":index 15"]);
        assert_eq!(described(HISTORY, 0), [":index 11→14"]);
        assert_eq!(described(&HISTORY.replace(":index", ":x"), 9), ["line 2→5", "line 3→4", "line 6"]);
    }

    #[test]
    fn loading_notes_the_origins_that_a_second_reading_finds() {
        let dir = tempfile::tempdir().unwrap();
        for text in [HISTORY.to_owned(), HISTORY.replace(":index", ":x")] {
            let mut pipeline = pipeline(&dir, &text);
            let (_, caveats) = pipeline.load().unwrap();
            assert_eq!(Origins::noted(&caveats, &[0, 1]), Some(Origins::read(&pipeline, 1).unwrap()));
            assert_eq!(Origins::noted(&caveats, &[0, 2]), None, "it has no completion");
            pipeline.input.initial = Some("0".to_owned());
            assert_eq!(
                Origins::noted(&pipeline.load().unwrap().1, &[1]),
                None,
                "initial writes shift the ids"
            );
        }
    }

    #[test]
    fn initial_writes_do_not_displace_the_origins() {
        let dir = tempfile::tempdir().unwrap();
        let mut pipeline = pipeline(&dir, HISTORY);
        pipeline.input.initial = Some("0".to_owned());
        let history = pipeline.run(&|_| {}).unwrap().history;
        let read = history.operations.iter().find(|op| op.client.0 == 1).unwrap();
        assert_eq!(Origins::read(&pipeline, u64::MAX).unwrap().describe(read.id.0).unwrap(), ":index 12→13");
    }
}
