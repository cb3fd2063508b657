//! Reads nodes in a schedule: by number, as in `n2`, or by a name that the system gives them.
//!
//! A name never changes the meaning of a line that is valid without names. So `leader`, `rest` and `n2` keep theirs even
//! if a service has that name, and a word in double quotes is always a name.

use std::collections::BTreeSet;

use ordeal_client::wire::NodeId;
use ordeal_system::NodeRole;

use super::injectable::Aim;
use super::{Entry, Fault, Role, SyntaxError, Victims, Words};
use crate::NodeNames;

/// Words that may stand where a node does, besides those of [`Role`].
const KEYWORDS: [&str; 4] = ["it", "rest", "starting", "ready"];

impl Words<'_> {
    /// Returns the nodes that the next word stands for, if it is a name.
    pub(super) fn peek_name(&self) -> Option<Vec<NodeId>> {
        self.named(self.peek()?)
    }

    /// Consumes the next word if it is a number or a name, and returns its nodes.
    pub(super) fn node_set(&mut self) -> Option<Vec<NodeId>> {
        let nodes = self.nodes_of(self.peek()?)?;
        self.next("").ok().map(|_| nodes)
    }

    /// Consumes numbers and names. The result may be empty.
    pub(super) fn nodes(&mut self) -> Vec<NodeId> {
        let (mut nodes, mut has_names) = (Vec::new(), false);
        loop {
            has_names |= self.peek_name().is_some();
            let Some(set) = self.node_set() else { break };
            nodes.extend(set);
        }
        // A role and one of its hosts overlap.
        let mut seen = BTreeSet::new();
        nodes.retain(|node| seen.insert(*node) || !has_names);
        nodes
    }

    /// Consumes a word that stands for one node and ends with `suffix`.
    pub(super) fn node(&mut self, suffix: &str, expected: &str) -> Result<NodeId, SyntaxError> {
        match self.peek().and_then(|word| self.nodes_of(word.strip_suffix(suffix)?)).as_deref() {
            Some(&[node]) => self.next(expected).map(|_| node),
            Some(nodes) => Err(self.error(&format!("one node, but this name stands for {}", nodes.len()))),
            // The lexer ends a word at its closing quote.
            None if !suffix.is_empty() && self.peek().is_some_and(|word| word.starts_with('"')) => {
                let node = self.node("", expected)?;
                self.must(suffix).map(|()| node)
            }
            None => Err(self.error(expected)),
        }
    }

    fn nodes_of(&self, word: &str) -> Option<Vec<NodeId>> {
        word.parse().ok().map(|node| vec![node]).or_else(|| self.named(word))
    }

    fn named(&self, word: &str) -> Option<Vec<NodeId>> {
        let names = self.names.filter(|_| self.keyword_at != Some(self.position()))?;
        let quoted = word.strip_circumfix('"', '"');
        let mut nodes = names.find(quoted.or(Some(word).filter(|word| !is_reserved(word)))?)?;
        nodes.retain(|&node| !names.is_job(node));
        Some(nodes).filter(|nodes| !nodes.is_empty())
    }
}

impl Entry {
    /// Parses a line that is not valid without names.
    pub(super) fn read_named(line: &str, names: &NodeNames) -> Result<Entry, SyntaxError> {
        let mut words = Words::of(line);
        words.names = Some(names);
        let parsed = Entry::read(&mut words.clone());
        if parsed.is_err() {
            // The word that ends a list of nodes may also be a name, as `slow` in `disk db slow 20`.
            for position in (0..words.count()).rev() {
                words.keyword_at = Some(position);
                if let Ok(entry) = Entry::read(&mut words.clone()) {
                    return Ok(entry);
                }
            }
        }
        parsed
    }
}

impl Victims {
    /// Parses a text that has only victims.
    pub fn read_named(text: &str, names: &NodeNames) -> Result<Victims, SyntaxError> {
        let mut words = Words::of(text);
        if !names.is_empty() {
            words.names = Some(names);
        }
        let victims = Victims::read(&mut words)?;
        words.end()?;
        Ok(victims)
    }
}

/// Refuses a fault on a named node whose role does not take it, since another node would be hit in its place.
pub(super) fn check_allowed(fault: &Fault, names: &NodeNames, roles: &[NodeRole]) -> Result<(), String> {
    let Some(Victims::Nodes(mut nodes)) = fault.victims.clone() else { return Ok(()) };
    let kind = fault.kind;
    let refuses =
        |node: &NodeId| roles.iter().any(|role| role.nodes.contains(node) && !role.kinds().can_inject(kind));
    // One end of a link is enough.
    if !fault.parameters.other_nodes().iter().all(refuses) {
        return Ok(());
    }
    // The other nodes of a shape only fill its positions.
    if fault.parameters.aim() == Aim::Shape {
        nodes.truncate(1);
    }
    match nodes.into_iter().find(refuses) {
        Some(node) => Err(format!("{} takes no {kind} faults", names.label(node))),
        None => Ok(()),
    }
}

