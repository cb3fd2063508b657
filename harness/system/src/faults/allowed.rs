//! The fault kinds that a system file or a role allows.

use anyhow::ensure;

use super::{FaultKind, FaultSelection, KindSet, Start};
use crate::NodeRole;

/// The value of `faults` in a system file.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AllowedFaults {
    /// All kinds that may hit the nodes.
    permitted: KindSet,
    /// Those that the list names.
    named: KindSet,
}

/// The things that the nodes of a role have, and that some faults need.
pub(crate) struct Equipment {
    pub has_disk: bool,
    pub has_clocks: bool,
    pub has_admin_api: bool,
}

impl AllowedFaults {
    /// Parses a list. `admin` names the kinds for which the file has commands.
    pub fn parse(list: Option<&[String]>, admin: &[&str]) -> anyhow::Result<AllowedFaults> {
        let selection = match list {
            Some(items) => FaultSelection::of_items(&Vec::from_iter(items.iter().map(String::as_str)))?,
            None => FaultSelection::ALL,
        };
        ensure!(
            selection.start != Start::Swarm,
            "`swarm` is no fault\nhint: give it to a run, as --faults swarm"
        );
        let possible =
            KindSet::all().filter(|kind| !kind.family().is_change() || admin.contains(&kind.name()));
        for kind in selection.named.iter() {
            ensure!(
                !kind.family().is_of_groups(),
                "only the built-in store has the fault `{kind}`\nhint: leave it out"
            );
            ensure!(
                possible.contains(kind),
                "the fault `{kind}` is unavailable: members and transfer need [admin]"
            );
        }
        let mut permitted = selection.permitted(possible);
        // Stored schedules kill single processes of nodes that are otherwise only stopped.
        let only_stops =
            permitted.needs_graceful(FaultKind::Kill) && !selection.excluded.contains(FaultKind::Kill);
        if only_stops && !selection.excluded.contains(FaultKind::KillProcess) {
            permitted.insert(FaultKind::KillProcess);
        }
        // A run has damage only if it names it, so a list that allows any fault need not name it too.
        let damage = FaultKind::Damage;
        if !permitted.is_empty() && !selection.excluded.contains(damage) {
            permitted.insert(damage);
        }
        Ok(AllowedFaults { permitted, named: selection.named })
    }

    /// Returns the names of the base kinds that can be injected in some form, and of the other kinds that were named.
    /// Damage is among them only if it was named.
    pub fn names(self) -> Vec<String> {
        let mut listed = self.listed();
        if !self.named.contains(FaultKind::Damage) {
            listed.remove(FaultKind::Damage);
        }
        to_strings(listed)
    }

    /// Returns whether the names of base kinds describe the list in full.
    pub(crate) fn has_only_whole_families(self) -> bool {
        let listed = self.listed();
        let has_damage = self.permitted.is_empty() || self.permitted.contains(FaultKind::Damage);
        has_damage && listed.iter().all(FaultKind::is_base) && listed.with_families() == self.permitted
    }

    /// Returns a role that has only its faults set: those for which its nodes have the equipment.
    pub(crate) fn to_role(mut self, equipment: &Equipment) -> NodeRole {
        self.permitted = self.permitted.filter(|kind| match kind.family() {
            FaultKind::Power | FaultKind::Disk | FaultKind::Damage => equipment.has_disk,
            FaultKind::Clocks => equipment.has_clocks,
            FaultKind::Members | FaultKind::Transfer => equipment.has_admin_api,
            _ => true,
        });
        let listed = self.listed();
        NodeRole {
            faults: Some(to_strings(listed)),
            excluded_faults: to_strings(listed.with_families().difference(self.permitted)),
            only_stops: self.permitted.needs_graceful(FaultKind::Kill),
            ..NodeRole::default()
        }
    }

    /// A graceful form is listed as the kind that it replaces.
    fn listed(self) -> KindSet {
        let bases = KindSet::all().filter(|kind| kind.is_base() && self.permitted.can_inject(kind));
        bases.union(self.named.intersection(self.permitted).filter(|kind| !kind.is_graceful()))
    }
}

impl NodeRole {
    /// Returns the kinds that may hit it.
    pub fn kinds(&self) -> KindSet {
        let mut kinds = match self.faults {
            Some(_) => self.listed_kinds().with_families(),
            None => KindSet::all(),
        };
        // A stored role may have only this.
        if self.only_stops {
            kinds.remove(FaultKind::Kill);
        }
        kinds.difference(to_kinds(&self.excluded_faults))
    }

    /// Returns the kinds that its list of faults names.
    pub fn listed_kinds(&self) -> KindSet {
        to_kinds(self.faults.as_deref().unwrap_or_default())
    }
}

fn to_kinds(names: &[String]) -> KindSet {
    names.iter().filter_map(|name| FaultKind::find(name)).collect()
}

fn to_strings(kinds: KindSet) -> Vec<String> {
    kinds.iter().map(|kind| kind.to_string()).collect()
}
