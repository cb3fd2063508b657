//! A list of fault kinds, as in `--faults`, `set faults` and a system file's `faults`.
//!
//! ```text
//! kill,partition       these kinds, and those that they include
//! all,-power           everything that is available, except power losses
//! all,-disk,sync-stall no disk faults, except for one kind of that family
//! ```
//!
//! The order does not matter. A kind's own name wins over the name of the kind that includes it.

use std::fmt;
use std::str::FromStr;

use ordeal_output::failure::{SettingsError, invalid};

use super::{FaultKind, KindSet};

/// A list of fault kinds in the syntax of `--faults`, such as `all,-power`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FaultSelection {
    pub start: Start,
    /// The kinds that it names, which a run must be able to inject.
    pub named: KindSet,
    /// The kinds that it names after a minus sign.
    pub excluded: KindSet,
}

/// The kinds that a list has before any is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    Nothing,
    All,
    /// All, of which the seed then chooses some.
    Swarm,
}

impl FaultSelection {
    /// Everything that is available.
    pub const ALL: FaultSelection =
        FaultSelection { start: Start::All, named: KindSet::EMPTY, excluded: KindSet::EMPTY };

    /// Returns the list that names these kinds, and so has those that they include.
    pub fn of(kinds: impl IntoIterator<Item = FaultKind>) -> FaultSelection {
        FaultSelection { start: Start::Nothing, named: kinds.into_iter().collect(), excluded: KindSet::EMPTY }
    }

    /// Returns a list that gives a run exactly these kinds.
    pub fn exactly(kinds: KindSet) -> FaultSelection {
        let bases = kinds.filter(FaultKind::is_base);
        let included = bases.with_included();
        FaultSelection {
            start: Start::Nothing,
            named: bases.union(kinds.difference(included)),
            excluded: included.difference(kinds),
        }
    }

    /// Parses the items of a list.
    pub(crate) fn of_items(items: &[&str]) -> Result<FaultSelection, SettingsError> {
        let mut start = None;
        let mut named = KindSet::default();
        let mut excluded = KindSet::default();
        for item in items {
            let own_start = match item.trim() {
                "none" => Start::Nothing,
                "all" => Start::All,
                "swarm" => Start::Swarm,
                name => {
                    match name.strip_prefix('-') {
                        Some(name) => excluded.insert(find(name)?),
                        None => named.insert(find(name)?),
                    }
                    continue;
                }
            };
            if *start.get_or_insert(own_start) != own_start {
                return invalid("`all`, `none` and `swarm` exclude each other", "use one of them");
            }
        }
        if let Some(kind) = named.intersection(excluded).iter().next() {
            return invalid(
                format!("fault `{kind}` is both named and left out"),
                format!("drop `{kind}` or `-{kind}`"),
            );
        }
        if matches!(start, Some(Start::Nothing | Start::Swarm)) && !named.families().is_empty() {
            return invalid(
                "`none` and `swarm` take no further kinds",
                "list only kinds, or leave some out, as in swarm,-power",
            );
        }
        // A list that only leaves kinds out starts from all.
        let implied_start =
            if named.is_empty() && !excluded.is_empty() { Start::All } else { Start::Nothing };
        Ok(FaultSelection { start: start.unwrap_or(implied_start), named, excluded })
    }

    /// Leaves out a base kind, but not the kinds that it includes.
    pub fn leave_out_only(&mut self, base: FaultKind) {
        self.named = self.named.union(self.kinds().within(&[base]));
        self.named.remove(base);
        if self.start != Start::Nothing {
            self.excluded.insert(base);
        }
    }

    /// Returns the kinds that the list permits, if `all` stands for the given ones. A base kind permits its whole family.
    pub fn permitted(self, all: KindSet) -> KindSet {
        let mut kinds = self.named;
        if self.start != Start::Nothing {
            kinds = kinds.union(all);
        }
        kinds.with_families().difference(self.excluded.with_families()).union(self.named)
    }

    /// Returns the kinds that the list gives a run, whether or not they are available.
    pub fn kinds(self) -> KindSet {
        self.permitted(KindSet::all()).filter(|kind| !kind.is_opt_in()).union(self.named)
    }

    /// Returns whether it names a member of a family.
    pub fn names_family(self, family: FaultKind) -> bool {
        self.named.families().contains(&family)
    }
}

impl FromStr for FaultSelection {
    type Err = SettingsError;

    fn from_str(text: &str) -> Result<FaultSelection, SettingsError> {
        FaultSelection::of_items(&Vec::from_iter(text.split(',')))
    }
}

impl fmt::Display for FaultSelection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut items = self.named.names();
        match self.start {
            Start::All => items.insert(0, "all"),
            Start::Swarm => items.insert(0, "swarm"),
            Start::Nothing if items.is_empty() => items.push("none"),
            Start::Nothing => {}
        }
        f.write_str(&items.join(","))?;
        for kind in self.excluded.iter() {
            write!(f, ",-{kind}")?;
        }
        Ok(())
    }
}

fn find(name: &str) -> Result<FaultKind, SettingsError> {
    match FaultKind::find(name) {
        Some(kind) => Ok(kind),
        None => invalid(
            format!("unknown fault `{}`", name.escape_debug()),
            format!("the kinds are {}; `all,-power` has all but one", KindSet::all()),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_wins_over_the_kind_that_includes_it() {
        for (list, present, absent) in [
            ("kill", "kill stop kill-process", "pause rollback"),
            ("kill,-stop", "kill kill-process", "stop"),
            ("stop", "stop", "kill kill-process"),
            ("all,-power", "kill disk sync-stall", "power stalls rollback"),
            ("-power", "kill disk", "power"),
            ("all,-kill", "pause", "kill stop"),
            ("stop, -kill, all", "pause stop", "kill kill-process"),
            ("all,stalls,-pause", "stalls", "pause"),
            ("none,stalls", "stalls", "pause"),
            ("swarm,-disk", "power", "disk sync-stall"),
        ] {
            let selection: FaultSelection = list.parse().unwrap();
            let kinds = selection.kinds();
            assert!(present.split(' ').all(|name| kinds.contains(find(name).unwrap())), "{list}: {kinds}");
            assert!(!absent.split(' ').any(|name| kinds.contains(find(name).unwrap())), "{list}: {kinds}");
            assert_eq!(selection.to_string().parse(), Ok(selection));
            let stored: FaultSelection = FaultSelection::exactly(kinds).to_string().parse().unwrap();
            assert_eq!(stored.kinds(), kinds, "{list}");
        }
    }

    #[test]
    fn contradictions_and_unknown_names_are_refused() {
        for list in
            ["", "kill,", "-", "-all", "--kill", "kill,-kill", "all,none", "swarm,kill", "none,kill", "-fire"]
        {
            assert!(list.parse::<FaultSelection>().is_err(), "{list}");
        }
    }
}
