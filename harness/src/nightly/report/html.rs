//! A night's page: changes, findings, then coverage, then the trend. It needs no script and no network.

use std::fmt::{self, Write};

use ordeal_base::text::head;
use ordeal_output::escape::Escaped;
use ordeal_report::page::STYLE as COMMON_STYLE;
use ordeal_results::artifacts::FaultTable;

use super::changes::Change;
use super::{Finding, Link, Report, Status, duration, plural};
use crate::nightly::build::Build;
use crate::nightly::child_run::scenario_situation;
use crate::nightly::store::PAGE;

const STYLE: &str = include_str!("style.css");
/// Nights in the strip of a group.
const STRIP_NIGHTS: usize = 14;
/// Groups that one row of the trend links to.
const LINKS_MAX: usize = 6;
const BUILD_CHARS_MAX: usize = 16;

impl Report {
    /// Returns the page for the top of the store.
    pub(crate) fn html(&self) -> String {
        self.html_below("")
    }

    /// Returns the page for the directory that has one for each night.
    pub(crate) fn html_in_pages(&self) -> String {
        self.html_below("../")
    }

    /// `root` leads from the page to the store.
    fn html_below(&self, root: &str) -> String {
        let mut out = String::new();
        self.write_page(&mut out, root).expect("writing to a string cannot fail");
        out
    }

    fn write_page(&self, out: &mut String, root: &str) -> fmt::Result {
        let (headline, night) = (self.headline(), &self.night);
        let class = match night.result() {
            "Passed" => "valid",
            "Failed" => "bad",
            _ => "open-verdict",
        };
        writeln!(
            out,
            "<!doctype html>\n<html lang=en><meta charset=utf-8>\
             <meta name=viewport content='width=device-width,initial-scale=1'>\
             <title>Ordeal nightly. {headline}</title><style>{COMMON_STYLE}{STYLE}</style>\n\
             <main><header class={class}><h1>{headline}</h1><p class=dim>Ordeal nightly, started {}, exit code {}</p>",
            night.started, night.exit
        )?;
        for notice in self.notices() {
            writeln!(out, "<p class=lead>{}</p>", Escaped(&notice))?;
        }
        out.push_str("</header>");
        if !root.is_empty() {
            write!(out, "<p><a href={root}{PAGE}>← The newest night</a></p>")?;
        }
        self.write_changes(out)?;
        out.push_str("<dl class=facts>");
        for (name, value) in self.facts() {
            writeln!(out, "<div><dt>{name}<dd>{}</div>", Escaped(&value))?;
        }
        out.push_str("</dl>");
        links(out, root, "Runs of the canary", &self.canary_runs)?;
        for (title, groups) in self.sections() {
            writeln!(out, "<h2>{title}</h2>")?;
            groups.into_iter().try_for_each(|group| self.write_group(out, root, group))?;
        }
        self.write_coverage(out)?;
        self.write_trend(out, root)?;
        if root.is_empty() {
            out.push_str(
                "<p class=dim>Also as <a href=report.json>JSON</a> and <a href=summary.md>Markdown</a>.",
            );
        }
        writeln!(out, "</main></html>")
    }

    fn write_changes(&self, out: &mut String) -> fmt::Result {
        let changes = self.changes();
        if changes.is_empty() {
            return Ok(());
        }
        out.push_str("<h2>Since the last night</h2><dl id=changes>");
        for Change { title, text, group } in changes {
            let link = group.map(|id| format!(" <a href=#g{id}><code>{id}</code></a>")).unwrap_or_default();
            writeln!(out, "<dt>{title}<dd>{}{link}", Escaped(&text))?;
        }
        writeln!(out, "</dl>")
    }

    fn write_group(&self, out: &mut String, root: &str, group: &Finding) -> fmt::Result {
        let Finding { id, status, .. } = group;
        let open = if group.fails_night { " open" } else { "" };
        let tone = if *status <= Status::Returned && group.fails_night { " alert" } else { "" };
        write!(
            out,
            "<details class=group id=g{id}{open}><summary><span class='status{tone}'>{status}</span> <b>{}</b> \
             <code>{id}</code><span class=strip>",
            Escaped(&group.signature)
        )?;
        for night in self.nights.iter().take(STRIP_NIGHTS).rev() {
            let runs = night.failures.get(id).copied().unwrap_or(0);
            let class = if runs > 0 { " class=alert" } else { "" };
            write!(out, "<i{class} title='{}: {}'></i>", night.started, plural(runs, "run"))?;
        }
        writeln!(
            out,
            "</span><br><span class=dim>{}</span></summary><p>{}</p><pre class=command>{}</pre>",
            Escaped(&group.details()),
            Escaped(group.printed_message()),
            Escaped(&group.command)
        )?;
        if let Some(command) = &group.recheck {
            writeln!(out, "<p>To check the kept image again:<pre class=command>{}</pre>", Escaped(command))?;
        }
        let builds = group
            .builds
            .lines()
            .into_iter()
            .map(|(title, build)| format!("<dt>{title}<dd>{}", Escaped(&build)));
        writeln!(out, "<dl class=builds>{}</dl>", String::from_iter(builds))?;
        links(out, root, "Reports", &group.reports)?;
        let schedule = group.schedule.as_deref().unwrap_or("");
        for (title, open, text) in [("Last output", " open", &*group.output), ("Schedule", "", schedule)] {
            if !text.is_empty() {
                writeln!(
                    out,
                    "<details{open}><summary>{title}</summary><pre>{}</pre></details>",
                    Escaped(text)
                )?;
            }
        }
        writeln!(out, "</details>")
    }

