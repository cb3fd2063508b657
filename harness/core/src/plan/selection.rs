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

use ordeal_history::display::counted;

use super::settings::invalid;
use super::{Capabilities, FaultKind, FaultSet, Kind, KindSet, LeftOut, SettingsError, VOTERS_MIN};

/// A list of fault kinds in the syntax of `--faults`, such as `all,-power`. Unlike a [`FaultSet`], it can name any kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FaultSelection {
    pub(crate) start: Start,
    /// The kinds that it names, which a run must be able to inject.
    pub(crate) named: KindSet,
    /// The kinds that it names after a minus sign.
    pub(crate) excluded: KindSet,
}

/// The kinds that a list has before any is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Nothing,
    All,
    /// All, of which the seed then chooses some.
    Swarm,
}

/// The kinds of a list that a run can inject.
pub(crate) struct Available {
    pub(crate) kinds: KindSet,
    /// The families of `all` that it cannot.
    pub(crate) left_out: Vec<LeftOut>,
}

impl FaultSelection {
    /// Returns a list that gives a run exactly these kinds.
    pub(crate) fn exactly(kinds: KindSet) -> FaultSelection {
        let bases = kinds.filter(Kind::is_base);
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

    /// Returns the kinds that the list permits, if `all` stands for the given ones. A base kind permits its whole family.
    pub(crate) fn permitted(self, all: KindSet) -> KindSet {
        let mut kinds = self.named;
        if self.start != Start::Nothing {
            kinds = kinds.union(all);
        }
        kinds.with_families().difference(self.excluded.with_families()).union(self.named)
    }

    /// Returns the kinds that the list gives a run, whether or not they are available.
    pub(crate) fn kinds(self) -> KindSet {
        self.permitted(KindSet::all()).filter(|kind| !kind.is_opt_in()).union(self.named)
    }

    /// Returns whether it names a member of a family.
    pub(crate) fn names_family(self, family: FaultKind) -> bool {
        self.named.families().contains(&family)
    }

    /// Finds the available kinds. A named kind must be available, and any other is left out with the reason.
    ///
    /// Only a plan that `is_uniform` needs extra nodes, for faults that overlap by chance.
    pub(crate) fn resolve(
        self,
        capabilities: &Capabilities,
        is_uniform: bool,
    ) -> Result<Available, SettingsError> {
        let mut kinds = self.kinds();
        let mut left_out = Vec::new();
        for family in kinds.families() {
            let Some(reason) = capabilities.obstacle(family, is_uniform) else { continue };
            let members = kinds.within(&[family]);
            if let Some(kind) = members.intersection(self.named).iter().next() {
                return unavailable(kind, &reason, capabilities);
            }
            kinds = kinds.difference(members);
            // Nobody misses migrations in a cluster of one group.
            if capabilities.groups > 1 || !family.is_of_groups() {
                left_out.push((family, reason));
            }
        }
        Ok(Available { kinds, left_out })
    }

    /// Returns the released set with the same families.
    pub(super) fn to_released(self) -> FaultSet {
        let named = self.named.families();
        match self.start {
            Start::Nothing => FaultSet::Named(named),
            Start::Swarm => FaultSet::Swarm,
            Start::All if named.is_empty() => FaultSet::All,
            Start::All => FaultSet::AllAnd(named),
        }
    }
}

impl From<FaultSet> for FaultSelection {
    fn from(set: FaultSet) -> FaultSelection {
        let (start, families) = match set {
            FaultSet::All => (Start::All, Vec::new()),
            FaultSet::AllAnd(families) => (Start::All, families),
            FaultSet::Swarm => (Start::Swarm, Vec::new()),
            FaultSet::Named(families) => (Start::Nothing, families),
        };
        FaultSelection { start, named: KindSet::bases_of(&families), excluded: KindSet::default() }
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

fn find(name: &str) -> Result<&'static Kind, SettingsError> {
    match Kind::find(name) {
        Some(kind) => Ok(kind),
        None => invalid(
            format!("unknown fault `{}`", name.escape_debug()),
            format!("the kinds are {}; `all,-power` has all but one", KindSet::all()),
        ),
    }
}

fn unavailable<T>(kind: &Kind, reason: &str, capabilities: &Capabilities) -> Result<T, SettingsError> {
    let Capabilities { nodes, groups, .. } = capabilities;
    let remedy = match kind.family {
        family if capabilities.refused.contains_key(&family) => "`ordeal doctor` says what is missing",
        family if family.is_of_groups() => "--groups 2",
        FaultKind::Members if *nodes >= VOTERS_MIN => "leave --replicas out",
        _ => "--nodes 5",
    };
    let size = format!("{} and {}", counted(*nodes as usize, "node"), counted(*groups as usize, "group"));
    invalid(
        format!("fault `{kind}` is unavailable with {size}: {reason}"),
        format!("{remedy}, or leave `{kind}` out of --faults"),
    )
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
