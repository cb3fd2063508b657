//! Network partitions.
//!
//! ```text
//! partition isolate leader n2 n1 n3     the leader takes the first position of the shape
//! cut n1 n2 > rest                      drops what n1 and n2 send to the others; also `<` and `<>`
//! cut n1 > n3                           drops only what n1 sends to n3
//! ```

use std::collections::BTreeSet;
use std::fmt;

use ordeal_client::wire::NodeId;
use ordeal_cluster::Action;
use ordeal_lab::{Link, Shape};
use serde::{Deserialize, Serialize};

use crate::definition::{Definition, Generator, Syntax};
use crate::injectable::{Aim, Injectable, Injected, Injection, Site, Topology};
use crate::slot::Slot;
use crate::{Fault, Role, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "partition", read: read_shape }, Syntax { keyword: "cut", read: read_cut }],
    generator: Some(Generator::Shared(generate)),
    ..Definition::NONE
};

/// A partition whose victims are resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cut {
    /// A description, such as `isolate leader n2 (n2 | n1 n3 n4 n5)`.
    pub name: String,
    /// The links to cut.
    pub links: BTreeSet<Link>,
}

/// The directions that are cut between the victims and the other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ways {
    /// Packets from the victims are dropped.
    Out,
    /// Packets to the victims are dropped.
    In,
    /// Packets are dropped in both directions.
    Both,
}

impl Ways {
    /// All variants.
    pub const ALL: [Ways; 3] = [Ways::Out, Ways::In, Ways::Both];
}

impl fmt::Display for Ways {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Ways::Out => ">",
            Ways::In => "<",
            Ways::Both => "<>",
        })
    }
}

/// Returns the actions that cut links.
pub fn injection(cut: Cut) -> Injection {
    Injection::single(cut.name, Action::Cut { links: cut.links }, Action::Heal)
}

/// Returns the links between two sets of nodes.
pub(super) fn links_between(victims: &[NodeId], ways: Ways, others: &[NodeId]) -> BTreeSet<Link> {
    let mut links = BTreeSet::new();
    for &victim in victims {
        for &other in others {
            if other == victim {
                continue;
            }
            if ways != Ways::In {
                links.insert(Link { from: victim, to: other });
            }
            if ways != Ways::Out {
                links.insert(Link { from: other, to: victim });
            }
        }
    }
    links
}

/// Parses the second set of nodes of a network fault.
pub(super) fn read_others(
    words: &mut Words<'_>,
    victims: &Victims,
    expected: &str,
) -> Result<Vec<NodeId>, SyntaxError> {
    let start = words.clone();
    let others = words.nodes();
    if others.is_empty() {
        return Err(start.error(expected));
    }
    if others.len() == 1 && *victims == Victims::Nodes(others.clone()) {
        return Err(start.error("another node than on the left"));
    }
    Ok(others)
}

/// The parameters of `cut`.
pub struct Sides {
    pub ways: Ways,
    /// The far side. If it is empty, that is every node but the victims.
    pub others: Vec<NodeId>,
}

impl Sides {
    fn cut(&self, victims: &Victims, cluster: &[NodeId], spare: Option<NodeId>) -> Cut {
        let mut others = self.others.clone();
        if others.is_empty() {
            others.extend(cluster);
            others.extend(spare);
            others.retain(|node| !victims.named().contains(node));
        }
        Cut { name: self.text(victims), links: links_between(victims.named(), self.ways, &others) }
    }
}

impl Injectable for Sides {
    fn text(&self, victims: &Victims) -> String {
        if self.others.is_empty() {
            return format!("cut {victims} {} rest", self.ways);
        }
        format!("cut {victims} {} {}", self.ways, Victims::Nodes(self.others.clone()))
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        Ok(Injected::Actions(injection(self.cut(site.victims, &site.members, site.spare))))
    }

    fn aim(&self) -> Aim {
        if self.others.is_empty() { Aim::LinkEnds } else { Aim::NamedLinks }
    }

    fn other_nodes(&self) -> &[NodeId] {
        &self.others
    }
}

impl Injectable for Shape {
    fn text(&self, victims: &Victims) -> String {
        format!("partition {self} {victims}")
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        Ok(Injected::Actions(injection(cut_in_shape(*self, site.victims, &site.members, site.spare))))
    }

