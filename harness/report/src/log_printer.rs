//! Prints the lines of logs, for `ordeal logs` and `ordeal cluster logs`.

use std::io::{self, BufWriter, Write};
use std::ops::RangeInclusive;

use ordeal_history::display::printable;
use ordeal_plan::NodeNames;
use ordeal_results::artifacts::LogLine;
use regex_lite::Regex;

/// Prints the lines that it selects. The default selects all.
#[derive(Default)]
pub struct LogPrinter {
    /// The nodes, as their lines name them; all if empty. Ordeal's own lines are printed in any case.
    pub nodes: Vec<String>,
    pub interval_ns: Option<RangeInclusive<u64>>,
    pub grep: Option<Regex>,
    pub is_json: bool,
    /// JSON has the numbers of the nodes, and these names beside them.
    pub names: NodeNames,
}

#[derive(serde::Serialize)]
struct JsonLine<'a> {
    version: u32,
    #[serde(flatten)]
    line: &'a LogLine,
    /// The user's name for the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

impl LogPrinter {
    pub fn print(&self, lines: impl Iterator<Item = LogLine>) -> io::Result<()> {
        let mut out = BufWriter::new(io::stdout().lock());
        for line in self.select(lines) {
            if self.is_json {
                let name = match line.node.as_deref() {
                    Some(node) if !self.names.is_empty() => Some(self.names.label_of(node)),
                    _ => None,
                };
                let json = serde_json::to_string(&JsonLine { version: 1, line: &line, name })?;
                writeln!(out, "{}", printable(&json))?;
            } else {
                writeln!(out, "{line}")?;
            }
        }
        out.flush()
    }

    pub fn select(&self, lines: impl Iterator<Item = LogLine>) -> impl Iterator<Item = LogLine> {
        // A search for plain text is far faster.
        let plain = self.grep.as_ref().map(Regex::as_str).filter(|text| regex_lite::escape(text) == *text);
        lines.filter(move |line| {
            let is_of_node =
                |node: &str| self.nodes.is_empty() || self.nodes.iter().any(|wanted| wanted == node);
            let is_within =
                |interval: &RangeInclusive<u64>| line.at_ns.is_some_and(|ns| interval.contains(&ns));
            line.node.as_deref().is_none_or(is_of_node)
                && self.interval_ns.as_ref().is_none_or(is_within)
                && match plain {
                    Some(text) => line.text.contains(text),
                    None => self.grep.as_ref().is_none_or(|pattern| pattern.is_match(&line.text)),
                }
        })
    }
}
