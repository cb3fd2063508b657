//! `index.html`: findings, then coverage, then the trend. It needs no script and no network.

use std::fmt::{self, Write};

use ordeal_harness_core::internal::STYLE as COMMON_STYLE;
use ordeal_harness_core::internal::escape::Escaped;

use super::{Finding, Link, Report, Status, duration, plural};
use crate::artifacts::FaultTable;
use crate::nightly::child_run::scenario_situation;

const STYLE: &str = include_str!("style.css");
/// Nights in the strip of a group.
const STRIP_NIGHTS: usize = 14;
/// Groups that one row of the trend links to.
const LINKS_MAX: usize = 6;

impl Report {
    pub(crate) fn html(&self) -> String {
        let mut out = String::new();
        self.write_page(&mut out).expect("writing to a string cannot fail");
        out
    }

    fn write_page(&self, out: &mut String) -> fmt::Result {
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
             <header class={class}><h1>{headline}</h1><p class=dim>Ordeal nightly, started {}, exit code {}</p>",
            night.started, night.exit
        )?;
        for notice in self.notices() {
            writeln!(out, "<p class=lead>{}</p>", Escaped(&notice))?;
        }
        out.push_str("</header><dl class=facts>");
        for (name, value) in self.facts() {
            writeln!(out, "<div><dt>{name}<dd>{}</div>", Escaped(&value))?;
        }
        out.push_str("</dl>");
        links(out, "Runs of the canary", &self.canary_runs)?;
        for (title, groups) in self.sections() {
            writeln!(out, "<h2>{title}</h2>")?;
            groups.into_iter().try_for_each(|group| self.write_group(out, group))?;
        }
        self.write_coverage(out)?;
        self.write_trend(out)?;
        writeln!(
            out,
            "<p class=dim>Also as <a href=report.json>JSON</a> and <a href=summary.md>Markdown</a>.</html>"
        )
    }

    fn write_group(&self, out: &mut String, group: &Finding) -> fmt::Result {
        let Finding { id, status, .. } = group;
        let open = if group.fails_night { " open" } else { "" };
        let tone = if *status == Status::New && group.fails_night { " alert" } else { "" };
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
        links(out, "Reports", &group.reports)?;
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
            [("situations reached", " open", situations), ("scenarios run", "", scenarios)]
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
            let numbers =
                [counts.passed, counts.failed, counts.inconclusive, counts.operations, counts.faults];
            cells.extend(numbers.map(|number| number.to_string()));
            cells
        });
        table(out, "profiles", "Profile,Time,Passed,Failed,Inconclusive,Operations,Faults", rows)
    }

    fn write_trend(&self, out: &mut String) -> fmt::Result {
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
                night.started.clone(),
                night.result().to_owned(),
                format!("<span class=runs title='{counts}'>{bar}</span> {}", counts.runs),
                counts.failed.to_string(),
                counts.operations.to_string(),
                format!("{} of {}", night.situations_reached, night.situations),
                groups.take(LINKS_MAX).map(link).collect::<String>() + more,
            ]
        });
        table(out, "trend", "Night,Result,Runs,Failed,Operations,Coverage,Findings", rows)
    }
}

fn links(out: &mut String, title: &str, links: &[Link]) -> fmt::Result {
    let links = Vec::from_iter(links.iter().map(|Link { profile, time_ms, path }| {
        format!("<a href='{}'>{} ({})</a>", Escaped(path), Escaped(profile), duration(*time_ms))
    }));
    if links.is_empty() { Ok(()) } else { writeln!(out, "<p>{title}: {}</p>", links.join(", ")) }
}

/// The cells are HTML.
fn table(out: &mut String, id: &str, columns: &str, rows: impl Iterator<Item = Vec<String>>) -> fmt::Result {
    writeln!(out, "<div class=wide><table id={id}><thead><tr><th>{}<tbody>", columns.replace(',', "<th>"))?;
    for cells in rows {
        writeln!(out, "<tr><td>{}", cells.join("<td>"))?;
    }
    writeln!(out, "</table></div>")
}