    fn check(&self, _victims: &Victims, topology: &Topology<'_>) -> Result<(), String> {
        let count = topology.nodes.len();
        if !self.fits(count) {
            return Err(format!("the shape `{self}` needs more nodes than {count}"));
        }
        Ok(())
    }

    fn aim(&self) -> Aim {
        Aim::Shape
    }
}

fn cut_in_shape(shape: Shape, around: &Victims, cluster: &[NodeId], spare: Option<NodeId>) -> Cut {
    let mut order = around.named().to_vec();
    order.extend(cluster.iter().filter(|node| !around.named().contains(node)));
    let role = match around {
        Victims::Role { role, .. } => Some(role.to_string()),
        Victims::Nodes(_) => None,
    };
    let mut links = shape.links(&order);
    if let Some(spare) = spare
        && !order.contains(&spare)
    {
        links = with_spare_beside_last(links, &order, spare);
        order.push(spare);
    }
    Cut { name: name(shape, &order, &links, role.as_deref()), links }
}

/// Adds the spare's counterpart of each link of the last node.
fn with_spare_beside_last(links: BTreeSet<Link>, order: &[NodeId], spare: NodeId) -> BTreeSet<Link> {
    let place = |node: NodeId| if order.last() == Some(&node) { spare } else { node };
    let beside: Vec<Link> =
        links.iter().map(|link| Link { from: place(link.from), to: place(link.to) }).collect();
    links.into_iter().chain(beside).collect()
}

fn name(shape: Shape, order: &[NodeId], links: &BTreeSet<Link>, role: Option<&str>) -> String {
    let Some(&first) = order.first() else { return shape.to_string() };
    let subject = role.map_or_else(|| first.to_string(), |role| format!("{role} {first}"));
    match shape {
        Shape::Halves | Shape::Minority | Shape::Isolate => {
            let sees_first = |node: NodeId| !links.contains(&Link { from: first, to: node });
            let (left, right): (Vec<NodeId>, Vec<NodeId>) = order.iter().partition(|&&node| sees_first(node));
            let with = match (left.len(), role.is_some()) {
                (1, _) => format!("isolate {subject}"),
                (_, true) => format!("{shape} around {subject}"),
                (_, false) => shape.to_string(),
            };
            format!("{with} ({} | {})", words(&left), words(&right))
        }
        Shape::Mute => format!("mute {subject} (nobody hears {first})"),
        Shape::Deaf => format!("deaf {subject} ({first} hears nobody)"),
        Shape::Bridge => {
            let last = order[order.len() - 1];
            let sees_last = |node: NodeId| !links.contains(&Link { from: node, to: last });
            let (right, left): (Vec<NodeId>, Vec<NodeId>) =
                order[1..].iter().partition(|&&node| sees_last(node));
            format!("bridge {subject} ({} | {}, {first} sees both)", words(&left), words(&right))
        }
        Shape::Ring => {
            let ring: Vec<String> = order.iter().map(NodeId::to_string).collect();
            format!("majorities ring ({}: each sees its neighbours)", ring.join(" "))
        }
    }
}

fn words(nodes: &[NodeId]) -> String {
    let mut sorted = nodes.to_vec();
    sorted.sort_unstable();
    sorted.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
}

fn read_shape(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let shape = words.one_of(&Shape::ALL)?;
    let group = words.peek_name().filter(|nodes| nodes.len() > 1);
    let around = Victims::read(words)?;
    // These shapes have room for one node, but the name of a role stands for all of its nodes.
    let (nodes, ways) = match (group, shape) {
        (Some(nodes), Shape::Isolate) => (nodes, Ways::Both),
        (Some(nodes), Shape::Mute) => (nodes, Ways::Out),
        (Some(nodes), Shape::Deaf) => (nodes, Ways::In),
        _ => return Ok(Fault::partition(around, shape)),
    };
    Ok(Fault::cut(Victims::Nodes(nodes), ways, Vec::new()))
}

