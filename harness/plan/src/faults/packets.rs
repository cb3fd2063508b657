//! Network impairments: delay, loss, duplication, reordering, corruption, rate limits and held packets.
//!
//! ```text
//! packets around leader n3 delay=20ms,jitter=5ms seed 7    all links to and from the leader
//! packets all delay=20ms jitter=5ms                        `around` is the default
//! packets from n1 n2 loss=10%                              everything that n1 and n2 send
//! packets to follower hold                                 everything sent to one follower
//! packets along n1 n2 corrupt=1%                           from n1 to n2 only
//! packets along n1 n2 > n3 hold                            from each node on the left to each on the right
//! ```

use std::collections::BTreeSet;
use std::fmt;

use ordeal_base::rng::{Stream, generator};
use ordeal_base::text::write_name;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Action;
use ordeal_lab::{Impairment, Link, all_links};
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};

use super::partition::{Ways, links_between, read_others};
use crate::definition::{Definition, Generator, Syntax};
use crate::injectable::{Aim, Injectable, Injected, Injection, Site};
use crate::slot::{shuffled_nodes, times};
use crate::{Entry, Fault, FaultKind, Role, Settings, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "packets", read }],
    generator: Some(Generator::Own(generate)),
    ..Definition::NONE
};

/// Selects links relative to a fault's victims.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reach {
    /// Links to and from the victims. If all nodes are victims, that is every link.
    Around,
    /// Links from the victims.
    From,
    /// Links to the victims.
    To,
    /// The link from the first victim to the second.
    Along,
}

/// The links of a packet fault whose victims are resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImpairedLinks {
    /// A description, such as `packets from leader n2: delay=40ms`.
    pub name: String,
    /// The impaired links.
    pub links: BTreeSet<Link>,
}

impl Reach {
    /// All variants.
    pub const ALL: [Reach; 4] = [Reach::Around, Reach::From, Reach::To, Reach::Along];

    fn links(self, cluster: &[NodeId], nodes: &[NodeId]) -> BTreeSet<Link> {
        let is_victim = |node: &NodeId| nodes.contains(node);
        let is_meant = |link: &Link| match self {
            Reach::Around => is_victim(&link.from) || is_victim(&link.to),
            Reach::From => is_victim(&link.from),
            Reach::To => is_victim(&link.to),
            Reach::Along => nodes.starts_with(&[link.from, link.to]),
        };
        all_links(cluster).into_iter().filter(is_meant).collect()
    }
}

/// Returns the actions that impair links.
pub fn injection(impaired: ImpairedLinks, impairment: Impairment, seed: u64) -> Injection {
    let action = Action::Impair { links: impaired.links.clone(), impairment, seed };
    let undo = Action::Impair { links: impaired.links, impairment: Impairment::default(), seed };
    Injection::single(impaired.name, action, undo)
}

/// The parameters of a packet fault.
pub struct Packets {
    pub reach: Reach,
    /// The receivers, if the fault is between two sets of nodes.
    pub others: Vec<NodeId>,
    pub impairment: Impairment,
    /// Seeds the decisions about individual packets.
    pub seed: u64,
}

impl Injectable for Packets {
    fn text(&self, victims: &Victims) -> String {
        let Packets { reach, others, impairment, seed } = self;
        if others.is_empty() {
            return format!("packets {reach} {victims} {impairment} seed {seed}");
        }
        format!("packets {reach} {victims} > {} {impairment} seed {seed}", Victims::Nodes(others.clone()))
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let impaired = if self.others.is_empty() {
            // The spare node may vote and lead.
            let mut nodes = site.members.clone();
            nodes.extend(site.spare);
            links_in_reach(self.reach, site.victims, &self.impairment, &nodes)
        } else {
            let receivers = Victims::Nodes(self.others.clone());
            ImpairedLinks {
                name: format!("packets from {} to {receivers}: {}", site.victims, self.impairment),
                links: links_between(site.nodes(), Ways::Out, &self.others),
            }
        };
        Ok(Injected::Actions(injection(impaired, self.impairment, self.seed)))
    }

    fn aim(&self) -> Aim {
        if self.others.is_empty() { Aim::LinkEnds } else { Aim::NamedLinks }
    }

    fn other_nodes(&self) -> &[NodeId] {
        &self.others
    }
}

fn links_in_reach(
    reach: Reach,
    victims: &Victims,
    impairment: &Impairment,
    cluster: &[NodeId],
) -> ImpairedLinks {
    let place = match (reach, victims) {
        (Reach::Around, Victims::Role { role: Role::All, .. }) => "on all links".to_owned(),
        (Reach::Around, victims) => format!("to and from {victims}"),
        (Reach::From | Reach::To | Reach::Along, victims) => format!("{reach} {victims}"),
    };
    ImpairedLinks {
        name: format!("packets {place}: {impairment}"),
        links: reach.links(cluster, victims.named()),
    }
}

/// Parses the words after `packets`.
fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let reach = Reach::ALL.into_iter().find(|reach| words.take(&reach.to_string())).unwrap_or(Reach::Around);
    let sets = node_sets(words.clone());
    let mut victims = Victims::read(words)?;
    let mut others = Vec::new();
    if reach == Reach::Along {
        if words.take(">") {
            others = read_others(words, &victims, "the nodes that receive the packets")?;
        } else if sets.iter().any(|nodes| nodes.len() > 1) {
            // A name stands for several nodes. Without `>`, only two names make clear which nodes send.
            let Ok([senders, receivers]) = <[Vec<NodeId>; 2]>::try_from(sets) else {
                return Err(words.error("`>` between the nodes that send and those that receive"));
            };
            victims = Victims::Nodes(senders);
            others = receivers;
        }
    }
    let impairment = read_impairment(words)?;
    let seed = if words.take("seed") { words.read("a number like 7")? } else { 0 };
    Ok(Fault::new(FaultKind::Packets, victims, Packets { reach, others, impairment, seed }))
}

