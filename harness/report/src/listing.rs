//! Reads the operations of a run or a file for the tools that list them without checking them.

use ordeal_history::check::{CheckError, Pipeline};
use ordeal_history::display::{Notation, Row, Timeline};
use ordeal_history::formats::{Caveats, FaultNote};
use ordeal_history::models::ModelKind;
use ordeal_history::{Budget, ClientId, History};
use ordeal_results::artifacts::RunDir;
use ordeal_results::verdict::histories;
use ordeal_results::verdict::workload::recorded;

use super::entry::Entry;

/// The operations of a history.
pub enum Listing {
    Keys(History),
    Rows(Vec<Row>),
}

/// The contents of a history file.
pub struct FileListing {
    pub operations: Listing,
    pub faults: Vec<FaultNote>,
    pub warnings: Vec<String>,
    pub caveats: Caveats,
    pub notation: Notation,
}

impl FileListing {
    /// Reads the operations on the pipeline's keys, under the ids that its check gives them. The values of the `cited`
    /// ones stay whole.
    pub fn read(pipeline: &Pipeline, cited: &[u64]) -> Result<FileListing, CheckError> {
        // The check of a weaker promise numbers operations without the initial writes.
        let omits_initial_writes = pipeline.input.initial.is_some() && pipeline.weaker_promise().is_some();
        if pipeline.model.is_key_value() && !omits_initial_writes && pipeline.input.is_key_value()? {
            let (imported, caveats) = pipeline.load()?;
            let notation = imported.loaded.history.notation.clone();
            let (operations, warnings) = (Listing::Keys(imported.loaded.history), imported.loaded.warnings);
            return Ok(FileListing { operations, faults: imported.faults, warnings, caveats, notation });
        }
        let Timeline { mut rows, faults, warnings, notation } =
            Timeline::read_citing(&pipeline.input, pipeline.model.is_transactional(), cited)?;
        pipeline.require_keys(rows.iter().flat_map(|row| row.keys.clone()))?;
        let is_selected =
            |row: &Row| pipeline.keys.is_empty() || row.keys.iter().any(|key| pipeline.selects(key));
        rows.retain(|row| is_selected(row) || cited.contains(&row.id));
        Ok(FileListing {
            operations: Listing::Rows(rows),
            faults,
            warnings,
            caveats: Caveats::default(),
            notation,
        })
    }
}

impl Listing {
    /// Reads the history of a run's own workload, as far as it has been recorded.
    pub fn of_run(dir: &RunDir) -> anyhow::Result<Listing> {
        if !dir.history().exists() {
            return Ok(Listing::Rows(Vec::new()));
        }
        let history = histories::of_run(dir, &Budget::default())?.swap_remove(0);
        if history.record.key_value && history.model.as_ref().is_some_and(ModelKind::is_key_value) {
            return Ok(Listing::Keys(recorded(dir)?.0));
        }
        Ok(Listing::Rows(history.rows()?))
    }

    /// Returns the operations that were recorded.
    #[must_use]
    pub fn entries(&self) -> Vec<&dyn Entry> {
        match self {
            Listing::Keys(history) => {
                let recorded = history.operations.iter().filter(|op| op.client != ClientId::INITIAL);
                recorded.map(|op| op as &dyn Entry).collect()
            }
            Listing::Rows(rows) => entries(rows),
        }
    }
}

/// Views operations of one type as those of any.
pub(super) fn entries<T: Entry>(operations: &[T]) -> Vec<&dyn Entry> {
    operations.iter().map(|op| op as &dyn Entry).collect()
}
