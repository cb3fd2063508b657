//! The fault kinds that the released [`FaultKind`] lacks. Each is one file here, and one line in `kinds!`.
//!
//! An added kind names the *nearest* released one. It is allowed wherever that is, needs the same from the machine,
//! and is counted as that in released JSON fields. The field `true_kind` beside them has its own name.

use std::fmt;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::cluster::Cluster;
use crate::node_id::NodeId;
use crate::plan::{Fault, FaultKind, SyntaxError, Victims, Words};
use crate::system::NodeRole;

pub(crate) use super::{rollback, stop, sync_stall};

/// The order is part of what a seed means, so a new kind goes last.
pub(crate) const KINDS: &[&AddedKind] = &[
    &super::kill_process::KIND,
    &super::pause_process::KIND,
    &super::cut_clients::KIND,
    &super::pause_clients::KIND,
    &super::sync_stall::KIND,
    &super::rollback::KIND,
    &super::stop::KIND,
];

/// [`Fault`] cannot get another variant, so an added fault travels as an episode whose name is this and its text. No
/// schedule can name such an episode.
pub(super) const MARK: char = '#';

pub struct AddedKind {
    /// Its keyword in a schedule, the name of its episode, and its `true_kind`.
    pub(crate) name: &'static str,
    /// Singular and plural, for counts.
    pub(super) noun: (&'static str, &'static str),
    pub(crate) nearest: FaultKind,
    /// Whether it hits nodes, which then follow its keyword.
    pub(crate) has_victims: bool,
    /// Parses the words after those. Without it, only a script can inject the fault.
    pub(super) read: Option<Parser>,
    /// The episode that injects one such fault, and heals it after a few failover times.
    pub(crate) episode: Option<Episode>,
}

type Parser = fn(&mut Words<'_>) -> Result<Box<dyn Injectable>, SyntaxError>;

/// The victims and the parameters of a fault.
pub(super) type Drawn = (Vec<NodeId>, Box<dyn Injectable>);

pub(crate) struct Episode {
    /// Its turns in a round of a plan.
    pub(crate) weight: usize,
    pub(crate) nodes_min: u32,
    /// Whether a default plan has it even if the system has no roles.
    pub(crate) is_general: bool,
    /// Returns whether it can attack a role.
    pub(crate) suits: fn(&NodeRole) -> bool,
    pub(super) draw: fn(&mut Draw<'_>) -> Drawn,
}

/// The choices of an episode.
pub(crate) struct Draw<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) leader: NodeId,
    /// The nodes of the role, in random order.
    pub(crate) nodes: &'a [NodeId],
    pub(crate) clients: u32,
    pub(crate) rng: &'a mut Pcg64Mcg,
}

/// The parameters of a fault, which print as its parser reads them.
pub(crate) trait Injectable: fmt::Display + Send + Sync {
    /// Injects the fault into running nodes, and verifies it. An error ends the run.
    fn inject(&self, cluster: &Cluster, nodes: &[NodeId]) -> anyhow::Result<Injected>;

    /// Undoes it, and returns the evidence. It is called whatever `inject` has returned.
    fn heal(&self, cluster: &Cluster, nodes: &[NodeId]) -> anyhow::Result<String>;
}

pub(crate) enum Injected {
    /// It has taken effect, as this evidence shows.
    Verified(String),
    /// It had no effect this time, for this reason.
    Skipped(String),
}

pub(crate) struct AddedFault {
    pub(crate) kind: &'static AddedKind,
    pub(crate) victims: Option<Victims>,
    pub(crate) parameters: Box<dyn Injectable>,
}

impl AddedKind {
    pub(crate) fn find(name: &str) -> Option<&'static AddedKind> {
        KINDS.iter().copied().find(|kind| kind.name == name)
    }

    /// Draws the fault of its episode.
    pub(crate) fn draw(&'static self, draw: &mut Draw<'_>) -> Option<Fault> {
        let (nodes, parameters) = (self.episode.as_ref()?.draw)(draw);
        Some(
            AddedFault { kind: self, victims: self.has_victims.then_some(Victims::Nodes(nodes)), parameters }
                .into(),
        )
    }

    pub(super) fn keywords() -> impl Iterator<Item = &'static str> {
        KINDS.iter().filter(|kind| kind.read.is_some()).map(|kind| kind.name)
    }
}

impl Draw<'_> {
    /// Returns the leader half of the time, and otherwise any node.
    pub(super) fn node(&mut self) -> NodeId {
        if self.rng.random() { self.leader } else { self.nodes[0] }
    }
}

