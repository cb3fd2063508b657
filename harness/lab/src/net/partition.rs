//! Partition shapes. A shape maps an order of nodes to the directed links that are cut.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use ordeal_base::text::write_name;
use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

use crate::{Link, all_links};

/// The shape of a network partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    /// Splits the first half from the rest. With an odd number of nodes, the first half is the smaller.
    Halves,
    /// Splits off the largest minority that leaves the rest able to lose one more node; at least the first
    /// node.
    Minority,
    /// Splits the first node from all others.
    Isolate,
    /// Drops everything that the first node sends. It still receives.
    Mute,
    /// Drops everything sent to the first node. It can still send.
    Deaf,
    /// Splits the other nodes into two halves, both of which still reach the first node.
    Bridge,
    /// Each node reaches only its nearest neighbours on a ring, so every node sees a different majority.
    Ring,
}

impl Shape {
    /// All shapes.
    pub const ALL: [Shape; 7] = [
        Shape::Halves,
        Shape::Minority,
        Shape::Isolate,
        Shape::Mute,
        Shape::Deaf,
        Shape::Bridge,
        Shape::Ring,
    ];

    /// Returns whether the shape cuts any link in a cluster of this size.
    #[must_use]
    pub fn fits(self, nodes: usize) -> bool {
        match self {
            Shape::Halves | Shape::Minority | Shape::Isolate | Shape::Mute | Shape::Deaf => nodes >= 2,
            Shape::Bridge => nodes >= 3,
            Shape::Ring => nodes >= 4,
        }
    }

    /// Returns the links to cut, which are none if the shape does not [fit](Shape::fits).
    #[must_use]
    pub fn links(self, order: &[NodeId]) -> BTreeSet<Link> {
        let count = order.len();
        if !self.fits(count) {
            return BTreeSet::new();
        }
        match self {
            Shape::Halves => between(&order[..count / 2], &order[count / 2..]),
            // 5 → 1, 6 → 1, 7 → 2: the other side must keep a majority after losing one more node.
            Shape::Minority => {
                let minority_size = count.saturating_sub(count / 2 + 2).max(1);
                between(&order[..minority_size], &order[minority_size..])
            }
            Shape::Isolate => between(&order[..1], &order[1..]),
            Shape::Mute => one_way(&order[..1], &order[1..]),
            Shape::Deaf => one_way(&order[1..], &order[..1]),
            Shape::Bridge => {
                let (left, right) = order[1..].split_at((count - 1) / 2);
                between(left, right)
            }
            Shape::Ring => ring(order),
        }
    }
}

fn one_way(from: &[NodeId], to: &[NodeId]) -> BTreeSet<Link> {
    from.iter().flat_map(|&from| to.iter().map(move |&to| Link { from, to })).collect()
}

fn between(left: &[NodeId], right: &[NodeId]) -> BTreeSet<Link> {
    one_way(left, right).into_iter().chain(one_way(right, left)).collect()
}

/// Each node sees itself and `reach` neighbours on either side, which is a majority.
fn ring(order: &[NodeId]) -> BTreeSet<Link> {
    let count = order.len();
    let majority = count / 2 + 1;
    let reach = (majority - 1).div_ceil(2);
    let place = |node: NodeId| order.iter().position(|&other| other == node).unwrap_or(0);
    let is_far = |link: &Link| {
        let distance = place(link.from).abs_diff(place(link.to));
        distance.min(count - distance) > reach
    };
    all_links(order).into_iter().filter(is_far).collect()
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(self, f)
    }
}

/// An invalid partition shape.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a partition shape; expected halves, minority, isolate, mute, deaf, bridge or ring")]
pub struct ParseShapeError(String);

impl FromStr for Shape {
    type Err = ParseShapeError;