fn read_cut(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let victims = Victims::read(words)?;
    if words.peek().is_none_or(|word| ["for", "then", "seed"].contains(&word)) {
        return Ok(Fault::cut(victims, Ways::Both, Vec::new()));
    }
    let directions = words.one_of(&Ways::ALL)?;
    if words.take("rest") {
        return Ok(Fault::cut(victims, directions, Vec::new()));
    }
    let others = read_others(words, &victims, "`rest`, or the nodes on the other side")?;
    Ok(Fault::cut(victims, directions, others))
}

fn generate(slot: Slot<'_>) -> Fault {
    let (shape, leader_first) = slot.shapes[slot.index % slot.shapes.len()];
    let around = match leader_first {
        true => Victims::Role { role: Role::Leader, otherwise: slot.order },
        false => Victims::Nodes(slot.order),
    };
    Fault::partition(around, shape)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(shape: Shape, leader: Option<u32>, expected: &str, links: usize) {
        check_with(None, shape, leader, expected, links);
    }

    fn check_with(spare: Option<u32>, shape: Shape, leader: Option<u32>, expected: &str, links: usize) {
        let order: Vec<NodeId> = (1..=5).map(NodeId).collect();
        let around = match leader.map(NodeId) {
            Some(leader) => Victims::leader(leader),
            None => Victims::Nodes(order.clone()),
        };
        let cut = cut_in_shape(shape, &around, &order, spare.map(NodeId));
        assert_eq!((cut.name.as_str(), cut.links.len()), (expected, links));
    }

    #[test]
    fn names_describe_the_sides() {
        check(Shape::Isolate, Some(2), "isolate leader n2 (n2 | n1 n3 n4 n5)", 8);
        check(Shape::Isolate, None, "isolate n1 (n1 | n2 n3 n4 n5)", 8);
        check(Shape::Halves, Some(4), "halves around leader n4 (n1 n4 | n2 n3 n5)", 12);
        check(Shape::Halves, None, "halves (n1 n2 | n3 n4 n5)", 12);
        check(Shape::Mute, None, "mute n1 (nobody hears n1)", 4);
        check(Shape::Deaf, Some(3), "deaf leader n3 (n3 hears nobody)", 4);
        check(Shape::Bridge, None, "bridge n1 (n2 n3 | n4 n5, n1 sees both)", 8);
        check(Shape::Ring, None, "majorities ring (n1 n2 n3 n4 n5: each sees its neighbours)", 10);
    }

    #[test]
    fn the_spare_is_on_the_side_of_the_last_node() {
        let check = |shape, leader, expected, links| check_with(Some(6), shape, leader, expected, links);
        check(Shape::Isolate, Some(2), "isolate leader n2 (n2 | n1 n3 n4 n5 n6)", 10);
        check(Shape::Isolate, Some(6), "isolate leader n6 (n6 | n1 n2 n3 n4 n5)", 10);
        check(Shape::Halves, None, "halves (n1 n2 | n3 n4 n5 n6)", 16);
        check(Shape::Mute, None, "mute n1 (nobody hears n1)", 5);
        check(Shape::Bridge, None, "bridge n1 (n2 n3 | n4 n5 n6, n1 sees both)", 12);
        check(Shape::Ring, None, "majorities ring (n1 n2 n3 n4 n5 n6: each sees its neighbours)", 14);
    }

    #[test]
    fn a_cut_applies_to_one_direction_or_both() {
        let nodes: Vec<NodeId> = (1..=5).map(NodeId).collect();
        for (directions, expected, links) in [
            (Ways::Out, "cut n1 n2 > rest", 6),
            (Ways::In, "cut n1 n2 < rest", 6),
            (Ways::Both, "cut n1 n2 <> rest", 12),
        ] {
            let victims = Victims::Nodes(nodes[..2].to_vec());
            let sides = Sides { ways: directions, others: Vec::new() };
            let cut = sides.cut(&victims, &nodes, None);
            assert_eq!((cut.name.as_str(), cut.links.len()), (expected, links));
            let with_spare = sides.cut(&victims, &nodes, Some(NodeId(6)));
            assert_eq!(with_spare.links.len(), links / 3 * 4, "the spare is a fourth node on the other side");
            let first = Link { from: NodeId(1), to: NodeId(3) };
            assert_eq!(cut.links.contains(&first), directions != Ways::In);
        }
    }
}
