//! The user's names for nodes: host names, roles and compose services.
//!
//! Ordeal identifies a node by its number, as in `n2`, and so do its stored files, JSON and signatures. Names exist only
//! at the edges: a schedule's are resolved when it is parsed, and numbers are replaced when they are printed. A system
//! without roles has no names, and then nothing changes.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_base::text::is_quoted_line;
use ordeal_client::wire::NodeId;
use ordeal_system::{Capabilities, NodeRole};
use serde::{Deserialize, Serialize};

use crate::Words;

/// The names of the nodes of one system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeNames {
    /// The names of each node and job. The host name comes first.
    hosts: BTreeMap<NodeId, Vec<String>>,
    /// The nodes of each role.
    roles: BTreeMap<String, Vec<NodeId>>,
}

impl NodeNames {
    /// Returns the names that a system declares.
    pub fn of(capabilities: &Capabilities) -> NodeNames {
        let mut names = NodeNames::of_roles(&capabilities.roles);
        names.hosts.extend(capabilities.host_names.clone());
        names
    }

    pub fn of_roles(roles: &[NodeRole]) -> NodeNames {
        let mut names = NodeNames::default();
        for role in roles.iter().filter(|role| !role.name.is_empty()) {
            names.roles.insert(role.name.clone(), role.nodes.clone());
            for (node, hostname) in role.nodes.iter().zip(&role.hostnames) {
                names.hosts.insert(*node, vec![hostname.clone()]);
            }
        }
        names
    }

    /// Returns whether the system has no names.
    pub fn is_empty(&self) -> bool {
        self.roles.is_empty()
    }

    /// Returns the nodes that have a name, if any do. A host name wins over a role, and a role over an alias.
    pub fn find(&self, name: &str) -> Option<Vec<NodeId>> {
        let having = |count: usize| {
            let hosts =
                self.hosts.iter().filter(|(_, names)| names.iter().take(count).any(|own| own == name));
            Some(Vec::from_iter(hosts.map(|(node, _)| *node))).filter(|nodes| !nodes.is_empty())
        };
        having(1).or_else(|| self.roles.get(name).cloned()).or_else(|| having(usize::MAX))
    }

    /// Returns whether a number is that of a job, which has ended before the faults begin.
    pub(crate) fn is_job(&self, node: NodeId) -> bool {
        !self.roles.values().any(|nodes| nodes.contains(&node))
    }

    /// Lists the roles and the host names for an error message: `db (db1), web`.
    pub fn listing(&self) -> String {
        let mut entries = Vec::new();
        for (role, nodes) in &self.roles {
            let hosts = Vec::from_iter(nodes.iter().map(|&node| self.label(node))).join(" ");
            entries.push(if hosts == *role { hosts } else { format!("{role} ({hosts})") });
        }
        entries.join(", ")
    }

    /// Returns the name under which a node is printed: the first that no other node has, or else its number.
    pub fn label(&self, node: NodeId) -> String {
        let roles = self.roles.iter().filter(|(_, nodes)| nodes.contains(&node)).map(|(role, _)| role);
        let mut names = self.hosts.get(&node).into_iter().flatten().chain(roles);
        // The names may come from a damaged file.
        let is_plain = |name: &str| name.chars().all(|letter| is_in_word(letter) || letter == '.');
        match names.find(|name| is_plain(name) && self.find(name).is_some_and(|nodes| nodes == [node])) {
            // As in a schedule, quotes tell such a name from the number of another node.
            Some(name) if name.parse().is_ok_and(|other: NodeId| other != node) => format!("\"{name}\""),
            Some(name) => name.clone(),
            None => node.to_string(),
        }
    }

    /// Like [`NodeNames::label`], for a field that holds a node's number as text. Any other value is kept.
    pub fn label_of(&self, field: &str) -> String {
        self.numbered(field).map_or_else(|| field.to_owned(), |node| self.label(node))
    }

    /// Returns the host names and the role of the node whose number a field holds.
    pub fn all_of(&self, field: &str) -> Vec<String> {
        let Some(node) = self.numbered(field) else { return Vec::new() };
        let roles = self.roles.iter().filter(|(_, nodes)| nodes.contains(&node)).map(|(role, _)| role);
        self.hosts[&node].iter().chain(roles).cloned().collect()
    }

    /// Replaces the numbers of nodes in text that Ordeal has written. Values in double quotes, paths, and the lines that
    /// quote a program's output are kept.
    pub fn in_own_text(&self, text: &str) -> String {
        let mut named = String::new();
        for line in text.split_inclusive('\n') {
            if self.is_empty() || is_quoted_line(line) {
                named.push_str(line);
            } else {
                self.push_line(&mut named, line);
            }
        }
        named
    }