/// Parses the parts of an impairment, which commas or spaces separate.
fn read_impairment(words: &mut Words<'_>) -> Result<Impairment, SyntaxError> {
    const EXPECTED: &str = "what becomes of packets, like delay=20ms,loss=1%";
    let start = words.clone();
    let mut text = words.next(EXPECTED)?.to_owned();
    while words.peek().is_some_and(|word| word.contains('=') || word.parse::<Impairment>().is_ok()) {
        text = format!("{},{}", text.trim_end_matches(','), words.next(EXPECTED)?);
    }
    text.parse().map_err(|_| start.error(EXPECTED))
}

/// Returns the nodes that each of the next words stands for.
fn node_sets(mut words: Words<'_>) -> Vec<Vec<NodeId>> {
    let mut sets = Vec::new();
    while let Some(nodes) = words.node_set() {
        sets.push(nodes);
    }
    sets
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(self, f)
    }
}

/// How many links a generated impairment may cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Up to all links.
    Any,
    /// The links of one node, because more would stop the cluster from making progress.
    OfOne,
}

/// Returns one impairment of each kind. They are used in rotation, so a one-minute run covers them all. Each
/// is strong enough to show in a few hundred probes, and weak enough for the cluster to make progress.
fn impairments(rng: &mut Pcg64Mcg) -> Vec<(Impairment, Scope)> {
    let none = Impairment::default();
    let some = |delay_ms: u32, jitter_ms: u32| Impairment {
        delay_us: delay_ms * 1_000,
        jitter_us: jitter_ms * 1_000,
        ..none
    };
    let mut all = vec![
        (some(rng.random_range(5..=60), rng.random_range(2..=40)), Scope::Any),
        (Impairment { loss_per_mille: rng.random_range(50..=300), ..none }, Scope::Any),
        (
            Impairment {
                loss_per_mille: rng.random_range(100..=300),
                burst: rng.random_range(3..=10),
                ..none
            },
            Scope::Any,
        ),
        (
            Impairment { duplicate_per_mille: 200, reorder_per_mille: rng.random_range(100..=400), ..none },
            Scope::Any,
        ),
        (Impairment { corrupt_per_mille: rng.random_range(30..=100), ..none }, Scope::OfOne),
        (Impairment { rate_kbit: rng.random_range(1..=8) * 1_000, ..none }, Scope::OfOne),
        (Impairment { hold: true, ..none }, Scope::OfOne),
        (
            Impairment { loss_per_mille: 50, duplicate_per_mille: 50, reorder_per_mille: 100, ..some(2, 10) },
            Scope::Any,
        ),
    ];
    all.shuffle(rng);
    all
}

fn generate(settings: &Settings, count: usize) -> Vec<Entry> {
    let rng = &mut generator(settings.seed, Stream::Packets);
    let times = times(settings.time_ms, count, rng);
    let mut impairments = impairments(rng).into_iter().cycle();
    let mut faults = Vec::new();
    for (at_ms, for_ms) in times {
        let (impairment, scope) = impairments.next().expect("the cycle is infinite");
        let order = shuffled_nodes(settings, rng);
        let one = if rng.random() { Victims::leader(order[0]) } else { Victims::Nodes(vec![order[0]]) };
        let all = Victims::Role { role: Role::All, otherwise: Vec::new() };
        let (reach, victims) = match (rng.random_range(0..5), scope) {
            (0, Scope::Any) => (Reach::Around, all),
            (0 | 1, _) => (Reach::Around, one),
            (2, _) => (Reach::From, one),
            (3, _) => (Reach::To, one),
            _ => (Reach::Along, Victims::Nodes(order[..2].to_vec())),
        };
        let seed = rng.random_range(0..1 << 32);
        let fault = Fault::packets(reach, victims, impairment, seed);
        faults.push(Entry::timed(at_ms, for_ms, fault));
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, name: &str, links: &str) {
        let fault = Fault::read(&mut Words::of(text)).unwrap_or_else(|error| panic!("{text}: {error}"));
        let Packets { reach, impairment, .. } = fault.parameters().expect("a packet fault");
        let impaired = links_in_reach(*reach, fault.victims_or_empty(), impairment, &[1, 2, 3].map(NodeId));
        let found: Vec<String> = impaired.links.iter().map(Link::to_string).collect();
        assert_eq!((impaired.name.as_str(), found.join(" ").as_str()), (name, links), "{text}");
    }

    #[test]
    fn names_describe_the_impaired_links() {
        let all = "n1→n2 n1→n3 n2→n1 n2→n3 n3→n1 n3→n2";
        check("packets around all n1 n2 n3 delay=5ms", "packets on all links: delay=5ms", all);
        check(
            "packets around leader n1 hold",
            "packets to and from leader n1: hold",
            "n1→n2 n1→n3 n2→n1 n3→n1",
        );
        check("packets from n3 n1 loss=5% seed 7", "packets from n3 n1: loss=5%", "n1→n2 n1→n3 n3→n1 n3→n2");
        check("packets to leader n2 delay=5ms", "packets to leader n2: delay=5ms", "n1→n2 n3→n2");
        check("packets along n2 n3 delay=5ms", "packets along n2 n3: delay=5ms", "n2→n3");
    }
}