/// Returns the words of a schedule's faults that are read as keywords or numbers, although other nodes have them as names.
pub fn shadowed_names<'a>(schedule: &'a str, names: &NodeNames) -> BTreeSet<&'a str> {
    let mut shadowed = BTreeSet::new();
    for mut words in schedule.lines().map(Words::of).filter(|words| words.peek() != Some("set")) {
        while let Ok(word) = words.next("") {
            let word = word.trim_end_matches(':');
            let differs = |nodes: Vec<NodeId>| !word.parse().is_ok_and(|node: NodeId| nodes == [node]);
            if is_reserved(word) && names.find(word).is_some_and(differs) {
                shadowed.insert(word);
            }
        }
    }
    shadowed
}

fn is_reserved(word: &str) -> bool {
    KEYWORDS.contains(&word)
        || Role::ALL.iter().any(|role| role.to_string() == word)
        || word.parse::<NodeId>().is_ok()
}

#[cfg(test)]
mod tests {
    use ordeal_system::Capabilities;

    use super::*;
    use crate::node_names::tests::roles;
    use crate::schedule::read_entry;

    fn system() -> Capabilities {
        let mut roles = roles(&[
            ("worker", &["worker1", "worker2"]),
            ("broker", &["broker1"]),
            ("leader", &["n1"]),
            ("slow", &["slow"]),
            ("spared", &["spared"]),
        ]);
        roles[4].faults = Some(Vec::new());
        Capabilities { roles, ..Capabilities::default() }
    }

    fn parse(fault: &str) -> Result<String, String> {
        let entry = read_entry(1, &format!("1 {fault} for 1"), &system());
        entry.map(|entry| entry.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn names_stand_for_their_nodes_and_keywords_keep_their_meaning() {
        for (written, expected) in [
            ("kill broker", "kill n3"),
            ("kill worker2 worker n3", "kill n2 n1 n3"),
            ("kill all worker", "kill n1 n2"),
            ("pause follower worker", "pause follower n1 n2"),
            ("kill-process broker1 number 2", "kill-process n3 number 2"),
            ("cut worker1 <> broker", "cut n1 <> n3"),
            ("cut broker > worker1 worker2", "cut n3 > n1 n2"),
            ("cut worker1 <> spared", "cut n1 <> n6"),
            ("cut worker", "cut n1 n2 <> rest"),
            ("partition isolate worker", "cut n1 n2 <> rest"),
            ("partition deaf broker", "partition deaf n3"),
            ("packets to worker hold", "packets to n1 n2 hold seed 0"),
            ("packets along worker1 broker hold", "packets along n1 n3 hold seed 0"),
            ("packets along worker broker hold", "packets along n1 n2 > n3 hold seed 0"),
            ("on start on worker: kill broker", "on start on n1 n2: kill n3"),
            ("on start on \"leader\": cut it > broker", "on start on n4: cut it > n3"),
            ("before sync 2 of broker: power broker", "before sync 2 of n3: power n3"),
            ("after 5 AppendEntries broker \"leader\": kill slow", "after 5 AppendEntries n3 n4: kill n5"),
            ("when worker2 leads g1: transfer worker1", "when n2 leads g1: transfer n1"),
            ("kill leader", "kill leader"),
            ("kill broker n1", "kill n3 n1"),
            ("kill \"leader\"", "kill n4"),
            ("kill \"n1\"", "kill n4"),
            ("disk n1 slow 20", "disk n1 slow 20"),
            ("disk slow slow 20", "disk n5 slow 20"),
        ] {
            assert_eq!(parse(written), Ok(format!("1.000 {expected} for 1.000")), "{written}");
        }
        let schedule = "1 kill leader for 1\n2 kill n1 n2 \"leader\" slow for 1";
        assert_eq!(shadowed_names(schedule, &NodeNames::of(&system())), ["leader", "n1"].into());
    }

    #[test]
    fn mistakes_are_named() {
        let listing = "broker (broker1), leader (\"n1\"), slow, spared, worker (worker1 worker2)";
        for (written, expected) in [
            ("kill redis", listing),
            ("kill worker1 brokr", "`brokr`"),
            ("cut worker1 <> brokr", "`brokr`, expected `rest`"),
            ("cut broker <> broker1", "another node"),
            ("when worker leads g1: kill broker", "stands for 2"),
            ("remove worker", "stands for 2"),
            ("packets along worker hold", "expected `>`"),
            ("kill spared", "spared takes no kill faults"),
        ] {
            let error = parse(written).expect_err(written);
            assert!(error.contains(expected), "{written}: {error}");
        }
    }
}
