//! Network faults between two chosen sets of nodes.
//!
//! ```text
//! cut n1 n2 <> n3                        also `>` and `<`
//! packets along n1 n2 > n3 loss=10%      from each node on the left to each on the right
//! ```
//!
//! The released [`Fault`] has no place for the second set, so such a fault travels as its text, like one of an added
//! kind. It is still a partition or a packet fault in every other way.

use std::collections::BTreeSet;
use std::fmt;

use super::added::MARK;
use super::{Injection, packets, partition};
use crate::lab::{Impairment, Link};
use crate::node_id::NodeId;
use crate::plan::{Cut, Fault, FaultKind, ImpairedLinks, SyntaxError, Victims, Ways, Words};

pub(crate) struct Between {
    pub(crate) victims: Victims,
    pub(crate) others: Vec<NodeId>,
    pub(super) effect: Effect,
}

#[derive(Clone, Copy)]
pub(super) enum Effect {
    Cut(Ways),
    /// An impairment and its seed.
    Packets(Impairment, u64),
}

impl Between {
    /// Parses the second set.
    pub(super) fn read_others(
        words: &mut Words<'_>,
        victims: &Victims,
        expected: &str,
    ) -> Result<Vec<NodeId>, SyntaxError> {
        let (before, others) = (words.clone(), words.nodes());
        if others.is_empty() {
            return Err(before.error(expected));
        }
        if others.len() == 1 && *victims == Victims::Nodes(others.clone()) {
            return Err(before.error("another node than on the left"));
        }
        Ok(others)
    }

    pub(crate) fn kind(&self) -> FaultKind {
        match self.effect {
            Effect::Cut(_) => FaultKind::Partition,
            Effect::Packets(..) => FaultKind::Packets,
        }
    }

    /// Returns its actions. The victims must be resolved.
    pub(super) fn injection(&self) -> Injection {
        match self.effect {
            Effect::Cut(ways) => partition::inject(Cut { name: self.to_string(), links: self.links(ways) }),
            Effect::Packets(impairment, seed) => {
                let name = format!("packets from {} to {}: {impairment}", self.victims, self.right_side());
                packets::inject(ImpairedLinks { name, links: self.links(Ways::Out) }, impairment, seed)
            }
        }
    }

    fn links(&self, ways: Ways) -> BTreeSet<Link> {
        let mut links = BTreeSet::new();
        for &victim in self.victims.named() {
            for &other in self.others.iter().filter(|&&other| other != victim) {
                links.extend((ways != Ways::In).then_some(Link { from: victim, to: other }));
                links.extend((ways != Ways::Out).then_some(Link { from: other, to: victim }));
            }
        }
        links
    }

    fn right_side(&self) -> Victims {
        Victims::Nodes(self.others.clone())
    }
}

impl fmt::Display for Between {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (victims, others) = (&self.victims, self.right_side());
        match self.effect {
            Effect::Cut(ways) => write!(f, "cut {victims} {ways} {others}"),
            Effect::Packets(impairment, seed) => {
                write!(f, "packets along {victims} > {others} {impairment} seed {seed}")
            }
        }
    }
}

impl From<Between> for Fault {
    fn from(between: Between) -> Fault {
        Fault::Episode { name: format!("{MARK}{between}"), seed: 0 }
    }
}

impl Fault {
    /// Returns the fault between two sets that this one carries, if it does.
    pub(crate) fn between(&self) -> Option<Between> {
        let Fault::Episode { name, .. } = self else { return None };
        let mut words = Words::of(name.strip_prefix(MARK)?);
        // Its victim may be the node of an event.
        words.has_event = true;
        let is_cut = words.take("cut");
        if !(is_cut || (words.take("packets") && words.take("along"))) {
            return None;
        }
        let victims = Victims::read(&mut words).ok()?;
        let ways = words.one_of(&Ways::ALL).ok()?;
        let others = Some(words.nodes()).filter(|others| !others.is_empty())?;
        if is_cut {
            return Some(Between { victims, others, effect: Effect::Cut(ways) });
        }
        let (impairment, seed) = packets::read_impairment(&mut words).ok()?;
        Some(Between { victims, others, effect: Effect::Packets(impairment, seed) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{PlannedFault, Script, has_episodes};

    #[test]
    fn only_the_links_between_the_sets_are_hit_and_plans_keep_them() {
        for (text, kind, links) in [
            ("cut n1 <> n3", "partition", "n1→n3 n3→n1"),
            ("cut n3 > n1 n2", "partition", "n3→n1 n3→n2"),
            ("cut n3 < n1 n2", "partition", "n1→n3 n2→n3"),
            ("cut n1 n2 > n1 n2", "partition", "n1→n2 n2→n1"),
            ("cut leader n2 > n4", "partition", "n2→n4"),
            ("packets along n1 n2 > n3 delay=5ms seed 7", "packets", "n1→n3 n2→n3"),
        ] {
            let line = format!("1.000 {text} for 1.000");
            let faults = line.parse::<Script>().unwrap().faults;
            assert_eq!(faults[0].to_string(), line);
            assert!(!has_episodes(&faults) && faults[0].fault.true_kind().name() == kind, "{line}");
            let json = serde_json::json!(faults[0]);
            assert_eq!(json["fault"]["kind"], kind);
            assert_eq!(serde_json::from_value::<PlannedFault>(json).unwrap(), faults[0]);
            let (action, _) = faults[0].fault.injection(&[], None, &[]).unwrap().steps.remove(0);
            let (crate::cluster::Action::Cut { links: hit }
            | crate::cluster::Action::Treat { links: hit, .. }) = action
            else {
                panic!("{action} is no network fault")
            };
            assert_eq!(Vec::from_iter(hit.iter().map(Link::to_string)).join(" "), links);
        }
    }
}
