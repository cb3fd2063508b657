//! The terms of leadership in a run.
//!
//! A run asks its nodes for their leader twice a second, so it sees a term late and misses a short one. Where the nodes
//! announce their terms in their logs, those lines fill the gaps.

use std::collections::HashSet;

use ordeal_results::artifacts::{Event, LogLine, RunDir};

/// The time from the first sign of a leader of a group until that of the next one, or until its process ends.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    pub group: u32,
    pub node: String,
    pub term: u64,
    pub from_ns: u64,
    pub until_ns: Option<u64>,
}

impl Leadership {
    pub fn of_run(dir: &RunDir, events: &[Event]) -> Vec<Leadership> {
        Leadership::merge(events, || dir.log_lines(Vec::new()))
    }

    fn merge<I: Iterator<Item = LogLine>>(events: &[Event], lines: impl FnOnce() -> I) -> Vec<Leadership> {
        let mut terms = Vec::from_iter(events.iter().filter_map(|event| {
            let &Event::Leader { at_ns, group, term, node } = event else { return None };
            Some(Leadership { group, node: node.to_string(), term, from_ns: at_ns, until_ns: None })
        }));
        if terms.iter().any(|probed| probed.term > 0) {
            let sole_group = Some(terms[0].group).filter(|&group| terms.iter().all(|it| it.group == group));
            let logged = Vec::from_iter(lines().filter_map(|line| Leadership::of_line(&line, sole_group)));
            // Unless they agree with a probe, the lines may be about something else.
            let probed = HashSet::<_>::from_iter(terms.iter().map(Leadership::identity));
            if logged.iter().any(|term| probed.contains(&term.identity())) {
                terms.extend(logged);
            }
        }
        terms.sort_by_key(|term| term.from_ns);
        let mut seen = HashSet::new();
        terms.retain(|term| term.term == 0 || seen.insert(term.identity()));
        for at in 0..terms.len() {
            let next = terms[at + 1..].iter().find(|next| next.group == terms[at].group);
            terms[at].until_ns = next.map(|next| next.from_ns);
        }
        terms
    }

    /// Reads a line in which a node says that it leads, such as `became leader at term 3` or `term=3 leader=n1`.
    fn of_line(line: &LogLine, sole_group: Option<u32>) -> Option<Leadership> {
        let node = line.node.as_deref().filter(|_| line.text.contains("eader"))?;
        let text = line.text.to_ascii_lowercase();
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
        let after = |name: &str| words.windows(2).find(|pair| pair[0] == name).map(|pair| pair[1]);
        let is_own = text.split_whitespace().any(|word| word.strip_prefix("leader=") == Some(node));
        if !is_own && after("became") != Some("leader") {
            return None;
        }
        Some(Leadership {
            group: sole_group.or_else(|| after("group")?.strip_prefix('g')?.parse().ok())?,
            node: node.to_owned(),
            term: after("term")?.parse().ok()?,
            from_ns: line.at_ns?,
            until_ns: None,
        })
    }

    fn identity(&self) -> (u32, String, u64) {
        (self.group, self.node.clone(), self.term)
    }
}

#[cfg(test)]
mod tests {
    use ordeal_client::wire::NodeId;

    use super::*;

    fn terms(lines: &[(u64, &str, &str)]) -> Vec<String> {
        let probed = |at_ns, term, node| Event::Leader { at_ns, group: 1, term, node: NodeId(node) };
        let line = |&(at_ns, node, text): &(u64, &str, &str)| LogLine {
            node: Some(node.into()),
            ..LogLine::new(at_ns, text.to_owned())
        };
        let terms = Leadership::merge(&[probed(50, 5, 1), probed(100, 9, 3)], || lines.iter().map(line));
        terms.iter().map(|it| format!("{} {} {}..{:?}", it.node, it.term, it.from_ns, it.until_ns)).collect()
    }

    #[test]
    fn logs_date_the_terms_and_add_those_that_no_probe_saw() {
        let lines = [
            (40, "n1", "INFO: 69d8 became leader at term 5"),
            (41, "n2", "raft.node: 11 elected leader 69d8 at term 5"),
            (60, "n1", "has a leader group=g1 term=8 leader=n2"),
            (70, "n2", "has a leader group=g1 term=8 leader=n2"),
        ];
        assert_eq!(terms(&lines), ["n1 5 40..Some(70)", "n2 8 70..Some(100)", "n3 9 100..None"]);
        assert_eq!(terms(&lines[3..]), ["n1 5 50..Some(100)", "n3 9 100..None"], "no probe confirms it");
    }
}