    fn write_coverage(&self, out: &mut String) -> fmt::Result {
        out.push_str("<h2>Coverage</h2>");
        if let [header, rows @ ..] = &self.by_role.grid()[..]
            && !rows.is_empty()
        {
            let escaped =
                |row: &Vec<String>| Vec::from_iter(row.iter().map(|text| Escaped(text).to_string()));
            table(out, "roles", &escaped(header).join("<th>"), rows.iter().map(escaped))?;
            writeln!(out, "<p class=dim>{}</p>", FaultTable::LEGEND)?;
        }
        let prefix = scenario_situation("");
        let (scenarios, situations): (Vec<_>, Vec<_>) =
            self.coverage.iter().partition(|(name, _)| name.starts_with(&prefix));
        for (title, open, mut rows) in
            [("goals reached", " open", situations), ("scenarios run", "", scenarios)]
        {
            if rows.is_empty() {
                continue;
            }
            rows.sort_by_key(|(_, runs)| **runs);
            let (reached, all) = (rows.iter().filter(|(_, runs)| **runs > 0).count(), rows.len());
            write!(out, "<details{open}><summary>{reached} of {all} {title}</summary><ul class=situations>")?;
            for (name, &runs) in rows {
                let count = if runs == 0 { "<b>never</b>".to_owned() } else { plural(runs, "run") };
                writeln!(out, "<li>{} <span>{count}</span>", Escaped(name.trim_start_matches(&prefix)))?;
            }
            out.push_str("</ul></details>");
        }
        let rows = self.profiles.iter().map(|(name, stats)| {
            let counts = stats.counts;
            let skipped = stats.skipped.as_ref().map(|reason| format!(" (skipped: {})", Escaped(reason)));
            let mut cells =
                vec![format!("{}{}", Escaped(name), skipped.unwrap_or_default()), duration(counts.time_ms)];
            let numbers = [
                counts.passed,
                counts.failed,
                counts.inconclusive,
                counts.operations,
                counts.faults,
                counts.crash_states,
            ];
            cells.extend(numbers.map(|number| number.to_string()));
            cells
        });
        table(out, "profiles", "Profile,Time,Passed,Failed,Inconclusive,Operations,Faults,Crash states", rows)
    }

    fn write_trend(&self, out: &mut String, root: &str) -> fmt::Result {
        out.push_str("<h2>Trend</h2>");
        let runs_max = self.nights.iter().map(|night| night.counts.runs).fold(1, u64::max);
        let rows = self.nights.iter().map(|night| {
            let counts = night.counts;
            let parts = [("ok", counts.passed), ("fail", counts.failed), ("unknown", counts.inconclusive)];
            let bar = String::from_iter(parts.map(|(color, runs)| {
                format!(
                    "<i style='width:{}px;background:var(--{color})'></i>",
                    (runs * 120).div_ceil(runs_max)
                )
            }));
            let findings = self.groups.iter().filter(|group| group.is_finding());
            let groups = findings.filter(|finding| night.failures.contains_key(&finding.id));
            let link = |finding: &Finding| {
                format!("<a href=#g{0} title='{1}'>{0}</a> ", finding.id, Escaped(&finding.signature))
            };
            let more = if groups.clone().count() > LINKS_MAX { "…" } else { "" };
            vec![
                format!("<a href='{root}{}'>{}</a>", Escaped(&night.page), night.started),
                night.build.as_ref().map(short_name).unwrap_or_default(),
                night.result().to_owned(),
                format!("<span class=runs title='{counts}'>{bar}</span> {}", counts.runs),
                counts.failed.to_string(),
                counts.operations.to_string(),
                format!("{} of {}", night.situations_reached, night.situations),
                groups.take(LINKS_MAX).map(link).collect::<String>() + more,
            ]
        });
        table(out, "trend", "Night,Build,Result,Runs,Failed,Operations,Coverage,Findings", rows)
    }
}

/// The hash at the end tells builds apart.
fn short_name(build: &Build) -> String {
    let name = build.label.as_deref().or(build.system.rsplit([' ', ':']).next()).unwrap_or_default();
    format!("<span title='{}'>{}</span>", Escaped(&build.to_string()), Escaped(&head(name, BUILD_CHARS_MAX)))
}

fn links(out: &mut String, root: &str, title: &str, links: &[Link]) -> fmt::Result {
    let link = |Link { name, path, .. }: &Link| {
        format!("<li><a href='{root}{}'>{}</a>", Escaped(path), Escaped(name))
    };
    let links = String::from_iter(links.iter().map(link));
    if links.is_empty() { Ok(()) } else { writeln!(out, "<p>{title}:<ul class=links>{links}</ul>") }
}

/// The cells are HTML.
fn table(out: &mut String, id: &str, columns: &str, rows: impl Iterator<Item = Vec<String>>) -> fmt::Result {
    writeln!(
        out,
        "<div class=wide tabindex=0><table id={id}><thead><tr><th>{}<tbody>",
        columns.replace(',', "<th>")
    )?;
    for cells in rows {
        writeln!(out, "<tr><td>{}", cells.join("<td>"))?;
    }
    writeln!(out, "</table></div>")
}
