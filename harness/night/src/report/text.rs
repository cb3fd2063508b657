//! The summary for terminals, and its Markdown form for CI.

use ordeal_base::text::{head, one_line};
use ordeal_output::escape::{markdown as escape, markdown_block};

use super::{Report, Status};

const CHANGES: &str = "Since the last night";
const WARNINGS: &str = "Warnings";
/// Groups per section. The page has all of them.
const TERMINAL_GROUPS_MAX: usize = 5;
const MARKDOWN_GROUPS_MAX: usize = 30;
/// The last output of a node that is shown.
const TERMINAL_OUTPUT_LINES: usize = 3;
const MARKDOWN_OUTPUT_LINES: usize = 12;
const OUTPUT_CHARS_MAX: usize = 200;

impl Report {
    pub fn text(&self) -> String {
        let mut lines = vec![self.headline()];
        lines.extend(self.notices().iter().map(|notice| format!("  {notice}")));
        let changes = self.changes();
        if !changes.is_empty() {
            lines.extend([String::new(), CHANGES.to_owned()]);
            lines.extend(changes.iter().map(|it| format!("  {}: {}", it.title, it.text)));
        }
        for (title, groups) in self.sections() {
            lines.extend([String::new(), title.to_owned()]);
            for group in groups.iter().take(TERMINAL_GROUPS_MAX) {
                lines.push(format!("  {} [{}] {}", group.id, group.status, group.title));
                lines.push(format!("    {}", group.details()));
                // Without a night before it, there is nothing to compare.
                let builds = Some(group.builds.lines()).filter(|lines| lines.len() > 1).into_iter().flatten();
                lines.extend(builds.map(|(title, build)| format!("    {title}: {build}")));
                let output =
                    last_lines(&group.output, if group.fails_night { TERMINAL_OUTPUT_LINES } else { 0 });
                lines.extend(output.iter().map(|line| format!("    | {line}")));
                if group.fails_night {
                    lines.extend(
                        [&group.command].into_iter().chain(&group.export).map(|it| format!("    {it}")),
                    );
                }
            }
            lines.extend(omitted(groups.len(), TERMINAL_GROUPS_MAX));
        }
        if !self.warnings.is_empty() {
            lines.extend([String::new(), WARNINGS.to_owned()]);
            for warning in self.warnings.iter().take(TERMINAL_GROUPS_MAX) {
                lines.push(format!("  {}", warning.line()));
            }
            lines.extend(omitted(self.warnings.len(), TERMINAL_GROUPS_MAX));
        }
        if self.by_role.roles.len() > 1 {
            lines.extend([String::new(), "Faults by role (operations during them)".to_owned()]);
            lines.extend(self.by_role.lines().iter().map(|line| format!("  {line}")));
        }
        lines.push(String::new());
        let canary = self.canary_runs.last().filter(|_| self.night.canary != "caught");
        let canary =
            canary.map(|run| ("canary at", self.page.with_file_name(&run.path).display().to_string()));
        let facts =
            self.facts().into_iter().chain(canary).chain([("report", self.page.display().to_string())]);
        lines.extend(facts.map(|(name, value)| format!("{name:<9} {value}")));
        lines.iter().map(|line| one_line(line) + "\n").collect()
    }

    pub fn markdown(&self) -> String {
        let mut blocks = vec![format!("## Ordeal nightly. {}", self.headline())];
        blocks.extend(self.notices().iter().map(|notice| format!("> {}", escape(notice))));
        let changes = String::from_iter(
            self.changes().iter().map(|it| format!("- **{}:** {}\n", it.title, escape(&it.text))),
        );
        blocks.extend((!changes.is_empty()).then(|| format!("### {CHANGES}\n\n{}", changes.trim_end())));
        for (title, groups) in self.sections() {
            blocks.push(format!("### {title}"));
            for group in groups.iter().take(MARKDOWN_GROUPS_MAX) {
                let title = escape(&group.title);
                let details = escape(&group.details());
                blocks.push(format!("**{}** `{}` {title} ({details})", group.status, group.id));
                let builds =
                    group.builds.lines().into_iter().map(|(title, it)| format!("- {title}: {}", escape(&it)));
                blocks.push(Vec::from_iter(builds).join("\n"));
                if group.status != Status::NoLongerSeen {
                    blocks.push(format!("> {}", escape(group.printed_message())));
                    blocks.push(markdown_block([&group.command].into_iter().chain(&group.export)));
                    let output = last_lines(&group.output, MARKDOWN_OUTPUT_LINES);
                    if !output.is_empty() {
                        blocks.extend(["Last output:".to_owned(), markdown_block(output)]);
                    }
                }
            }
            blocks.extend(omitted(groups.len(), MARKDOWN_GROUPS_MAX));
        }
        if !self.warnings.is_empty() {
            let items = self.warnings.iter().map(|warning| format!("- {}", escape(&warning.line())));
            blocks.extend([format!("### {WARNINGS}"), Vec::from_iter(items).join("\n")]);
        }
        if self.by_role.roles.len() > 1 {
            blocks.push("### Faults by role (operations during them)".to_owned());
            blocks.push(markdown_block(self.by_role.lines()));
        }
        blocks.push(
            self.facts().iter().map(|(name, value)| format!("- {name}: {}\n", escape(value))).collect(),
        );
        blocks.join("\n\n")
    }
}

fn omitted(count: usize, shown: usize) -> Option<String> {
    (count > shown).then(|| format!("  and {} more in index.html", count - shown))
}

/// Returns the last lines of a group's output.
fn last_lines(output: &str, count: usize) -> Vec<String> {
    let lines = Vec::from_iter(output.lines().filter(|line| !line.trim().is_empty()));
    lines[lines.len().saturating_sub(count)..].iter().map(|line| head(line, OUTPUT_CHARS_MAX)).collect()
}
