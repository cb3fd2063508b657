//! Parses partitions: `n1 | n2 n3` cuts all links between the sides, and `n1>n2` cuts one direction.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use ordeal_client::wire::NodeId;
use ordeal_lab::Link;
use ordeal_plan::node_names::NodeNames;

/// Returns the links that `text` cuts. Nodes that it does not name keep their links.
///
/// # Errors
/// If a node is unknown or on two sides, or nothing would be cut.
pub fn parse_links(text: &str, nodes: &[NodeId], names: &NodeNames) -> anyhow::Result<BTreeSet<Link>> {
    let find = |name: &str| named(name, nodes, names);
    let links = if text.contains('>') { one_way(text, find)? } else { between(text, find)? };
    if links.is_empty() {
        bail!(
            "`{text}` cuts nothing\nhint: write the parts as \"n1 | n2 n3\", or one direction as \"n1>n2\""
        );
    }
    Ok(links)
}

fn one_way(text: &str, find: impl Fn(&str) -> anyhow::Result<Vec<NodeId>>) -> anyhow::Result<BTreeSet<Link>> {
    let mut links = BTreeSet::new();
    for part in text.split([',', ' ']).filter(|part| !part.is_empty()) {
        let (from, to) =
            part.split_once('>').with_context(|| format!("`{part}` is not a direction like n1>n2"))?;
        let (senders, receivers) = (find(from)?, find(to)?);
        if senders.len() == 1 && senders == receivers {
            bail!("`{part}`: a node has no link to itself");
        }
        for from in senders {
            links.extend(receivers.iter().filter(|&&to| to != from).map(|&to| Link { from, to }));
        }
    }
    Ok(links)
}

fn between(text: &str, find: impl Fn(&str) -> anyhow::Result<Vec<NodeId>>) -> anyhow::Result<BTreeSet<Link>> {
    let mut links = BTreeSet::new();
    let mut earlier_sides = Vec::new();
    for part in text.split('|') {
        let names = part.split([',', ' ']).filter(|name| !name.is_empty());
        let side = names.map(&find).collect::<anyhow::Result<Vec<_>>>()?.concat();
        if let Some(twice) = side.iter().find(|node| earlier_sides.contains(*node)) {
            bail!("{twice} is on two sides of `{text}`");
        }
        for &other in &earlier_sides {
            for &node in &side {
                links.insert(Link { from: node, to: other });
                links.insert(Link { from: other, to: node });
            }
        }
        earlier_sides.extend(side);
    }
    Ok(links)
}

/// Returns the nodes that a number, a host name or a role stands for.
///
/// # Errors
/// If there are none. The error lists the choices.
pub fn named(name: &str, nodes: &[NodeId], names: &NodeNames) -> anyhow::Result<Vec<NodeId>> {
    let mut found = match name.parse::<NodeId>() {
        Ok(node) => vec![node],
        Err(error) if names.is_empty() => bail!(error),
        Err(_) => names.find(name).unwrap_or_default(),
    };
    found.retain(|node| nodes.contains(node));
    if found.is_empty() {
        let choices = if names.is_empty() { listed(nodes) } else { names.listing() };
        bail!("{} is not in this cluster\nhint: its nodes are {choices}", name.escape_debug());
    }
    Ok(found)
}

fn listed(nodes: &[NodeId]) -> String {
    Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Result<&str, &str>) {
        let nodes = [NodeId(1), NodeId(2), NodeId(3)];
        let found = parse_links(text, &nodes, &NodeNames::default());
        let found = found.map(|links| links.iter().map(Link::to_string).collect::<Vec<_>>().join(" "));
        match (found, expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{text}"),
            (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{text}: {error}"),
            (found, _) => panic!("{text}: {found:?}"),
        }
    }

    #[test]
    fn partitions_are_parsed() {
        check("n1 | n2 n3", Ok("n1→n2 n1→n3 n2→n1 n3→n1"));
        check("n1|n2", Ok("n1→n2 n2→n1"));
        check("n1 | n2 | n3", Ok("n1→n2 n1→n3 n2→n1 n2→n3 n3→n1 n3→n2"));
        check("n1>n2, n3>n2", Ok("n1→n2 n3→n2"));
        check("n1", Err("cuts nothing"));
        check("", Err("cuts nothing"));
        check("n1 | n4", Err("n4 is not in"));
        check("n1 | n1 n2", Err("two sides"));
        check("n1>n1", Err("no link to itself"));
        check("1 | 2", Err("`1` is not an id"));
    }
}