    /// Adds a comment with the names to each fault of a schedule that has the numbers of nodes.
    pub fn annotate(&self, schedule: &str) -> String {
        if self.is_empty() {
            return schedule.to_owned();
        }
        let mut annotated = String::new();
        for line in schedule.lines() {
            let mut nodes = BTreeSet::new();
            let mut words = Words::of(line);
            if !words.take("set") {
                let all = std::iter::from_fn(|| words.next("").ok());
                nodes.extend(all.filter_map(|word| self.numbered(word.trim_end_matches(':'))));
            }
            let legend = Vec::from_iter(nodes.iter().map(|&node| format!("{node}={}", self.label(node))));
            annotated += line;
            if !legend.is_empty() {
                annotated += &format!("  # {}", legend.join(" "));
            }
            annotated.push('\n');
        }
        annotated
    }

    /// Returns the node whose number is `word`, if it has a name.
    fn numbered(&self, word: &str) -> Option<NodeId> {
        word.parse().ok().filter(|node: &NodeId| self.hosts.contains_key(node) && node.to_string() == word)
    }

    fn push_line(&self, named: &mut String, line: &str) {
        let (mut rest, mut is_in_quotes) = (line, false);
        while let Some(first) = rest.chars().next() {
            let length = match rest.find(|letter| !is_in_word(letter)).unwrap_or(rest.len()) {
                0 if first == '\\' && is_in_quotes => rest.chars().take(2).map(char::len_utf8).sum(),
                0 => first.len_utf8(),
                length => length,
            };
            let before = &line[..line.len() - rest.len()];
            let (word, after) = rest.split_at(length);
            rest = after;
            is_in_quotes ^= word == "\"";
            let has_extension = after.strip_prefix('.').is_some_and(|more| more.starts_with(is_in_word));
            let is_in_path = before.ends_with(['/', '.']) || after.starts_with('/') || has_extension;
            let Some(node) = self.numbered(word).filter(|_| !is_in_quotes && !is_in_path) else {
                named.push_str(word);
                continue;
            };
            named.push_str(&self.label(node));
            // The errors of a start have both, as in `n2 (db1)`.
            let hostname = self.hosts[&node].first().map(|hostname| format!(" ({hostname})"));
            rest = hostname.and_then(|hostname| after.strip_prefix(&hostname)).unwrap_or(after);
        }
    }
}

fn is_in_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_' || letter == '-'
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Numbers the hosts of these roles from 1.
    pub fn roles(roles: &[(&str, &[&str])]) -> Vec<NodeRole> {
        let mut numbers = (1..).map(NodeId);
        let role = |(name, hosts): &(&str, &[&str])| NodeRole {
            name: (*name).to_owned(),
            nodes: numbers.by_ref().take(hosts.len()).collect(),
            hostnames: hosts.iter().map(|host| (*host).to_owned()).collect(),
            ..NodeRole::default()
        };
        roles.iter().map(role).collect()
    }

    #[test]
    fn a_label_stands_for_one_node() {
        let all =
            roles(&[("db", &["db", "db2"]), ("web", &["same", "same"]), ("odd", &["n1"]), ("x", &["\x1b"])]);
        let names = NodeNames::of_roles(&all);
        let labels = [1, 2, 3, 4, 5, 6, 7].map(|number| names.label(NodeId(number)));
        assert_eq!(labels, ["db", "db2", "n3", "n4", "\"n1\"", "x", "n7"]);
    }

    #[test]
    fn only_ordeals_own_words_are_replaced() {
        let names = NodeNames::of_roles(&roles(&[("worker", &["worker1", "worker2"])]));
        for (text, expected) in [
            ("isolate n1 (n1 | n2), n1→n2.", "isolate worker1 (worker1 | worker2), worker1→worker2."),
            ("start n2 (worker2): gone\n  | n2 is down", "start worker2: gone\n  | n2 is down"),
            (r#"found "n1 \" n2" on n1"#, r#"found "n1 \" n2" on worker1"#),
        ] {
            assert_eq!(names.in_own_text(text), expected);
        }
        let kept = "nodes/n1/log n1.stderr shop-n1-1 n12 n01 an1 n3";
        assert_eq!(names.in_own_text(kept), kept);
    }

    #[test]
    fn a_schedule_keeps_its_numbers_and_gains_comments() {
        let names = NodeNames::of_roles(&roles(&[("db", &["db1", "db2"])]));
        let annotated =
            names.annotate("set set n1\n1 on log \"n1\" on n2: kill it for 1\n2 kill all for 1\n");
        assert_eq!(
            annotated,
            "set set n1\n1 on log \"n1\" on n2: kill it for 1  # n2=db2\n2 kill all for 1\n"
        );
    }
}