impl AddedFault {
    /// Parses an added fault, unless the words begin with something else.
    pub(super) fn read(words: &mut Words<'_>) -> Result<Option<AddedFault>, SyntaxError> {
        let kind = words.peek().and_then(AddedKind::find);
        let Some((kind, read)) = kind.and_then(|kind| Some((kind, kind.read?))) else { return Ok(None) };
        words.must(kind.name)?;
        let victims = kind.has_victims.then(|| Victims::read(words)).transpose()?;
        Ok(Some(AddedFault { kind, victims, parameters: read(words)? }))
    }

    pub(crate) fn nodes(&self) -> &[NodeId] {
        self.victims.as_ref().map_or(&[], Victims::named)
    }
}

impl fmt::Display for AddedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let victims = self.victims.as_ref().map(|victims| format!(" {victims}")).unwrap_or_default();
        f.write_str(format!("{}{victims} {}", self.kind.name, self.parameters).trim_end())
    }
}

impl From<AddedFault> for Fault {
    fn from(added: AddedFault) -> Fault {
        Fault::Episode { name: format!("{MARK}{added}"), seed: 0 }
    }
}

impl Fault {
    /// Returns the added fault that this one carries, if it does.
    pub(crate) fn added(&self) -> Option<AddedFault> {
        let Fault::Episode { name, .. } = self else { return None };
        let mut words = Words::of(name.strip_prefix(MARK)?);
        // Its victim may be the node of an event.
        words.has_event = true;
        AddedFault::read(&mut words).ok()?
    }
}

/// Writes the fault of a plan. An added one has its nearest kind, and its text.
pub(in crate::plan) fn serialize<S: Serializer>(fault: &Fault, serializer: S) -> Result<S::Ok, S::Error> {
    if !is_carried(fault) {
        return fault.serialize(serializer);
    }
    let (kind, name) = (fault.kind(), fault.true_kind().name());
    serde_json::json!({"kind": kind, "true_kind": name, "victims": fault.victims(), "text": fault.to_string()})
        .serialize(serializer)
}

pub(in crate::plan) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Fault, D::Error> {
    let json = serde_json::Value::deserialize(deserializer)?;
    let Some(text) = json["text"].as_str() else {
        return serde_json::from_value(json).map_err(Error::custom);
    };
    let fault = Fault::Episode { name: format!("{MARK}{text}"), seed: 0 };
    Some(fault).filter(is_carried).ok_or_else(|| Error::custom(format!("unknown fault {text:?}")))
}

/// Returns whether a fault travels as its text.
fn is_carried(fault: &Fault) -> bool {
    fault.added().is_some() || fault.between().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{PlannedFault, Script, has_episodes};

    #[test]
    fn added_faults_survive_printing_and_json_under_their_nearest_kinds() {
        for (line, nearest, name) in [
            ("1.000 kill-process leader n2 number 2 for 1.000", "kill", "kill-process"),
            ("1.000 on start: pause-process it number 1 for 1.000", "pause", "pause-process"),
            ("1.000 cut-clients n1 n2 for 1.000", "partition", "cut-clients"),
            ("1.000 cut-clients all replies for 1.000", "partition", "cut-clients"),
            ("1.000 pause-clients odd for 1.000", "pause", "pause-clients"),
            ("1.000 stop leader for 2.000", "kill", "stop"),
            ("1.000 sync-stall n3 for 1.000", "disk", "sync-stall"),
        ] {
            let faults = line.parse::<Script>().unwrap().faults;
            assert_eq!(faults[0].to_string(), line);
            assert!(!has_episodes(&faults) && faults[0].fault.kind().to_string() == nearest, "{line}");
            let json = serde_json::json!(faults[0]);
            assert_eq!([&json["fault"]["kind"], &json["fault"]["true_kind"]], [nearest, name]);
            assert_eq!(serde_json::from_value::<PlannedFault>(json).unwrap(), faults[0]);
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (line, expected) in [
            ("1 kill-process n1 number 0 for 1", "a number like 2"),
            ("1 kill-process it number 1 for 1", "a node like n3"),
            ("1 pause-clients n1 for 1", "one of even, odd"),
            ("1 rollback n1 for 1", "pause-clients, sync-stall, stop\n"),
        ] {
            let error = line.parse::<Script>().expect_err(line).to_string();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn no_two_kinds_have_the_same_name() {
        let released = FaultKind::ALL.iter().map(ToString::to_string);
        let names = std::collections::BTreeSet::from_iter(
            released.chain(KINDS.iter().map(|kind| kind.name.to_owned())),
        );
        assert_eq!(names.len(), FaultKind::ALL.len() + KINDS.len());
    }
}
