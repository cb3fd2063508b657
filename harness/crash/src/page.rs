//! `report.html` of a crash test. It needs no script and no network.

use std::fmt::{self, Write};

use ordeal_history::display::counted;
use ordeal_output::escape::Escaped;
use ordeal_report::page::{GENERATOR, STYLE};

use super::findings::Finding;
use super::lanes;
use super::stored::Timelines;
use super::summary::Summary;

const FINDINGS_MAX: usize = 50;
const NAMES_MAX: usize = 200;

/// Text in which backticks enclose code.
struct Prose<'a>(&'a str);

pub(super) fn html(summary: &Summary, timelines: &Timelines) -> String {
    let mut out = String::new();
    write_page(&mut out, summary, timelines).expect("writing to a string cannot fail");
    out
}

fn write_page(out: &mut String, summary: &Summary, timelines: &Timelines) -> fmt::Result {
    let headline = summary.headline();
    let headline = Escaped(&headline);
    let class = match summary.exit {
        0 if summary.weak.is_empty() => "valid",
        _ if summary.findings.is_empty() => "open-verdict",
        _ => "bad",
    };
    writeln!(
        out,
        "<!doctype html>\n<html lang=en><meta charset=utf-8>\
         <meta name=viewport content='width=device-width,initial-scale=1'>{GENERATOR}\
         <title>Crash test, {headline}</title><style>{STYLE}{}</style>\n\
         <main><header class={class}><h1>Crash test, {headline}</h1></header><dl>",
        include_str!("page.css")
    )?;
    for (name, value) in summary.facts() {
        writeln!(out, "<dt>{name}<dd>{}", Escaped(&value))?;
    }
    for weakness in &summary.weak {
        writeln!(
            out,
            "<dt>weak<dd>{}<br><span class=dim>{}</span>",
            Escaped(&weakness.reason),
            Prose(&weakness.hint)
        )?;
    }
    out.push_str("</dl>\n");
    for (at, finding) in summary.findings.iter().enumerate().take(FINDINGS_MAX) {
        write_finding(out, at + 1, finding)?;
        if let Some(steps) = timelines.findings.get(at).filter(|steps| !steps.is_empty()) {
            lanes::draw(out, steps, "crash")?;
        }
        out.push_str("</section>\n");
    }
    if let more @ 1.. = summary.findings.len().saturating_sub(FINDINGS_MAX) {
        writeln!(
            out,
            "<p>{} are only in <a href=result.json>result.json</a>.",
            counted(more, "further finding")
        )?;
    }
    if summary.findings.is_empty() && !timelines.recording.is_empty() {
        out.push_str("<section><h2>The recording</h2>");
        lanes::draw(out, &timelines.recording, "end")?;
        out.push_str("</section>\n");
    }
    let unsynced =
        "A power loss can take any of these files. That is harmless only if the program can do without them.";
    write_names(out, ("Files that were never synced", unsynced), summary.never_synced.iter())?;
    let outside =
        "The programs tried to change these paths or to connect to them. That was discarded or refused.";
    write_names(out, ("Paths outside the test", outside), summary.outside.iter())?;
    let untried = "The budget ended before a crash at these points.";
    write_names(out, ("Classes that were not tried", untried), summary.classes.untried.iter())?;
    writeln!(out, "<p class=dim>Also as <a href=result.json>JSON</a>.</main></html>")
}

fn write_finding(out: &mut String, number: usize, finding: &Finding) -> fmt::Result {
    let states = counted(usize::try_from(finding.states).unwrap_or(usize::MAX), "state");
    writeln!(
        out,
        "<section id=finding-{number}><h2>{number}. {} <span class=dim>in {states}</span></h2>",
        Escaped(&finding.problem.name)
    )?;
    if let Some(cause) = &finding.cause {
        writeln!(out, "<p class=lead>{}.", Prose(&cause.text))?;
    }
    writeln!(out, "<pre>{}</pre><dl>", Escaped(&finding.problem.text))?;
    if let Some(fix) = finding.fix() {
        writeln!(out, "<dt>fix<dd>{}", Prose(fix))?;
    }
    for (name, value) in
        [("crash", &finding.class), ("state", &finding.state), ("needs", &finding.conditions())]
    {
        writeln!(out, "<dt>{name}<dd>{}", Escaped(value))?;
    }
    if let Some(command) = &finding.recheck {
        writeln!(out, "<dt>recheck<dd><code>{}</code>", Escaped(command))?;
    }
    if let Some(name) = finding.image.as_ref().and_then(|dir| dir.file_name()?.to_str()) {
        let name = Escaped(name);
        writeln!(
            out,
            "<dt>files<dd><a href='./{name}/calls.txt'>all calls</a>, <a href='./{name}/disk/'>the disk</a>"
        )?;
    }
    out.push_str("</dl>\n");
    Ok(())
}

fn write_names<'a>(
    out: &mut String,
    (title, text): (&str, &str),
    names: impl ExactSizeIterator<Item = &'a String>,
) -> fmt::Result {
    let count = names.len();
    if count == 0 {
        return Ok(());
    }
    write!(out, "<section><h2>{title}</h2><p>{text}<ul>")?;
    for name in names.take(NAMES_MAX) {
        write!(out, "<li><code>{}</code>", Escaped(name))?;
    }
    if count > NAMES_MAX {
        write!(out, "<li>and {} more", count - NAMES_MAX)?;
    }
    writeln!(out, "</ul></section>")
}

impl fmt::Display for Prose<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, part) in self.0.split('`').enumerate() {
            if at % 2 == 1 { write!(f, "<code>{}</code>", Escaped(part))? } else { Escaped(part).fmt(f)? }
        }
        Ok(())
    }
}
