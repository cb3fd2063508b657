//! The released set of fault kinds, and the kinds that a topology and a machine allow.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::kind::Needs;
use super::settings::{SettingsError, invalid};
use super::{FaultKind, FaultSelection};

/// The requested fault kinds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultSet {
    /// Every kind that the build, the topology and the machine support.
    All,
    /// Like `All`, and these kinds are required.
    AllAnd(Vec<FaultKind>),
    /// A subset of `All`. The seed selects the kinds and their rates.
    Swarm,
    /// Exactly these kinds, all required. Sorted and without duplicates.
    Named(Vec<FaultKind>),
}

/// An unavailable fault kind, with the reason.
pub type LeftOut = (FaultKind, String);

/// The topology and machine properties that determine which fault kinds are available.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// Nodes of the cluster.
    pub nodes: u32,
    /// The number of data groups.
    pub groups: u32,
    /// Nodes per data group, or `None` for all.
    pub replicas: Option<u32>,
    /// Kinds that the machine or the network backend does not support, with the reason.
    pub refused: BTreeMap<FaultKind, String>,
}

impl Capabilities {
    /// Returns the capabilities of a machine that supports every fault, with each node in all groups.
    #[must_use]
    pub fn of(nodes: u32, groups: u32) -> Capabilities {
        Capabilities { nodes, groups, replicas: None, refused: BTreeMap::new() }
    }

    /// Returns the reason if this kind is unavailable.
    #[must_use]
    pub fn lack(&self, kind: FaultKind) -> Option<String> {
        self.obstacle(kind, true)
    }

    /// Like [`Capabilities::lack`]. Only a uniform plan needs extra nodes for faults that overlap by chance.
    pub(super) fn obstacle(&self, kind: FaultKind, is_uniform: bool) -> Option<String> {
        if let Some(reason) = kind.unsupported(self.nodes, self.groups)
            && (is_uniform || !matches!(kind.base().needs, Needs::Bystanders(..)))
        {
            return Some(reason.to_owned());
        }
        // A removed node would rejoin as a member of all groups.
        if kind == FaultKind::Members && self.replicas.is_some_and(|count| count < self.nodes) {
            return Some("with --replicas each group has nodes of its own".to_owned());
        }
        self.refused.get(&kind).cloned()
    }
}

impl FaultSet {
    /// Returns the available kinds, and those of `all` that are left out, with the reason.
    ///
    /// # Errors
    /// If a kind that was requested by name is unavailable.
    pub fn resolve(
        &self,
        capabilities: &Capabilities,
    ) -> Result<(Vec<FaultKind>, Vec<LeftOut>), SettingsError> {
        let available = FaultSelection::from(self.clone()).resolve(capabilities, true)?;
        Ok((available.kinds.families(), available.left_out))
    }
}

impl FromStr for FaultSet {
    type Err = SettingsError;

    /// Parses `none`, `swarm`, or a comma-separated list of `all` and fault kinds.
    fn from_str(text: &str) -> Result<Self, SettingsError> {
        let selection: FaultSelection = text.parse()?;
        if let Some(kind) = selection.named.iter().find(|kind| !kind.is_base()) {
            let hint = format!("--faults {}, or parse a `FaultSelection`", kind.family);
            return invalid(format!("`{kind}` belongs to the fault `{}`", kind.family), hint);
        }
        if !selection.excluded.is_empty() {
            return invalid("a `FaultSet` cannot leave a kind out", "parse a `FaultSelection`");
        }
        Ok(selection.to_released())
    }
}
