//! Finds the key and the value of an anomaly, or a node that is stuck, in a log line.
//!
//! A term counts only as a whole token, so `q1` is not in `q12`. A bare number or letter occurs everywhere by chance,
//! so it also needs a word before it that says what it is, or the key in the same line.

use std::net::Ipv4Addr;

use ordeal_lab::net::kernel::HARNESS;
use ordeal_output::problem::{Problem, ProblemKind};

use crate::artifacts::{LogLine, RunDir};

/// More keys or values than this no longer single out a line.
const TERMS_MAX: usize = 8;
/// A number with this many digits is unlikely to occur by chance.
const DISTINCT_DIGITS_MIN: usize = 7;
/// Words that announce a key or a value, in the singular.
const KEY_LABELS: [&str; 8] = ["key", "queue", "set", "list", "topic", "counter", "register", "account"];
const VALUE_LABELS: [&str; 8] = ["value", "val", "element", "item", "message", "msg", "job", "task"];

/// The subject of a failure.
#[derive(Debug, Clone, Default)]
pub(crate) struct Subject {
    keys: Vec<String>,
    values: Vec<String>,
    /// The node that gave the wrong answer, or that failed first.
    pub(super) node: Option<String>,
    /// The nodes that have crashed or not recovered.
    pub(super) failed: Vec<String>,
    /// Whether the run itself went well, and only the audit's restart of its disks has failed.
    pub(super) is_of_audit: bool,
    /// The names that other nodes may use for `node`, if it is stuck.
    node_terms: Vec<String>,
}

/// A term of a subject that a line names. A value says more than a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mention<'a> {
    /// The subject's node, by whatever name.
    Node(&'a str),
    Key(&'a str),
    Value(&'a str),
}

impl<'a> Mention<'a> {
    pub(super) fn term(self) -> &'a str {
        let (Mention::Node(term) | Mention::Key(term) | Mention::Value(term)) = self;
        term
    }
}

impl Subject {
    pub(crate) fn new(
        keys: impl IntoIterator<Item = String>,
        values: impl IntoIterator<Item = String>,
        node: Option<&str>,
    ) -> Subject {
        Subject {
            keys: terms(keys),
            values: terms(values),
            node: node.map(str::to_owned),
            ..Subject::default()
        }
    }

    /// Returns the subject of a failure that no operation shows. If no node is to blame, all have failed.
    pub(super) fn of_problems(problems: &[Problem], dir: &RunDir) -> Subject {
        let bugs = Vec::from_iter(problems.iter().filter(|problem| problem.is_bug()));
        if bugs.len() == 1 && dir.audit_log_lines().next().is_some() {
            return Subject { is_of_audit: true, ..Subject::default() };
        }
        let Some(Problem { node: Some(node), kind, .. }) = bugs.first() else {
            return Subject { failed: dir.logged_nodes(), ..Subject::default() };
        };
        let mut node_terms = Vec::new();
        if *kind == ProblemKind::NotRecovered {
            node_terms = vec![node.to_string(), dir.names().label(*node)];
            // The address of a node differs from that of the harness in its last byte.
            let [a, b, c, _] = HARNESS.octets();
            if let Ok(number) = u8::try_from(node.0) {
                node_terms.push(Ipv4Addr::new(a, b, c, number).to_string());
            }
        }
        Subject {
            node: Some(node.to_string()),
            failed: bugs.iter().filter_map(|bug| Some(bug.node?.to_string())).collect(),
            node_terms: terms(node_terms),
            ..Subject::default()
        }
    }

    /// Returns the stuck node, if the line of another node names it.
    pub(super) fn find_node_in(&self, line: &LogLine) -> Option<Mention<'_>> {
        let node = self.node.as_deref().filter(|node| line.node.as_deref() != Some(node))?;
        let is_named = self.node_terms.iter().any(|term| names(&line.text, term, &[], false));
        is_named.then_some(Mention::Node(node))
    }

    /// Returns the most telling term that a line names.
    pub(super) fn find_in(&self, line: &str) -> Option<Mention<'_>> {
        let key = self.keys.iter().find(|key| names(line, key, &KEY_LABELS, false));
        match self.values.iter().find(|value| names(line, value, &VALUE_LABELS, key.is_some())) {
            Some(value) => Some(Mention::Value(value)),
            None => key.map(|key| Mention::Key(key)),
        }
    }
}

fn terms(texts: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut terms = Vec::new();
    for text in texts {
        // An appended element ends with a separator, which a server may not print.
        let term = text.trim_end_matches([',', ' ', ';']).to_owned();
        if terms.len() < TERMS_MAX && term.contains(char::is_alphanumeric) && !terms.contains(&term) {
            terms.push(term);
        }
    }
    terms
}

/// Returns whether a line has a term as a token. `is_expected` waives the label that an ambiguous term needs.
fn names(line: &str, term: &str, labels: &[&str], is_expected: bool) -> bool {
    let is_number = term.bytes().all(|byte| byte.is_ascii_digit());
    let is_ambiguous = term.chars().nth(1).is_none() || (is_number && term.len() < DISTINCT_DIGITS_MIN);
    line.match_indices(term).any(|(at, _)| {
        let (before, after) = (&line[..at], &line[at + term.len()..]);
        if before.ends_with(char::is_alphanumeric) || after.starts_with(char::is_alphanumeric) {
            return false;
        }
        if is_number && (continues_number(before.chars().rev()) || continues_number(after.chars())) {
            return false;
        }
        !is_ambiguous || is_expected || ends_with_label(before, labels)
    })
}

/// Returns whether the characters beside a number make it part of a time, an address, a version or an id.
fn continues_number(mut beside: impl Iterator<Item = char>) -> bool {
    matches!(beside.next(), Some('.' | ':' | '-' | '/')) && beside.next().is_some_and(char::is_numeric)
}

fn ends_with_label(text: &str, labels: &[&str]) -> bool {
    let mut words = text.rsplit(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty());
    // As in `job_id=17`.
    let Some(word) = words.find(|word| !word.eq_ignore_ascii_case("id")) else { return false };
    labels.iter().any(|label| word.eq_ignore_ascii_case(label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_tokens_count_and_a_short_number_needs_a_context() {
        use Mention::{Key, Value};
        let subject = Subject::new(["q1".to_owned()], ["17", "c3-9,"].map(str::to_owned), None);
        for (line, expected) in [
            ("duplicate for queue://q1, redirecting", Some(Key("q1"))),
            ("duplicate for queue://q12 and seq1", None),
            ("wrote \"c3-9\"", Some(Value("c3-9"))),
            ("wrote c3-90", None),
            ("took 17 ms", None),
            ("dropped element 17.", Some(Value("17"))),
            ("Job_ID=17 expired", Some(Value("17"))),
            ("dropped 17 from q1", Some(Value("17"))),
            ("12:17:03 10.0.0.17 opened q1", Some(Key("q1"))),
        ] {
            assert_eq!(subject.find_in(line), expected, "{line}");
        }
        let numbered = Subject::new(["4".to_owned()], [String::new()], None);
        assert_eq!(["key=4", "term 4", ""].map(|line| numbered.find_in(line)), [Some(Key("4")), None, None]);
    }
}
