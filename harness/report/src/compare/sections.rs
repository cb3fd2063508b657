//! The tables of a comparison of two runs.

use std::cmp::Reverse;

use ordeal_history::display::moment;

use super::layout::{Layout, SIDES, Section, row};
use super::{Comparison, Latency, Template};

impl Comparison {
    #[must_use]
    pub fn layout(&self) -> Layout {
        Layout {
            title: "Two runs compared",
            names: self.runs.clone(),
            verdicts: self.outcomes.each_ref().map(|outcome| outcome.title.clone()),
            headlines: self.outcomes.each_ref().map(ToString::to_string),
            builds: self.builds.clone(),
            settings: self.settings.clone(),
            sections: self.sections(),
            warnings: self.warnings.clone(),
        }
    }

    fn sections(&self) -> Vec<Section> {
        let operations = [
            ("completed operations", self.operations.map(|it| it.completed)),
            ("failed operations", self.operations.map(|it| it.failed)),
            ("unknown operations", self.operations.map(|it| it.unknown)),
        ];
        let operations = operations.map(|(name, counts)| row(counts.map(|count| count.to_string()), name));
        let faults = self
            .faults
            .iter()
            .map(|(kind, counts)| row(counts.map(|count| count.to_string()), &format!("{kind} faults")));
        let mut sections = vec![Section::whole("Counts", "", operations.into_iter().chain(faults).collect())];
        if !self.latency.is_empty() || !self.errors.is_empty() {
            let latency = self.latency.iter().map(|(function, sides)| row(sides.map(quantiles), function));
            sections.push(Section::new("Errors, as a share of all operations", "reason", self.error_rows()));
            sections.push(Section::new("Latency of successes, p50 and p99", "function", latency.collect()));
        }
        for (side, templates) in SIDES.iter().zip(&self.templates) {
            sections.push(Section {
                title: format!("Log lines that only {side} has"),
                header: ["lines", "first", "template, with # for numbers"],
                rows: templates.iter().map(template_row).collect(),
                is_whole: false,
            });
        }
        sections
    }

    /// Returns the reasons that only one run has, and then the most frequent.
    fn error_rows(&self) -> Vec<[String; 3]> {
        let mut errors = Vec::from_iter(&self.errors);
        errors.sort_by_key(|(_, [one, other])| (one.min(other) > &0, Reverse(one + other)));
        let share = |side: usize, count: usize| {
            let all = self.operations[side];
            let all = (all.completed + all.failed + all.unknown).max(count);
            if count == 0 {
                "0".to_owned()
            } else {
                format!("{count} ({:.1}%)", 100.0 * count as f64 / all as f64)
            }
        };
        errors
            .iter()
            .map(|(reason, counts)| row([0, 1].map(|side| share(side, counts[side])), reason))
            .collect()
    }
}

fn quantiles(latency: Option<Latency>) -> String {
    latency.map_or_else(|| "-".to_owned(), |it| format!("{:.1} ms, {:.1} ms", it.p50_ms, it.p99_ms))
}

fn template_row(Template { template, count, first }: &Template) -> [String; 3] {
    let time = first.at_ns.map(|at_ns| format!(" at {}", moment(at_ns))).unwrap_or_default();
    [count.to_string(), format!("{}{time}", first.node.as_deref().unwrap_or_default()), template.clone()]
}