    fn from_str(text: &str) -> Result<Self, ParseShapeError> {
        let found = Shape::ALL.into_iter().find(|shape| shape.to_string() == text);
        found.ok_or_else(|| ParseShapeError(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Returns, for each node, the nodes that it receives from, including itself.
    fn reachable(order: &[NodeId], cut: &BTreeSet<Link>) -> BTreeMap<NodeId, BTreeSet<NodeId>> {
        let peers = |to: NodeId| {
            order.iter().copied().filter(|&from| from == to || !cut.contains(&Link { from, to })).collect()
        };
        order.iter().map(|&to| (to, peers(to))).collect()
    }

    fn order() -> impl Strategy<Value = Vec<NodeId>> {
        (2u32..10).prop_flat_map(|count| Just((1..=count).map(NodeId).collect::<Vec<_>>()).prop_shuffle())
    }

    fn check(shape: Shape, nodes: u32, expected: &str) {
        let order: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        let links: Vec<String> = shape.links(&order).iter().map(ToString::to_string).collect();
        assert_eq!(links.join(" "), expected, "{shape} of {nodes}");
    }

    #[test]
    fn small_clusters() {
        check(Shape::Halves, 1, "");
        check(Shape::Halves, 3, "n1→n2 n1→n3 n2→n1 n3→n1");
        check(Shape::Minority, 3, "n1→n2 n1→n3 n2→n1 n3→n1");
        check(Shape::Mute, 3, "n1→n2 n1→n3");
        check(Shape::Deaf, 3, "n2→n1 n3→n1");
        check(Shape::Bridge, 3, "n2→n3 n3→n2");
        check(Shape::Ring, 3, "");
        check(Shape::Ring, 4, "n1→n3 n2→n4 n3→n1 n4→n2");
    }

    #[test]
    fn names_round_trip() {
        for shape in Shape::ALL {
            assert_eq!(shape.to_string().parse(), Ok(shape));
        }
        assert!("half".parse::<Shape>().is_err());
    }

    proptest! {
        #[test]
        fn a_shape_cuts_something_exactly_where_it_fits(order in order()) {
            for shape in Shape::ALL {
                prop_assert_eq!(shape.fits(order.len()), !shape.links(&order).is_empty(), "{}", shape);
            }
        }

        #[test]
        fn only_the_one_way_shapes_cut_one_way(order in order()) {
            for shape in Shape::ALL {
                let links = shape.links(&order);
                let turned: BTreeSet<Link> =
                    links.iter().map(|link| Link { from: link.to, to: link.from }).collect();
                let one_way = matches!(shape, Shape::Mute | Shape::Deaf);
                prop_assert_eq!(!one_way, links == turned, "{}", shape);
            }
        }

        #[test]
        fn at_most_one_side_holds_a_majority(order in order()) {
            let majority = order.len() / 2 + 1;
            for shape in [Shape::Halves, Shape::Minority, Shape::Isolate] {
                let sides: BTreeSet<_> = reachable(&order, &shape.links(&order)).into_values().collect();
                prop_assert_eq!(sides.len(), 2, "{}", shape);
                prop_assert!(sides.iter().filter(|side| side.len() >= majority).count() <= 1, "{}", shape);
            }
        }

        #[test]
        fn only_the_bridge_sees_both_sides(order in order()) {
            prop_assume!(order.len() >= 3);
            let peers = reachable(&order, &Shape::Bridge.links(&order));
            for (node, of) in peers {
                prop_assert_eq!(of.len() == order.len(), node == order[0]);
                prop_assert!(of.contains(&order[0]));
            }
        }

        #[test]
        fn on_the_ring_each_node_sees_a_different_majority(order in order()) {
            let peers = reachable(&order, &Shape::Ring.links(&order));
            let majority = order.len() / 2 + 1;
            prop_assert!(peers.values().all(|reached| reached.len() >= majority));
            if Shape::Ring.fits(order.len()) {
                prop_assert!(peers.values().all(|reached| reached.len() < order.len()));
                prop_assert_eq!(peers.values().collect::<BTreeSet<_>>().len(), order.len());
            }
        }
    }
}
