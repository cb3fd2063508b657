//! The table of roles against fault kinds, which says what a run or a night has tested.

use std::collections::BTreeMap;

use ordeal_plan::{FaultKind, KindSet};
use ordeal_system::NodeRole;
use serde::{Deserialize, Serialize};

/// The row of a system without roles.
const ALL_NODES: &str = "nodes";
/// Kinds that alone do not show that a role was attacked. Episodes slow links down to time their other faults, and a pause
/// of the clients hits no node.
const INCIDENTAL: [&str; 2] = ["packets", "pause-clients"];

/// The faults that each role has had, by kind. A cell is absent if that kind cannot hit that role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FaultTable {
    /// The cells, by role and then by kind. A system without roles has the one row `nodes`.
    pub roles: BTreeMap<String, BTreeMap<String, FaultCell>>,
}

/// The faults of one kind on one role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FaultCell {
    /// The number that were verified.
    pub faults: u64,
    /// The operations that were in progress during each of them, whatever their outcome.
    pub operations: u64,
    /// Their numbers in the event log, until the operations are counted.
    #[serde(skip)]
    pub numbers: Vec<usize>,
}

impl FaultTable {
    /// Explains the result of [`FaultTable::grid`].
    pub const LEGEND: &str = "Each cell has the number of faults and, in parentheses, the operations that ran during them. \
                              A dash means that the kind is not allowed there, or has nothing to hit.";

    /// Returns whether it has no cell.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.roles.is_empty()
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &FaultTable) {
        for (role, cells) in &other.roles {
            for (kind, cell) in cells {
                let sum = self.roles.entry(role.clone()).or_default().entry(kind.clone()).or_default();
                sum.faults += cell.faults;
                sum.operations += cell.operations;
            }
        }
    }

    /// Returns the rows for display, the header first. Each has a kind, and then a cell for each role.
    #[must_use]
    pub fn grid(&self) -> Vec<Vec<String>> {
        let mut rows =
            vec![Vec::from_iter(["fault".to_owned()].into_iter().chain(self.roles.keys().cloned()))];
        for kind in KindSet::all().iter() {
            if !self.roles.values().any(|cells| cells.contains_key(kind.name())) {
                continue;
            }
            let mut row = vec![kind.to_string()];
            for cells in self.roles.values() {
                row.push(match cells.get(kind.name()) {
                    None => "-".to_owned(),
                    Some(FaultCell { faults: 0, .. }) => "never".to_owned(),
                    Some(FaultCell { faults, operations, .. }) => format!("{faults} ({operations})"),
                });
            }
            rows.push(row);
        }
        rows
    }

    /// Returns [`FaultTable::grid`] as lines with aligned columns.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let grid = self.grid();
        let width = |column: usize| grid.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let line = |row: &Vec<String>| {
            let cells = row.iter().enumerate().map(|(column, text)| format!("{text:<0$}  ", width(column)));
            String::from_iter(cells).trim_end().to_owned()
        };
        grid.iter().map(line).collect()
    }

    /// Returns a cell, which is then possible.
    pub fn cell_mut(&mut self, role: &NodeRole, kind: &str) -> &mut FaultCell {
        self.roles.entry(row_name(role).to_owned()).or_default().entry(kind.to_owned()).or_default()
    }

    /// Returns whether a kind can hit a role, and has not.
    pub fn lacks(&self, role: &NodeRole, kind: &str) -> bool {
        self.roles.get(row_name(role)).and_then(|cells| cells.get(kind)).is_some_and(|cell| cell.faults == 0)
    }

    /// Returns whether a kind has hit any role.
    pub fn has(&self, kind: &str) -> bool {
        self.roles.values().any(|cells| cells.get(kind).is_some_and(|cell| cell.faults > 0))
    }

    /// Returns whether a role may have faults, and has had none.
    pub fn has_spared(&self, role: &NodeRole) -> bool {
        let mut cells = self.attacks_on(role);
        if cells.keys().any(|kind| !INCIDENTAL.contains(kind)) {
            cells.retain(|kind, _| !INCIDENTAL.contains(kind));
        }
        !cells.is_empty() && cells.values().all(|cell| cell.faults == 0)
    }

    /// Returns whether a role has had faults, and no operation ran during any of them.
    pub(crate) fn was_idle(&self, role: &NodeRole) -> bool {
        let cells = self.attacks_on(role);
        cells.values().any(|cell| cell.faults > 0) && cells.values().all(|cell| cell.operations == 0)
    }

    /// Returns the cells of a role, without that of the stalls that go on beside all other faults.
    fn attacks_on(&self, role: &NodeRole) -> BTreeMap<&str, &FaultCell> {
        let mut attacks = BTreeMap::new();
        for (kind, cell) in self.roles.get(row_name(role)).into_iter().flatten() {
            if kind != FaultKind::Stalls.name() {
                attacks.insert(kind.as_str(), cell);
            }
        }
        attacks
    }
}

fn row_name(role: &NodeRole) -> &str {
    if role.name.is_empty() { ALL_NODES } else { &role.name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_link_alone_spares_a_role_and_tables_add_up() {
        let [api, db, proxy] =
            ["api", "db", "proxy"].map(|name| NodeRole { name: name.into(), ..NodeRole::default() });
        let mut table = FaultTable::default();
        for (role, kind, faults, operations) in [
            (&api, "stop", 1, 0),
            (&api, "kill", 0, 0),
            (&db, "kill", 0, 0),
            (&db, "packets", 2, 30),
            (&proxy, "packets", 2, 30),
        ] {
            *table.cell_mut(role, kind) = FaultCell { faults, operations, numbers: Vec::new() };
        }
        assert_eq!([&api, &db, &proxy].map(|role| table.has_spared(role)), [false, true, false]);
        assert_eq!([&api, &db, &proxy].map(|role| table.was_idle(role)), [true, false, false]);
        table.add(&table.clone());
        let expected = [
            "fault    api    db      proxy",
            "kill     never  never   -",
            "stop     2 (0)  -       -",
            "packets  -      4 (60)  4 (60)",
        ];
        assert_eq!(table.lines(), expected);
    }
}
