//! Counts the selected operations by node, function, outcome, error or fault, with their latency.
//!
//! `script/counts.js` does the same on the page, and a test compares the two.

use std::str::FromStr;

use ordeal_history::display::Status;
use ordeal_results::verdict::Quantiles;
use rustc_hash::FxHashMap;

use super::bands::Overlaps;
use super::filter::Selection;
use super::table::{Context, TableRow};

/// The outcomes in their order, with the words that a filter has for them.
const OUTCOMES: [(Status, &str); 3] =
    [(Status::Ok, "ok"), (Status::Failed, "fail"), (Status::Unknown, "unknown")];
/// The value of an operation that has no error or no fault.
const NONE: usize = usize::MAX;

/// A property by which operations are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dimension {
    Node,
    Function,
    Outcome,
    /// The [reason](super::errors) of the error.
    Error,
    /// An operation counts under each fault that overlaps it.
    Fault,
}

/// The operations that agree in the chosen dimensions.
pub struct Count {
    /// One for each dimension, as a filter names it. `None` is an unknown node, no error or no fault.
    pub values: Vec<Option<String>>,
    /// The description of the fault, if that is a dimension.
    pub fault_name: Option<String>,
    pub ok: usize,
    pub failed: usize,
    pub unknown: usize,
    /// That of the successes, or without any, that of the operations that returned.
    pub latency: Option<Quantiles>,
}

/// The values of a row, as indices into the lists of the table, by [`Dimension`]. One that was not chosen is 0.
type Key = [usize; Dimension::ALL.len()];

#[derive(Default)]
struct Group {
    successes_ns: Vec<u64>,
    errors_ns: Vec<u64>,
    failed: usize,
    unknown: usize,
}

impl Dimension {
    pub const ALL: [Dimension; 5] =
        [Dimension::Node, Dimension::Function, Dimension::Outcome, Dimension::Error, Dimension::Fault];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Dimension::Node => "node",
            Dimension::Function => "function",
            Dimension::Outcome => "outcome",
            Dimension::Error => "error",
            Dimension::Fault => "fault",
        }
    }
}

impl FromStr for Dimension {
    type Err = String;

    /// It also takes the names that a filter has for them.
    fn from_str(text: &str) -> Result<Dimension, String> {
        let name = match text.trim() {
            "f" => "function",
            "reason" => "error",
            name => name,
        };
        let found = Dimension::ALL.into_iter().find(|dimension| dimension.name() == name);
        found.ok_or_else(|| format!("expected one of {}", Dimension::ALL.map(Dimension::name).join(", ")))
    }
}

impl Selection {
    /// Returns a row for each combination that occurs, sorted by the first dimension, then by the second, and so on.
    #[must_use]
    pub fn counts(&self, by: &[Dimension], context: &Context) -> Vec<Count> {
        let faults = Overlaps::new(context.bands.iter().filter(|band| band.is_fault));
        let mut groups = Vec::from_iter(self.groups(by, &faults));
        let mut totals = FxHashMap::<usize, usize>::default();
        for (key, group) in &groups {
            *totals.entry(key[Dimension::Error as usize]).or_default() += group.failed + group.unknown;
        }
        // Faults and outcomes have an order of their own. The most frequent error comes first, and n2 before n10.
        let rank = |dimension: Dimension, index: usize| {
            let value = self.value(dimension, index, &faults);
            let number = match dimension {
                Dimension::Node => value.as_ref().map_or(0, String::len),
                Dimension::Function => 0,
                Dimension::Outcome | Dimension::Fault => index,
                Dimension::Error => usize::MAX - totals[&index],
            };
            (value.is_none(), number, value)
        };
        groups.sort_by_cached_key(|(key, _)| {
            Vec::from_iter(by.iter().map(|&dimension| rank(dimension, key[dimension as usize])))
        });

        let mut counts = Vec::new();
        for (key, mut group) in groups {
            let mut fault_name = None;
            if by.contains(&Dimension::Fault) {
                fault_name = faults.bands.get(key[Dimension::Fault as usize]).map(|band| band.name.clone());
            }
            counts.push(Count {
                values: by
                    .iter()
                    .map(|&dimension| self.value(dimension, key[dimension as usize], &faults))
                    .collect(),
                fault_name,
                ok: group.successes_ns.len(),
                failed: group.failed,
                unknown: group.unknown,
                latency: Quantiles::of(&mut group.successes_ns)
                    .or_else(|| Quantiles::of(&mut group.errors_ns)),
            });
        }
        counts
    }

    fn groups(&self, by: &[Dimension], faults: &Overlaps<'_>) -> FxHashMap<Key, Group> {
        let mut groups = FxHashMap::<Key, Group>::default();
        for &position in &self.positions {
            let row = &self.table.rows[position];
            let mut key = Key::default();
            for &dimension in by {
                key[dimension as usize] = match dimension {
                    Dimension::Node => row.node,
                    Dimension::Function => row.function,
                    Dimension::Outcome => {
                        OUTCOMES.iter().take_while(|(status, _)| *status != row.status).count()
                    }
                    Dimension::Error => row.reason.unwrap_or(NONE),
                    Dimension::Fault => NONE,
                };
            }
            let mut has_fault = false;
            if by.contains(&Dimension::Fault) {
                for fault in faults.of(row.invoked_ns, row.returned_ns) {
                    has_fault = true;
                    key[Dimension::Fault as usize] = fault;
                    groups.entry(key).or_default().add(row);
                }
            }
            if !has_fault {
                groups.entry(key).or_default().add(row);
            }
        }
        groups
    }

    fn value(&self, dimension: Dimension, index: usize, faults: &Overlaps<'_>) -> Option<String> {
        match dimension {
            Dimension::Node => Some(self.table.nodes[index].label.clone()).filter(|label| !label.is_empty()),
            Dimension::Function => Some(self.table.functions.all[index].clone()),
            Dimension::Outcome => Some(OUTCOMES[index].1.to_owned()),
            Dimension::Error => self.table.reasons.all.get(index).cloned(),
            Dimension::Fault => faults.bands.get(index).map(|band| band.id()),
        }
    }
}

impl Group {
    fn add(&mut self, row: &TableRow) {
        let latency_ns = row.returned_ns.map(|returned_ns| returned_ns.saturating_sub(row.invoked_ns));
        match row.status {
            Status::Ok => return self.successes_ns.push(latency_ns.unwrap_or(0)),
            Status::Failed => self.failed += 1,
            Status::Unknown => self.unknown += 1,
        }
        self.errors_ns.extend(latency_ns);
    }
}
