//! `report.html` of a crash test. Once the test has ended, it needs no script and no network.

use std::path::Path;

use maud::{Html, html};
use ordeal_history::display::counted;
use ordeal_report::live;
use ordeal_report::markup::{self, Text};
use ordeal_report::page::GENERATOR;
use ordeal_results::artifacts::Start;

use super::commands::Commands;
use super::findings::Finding;
use super::lanes;
use super::stored::Timelines;
use super::summary::{COMMAND_FACT, Summary};

const FINDINGS_MAX: usize = 50;
const NAMES_MAX: usize = 200;

pub(super) fn html(summary: &Summary, timelines: &Timelines) -> String {
    let title = format!("Crash test, {}", summary.headline());
    let class = match summary.exit {
        0 if summary.weak.is_empty() => "valid",
        _ if summary.findings.is_empty() => "open-verdict",
        _ => "bad",
    };
    let commands = command_facts(&summary.dir);
    let mut facts = summary.facts();
    // A terminal has only the start of one command.
    facts.retain(|(name, _)| *name != COMMAND_FACT || commands.is_none());
    let body = html! {
        header class=(class) { h1 { (Text(&title)) } }
        dl {
            @if let Some(commands) = commands { (commands) }
            @for (name, value) in facts {
                dt { (name) }
                dd { (Text(value)) }
            }
            @for weakness in &summary.weak {
                dt { "weak" }
                dd { (Text(&weakness.reason)) br; span.dim { (prose(&weakness.hint)) } }
            }
        }
        (findings(&summary.findings, timelines))
        @if summary.findings.is_empty() && !timelines.recording.is_empty() {
            section {
                h2 { "The recording" }
                (lanes::draw(&timelines.recording, "end"))
            }
        }
        (names(
            "Files that were never synced",
            "A power loss can take any of these files. That is harmless only if the program can do without them.",
            summary.never_synced.iter(),
        ))
        (names(
            "Paths outside the test",
            "The programs tried to change these paths or to connect to them. That was discarded or refused.",
            summary.outside.iter(),
        ))
        (names(
            "Classes that were not tried",
            "The budget ended before a crash at these points.",
            summary.classes.untried.iter(),
        ))
        p.dim { "Also as " a href="result.json" { "JSON" } "." }
    };
    document(&title, &body)
}

/// Returns the page of a test that has no result. `note` is its error, or else its progress.
pub(super) fn unfinished(dir: &Path, is_running: bool, note: Option<&str>) -> String {
    let title = if is_running { "Crash test, running" } else { "Crash test, ended without a verdict" };
    let usual =
        if is_running { "It is recording the program." } else { "It was killed before it had a result." };
    let body = html! {
        header.open-verdict { h1 { (title) } }
        @if is_running { (live::follower()) }
        dl {
            @if let Some(commands) = command_facts(dir) {
                (commands)
            } @else if let Some(start) = Start::read(dir) {
                dt { "system" } dd { (Text(start.system)) }
            }
        }
        pre { (Text(note.unwrap_or(usual))) }
    };
    document(title, &body)
}

fn document(title: &str, body: &Html) -> String {
    markup::document(title, &[Html::from_already_escaped_const(GENERATOR)], include_str!("page.css"), body)
}

/// Lists the commands of a test, unless it is that of a server.
fn command_facts(dir: &Path) -> Option<Html> {
    let Commands { setup, run, check, .. } = Commands::read_masked(dir)?;
    Some(html! {
        @for (flag, command) in [("--setup", setup), ("--run", Some(run)), ("--check", Some(check))] {
            @if let Some(command) = command { dt { (flag) } dd { code.command { (Text(command)) } } }
        }
    })
}

fn findings(findings: &[Finding], timelines: &Timelines) -> Html {
    html! {
        @for (at, finding) in findings.iter().enumerate().take(FINDINGS_MAX) {
            section id={ "finding-" (at + 1) } {
                (description(at + 1, finding))
                @if let Some(steps) = timelines.findings.get(at) && !steps.is_empty() {
                    (lanes::draw(steps, "crash"))
                }
            }
        }
        @if findings.len() > FINDINGS_MAX {
            p {
                (counted(findings.len() - FINDINGS_MAX, "further finding"))
                " are only in " a href="result.json" { "result.json" } "."
            }
        }
    }
}

fn description(number: usize, finding: &Finding) -> Html {
    let states = counted(usize::try_from(finding.states).unwrap_or(usize::MAX), "state");
    let image = finding.image.as_ref().and_then(|dir| dir.file_name()?.to_str());
    html! {
        h2 { (number) ". " (Text(&finding.problem.name)) " " span.dim { "in " (states) } }
        @if let Some(cause) = &finding.cause { p.lead { (prose(&cause.text)) "." } }
        pre { (Text(&finding.problem.text)) }
        dl {
            @if let Some(fix) = finding.fix() { dt { "fix" } dd { (prose(fix)) } }
            dt { "crash" } dd { (Text(&finding.class)) }
            dt { "state" } dd { (Text(&finding.state)) }
            dt { "needs" } dd { (Text(finding.conditions())) }
            @if let Some(command) = &finding.recheck { dt { "recheck" } dd { code { (Text(command)) } } }
            @if let Some(image) = image {
                dt { "files" }
                dd {
                    a href={ "./" (Text(image)) "/calls.txt" } { "all calls" } ", "
                    a href={ "./" (Text(image)) "/disk/" } { "the disk" }
                }
            }
        }
    }
}

/// Returns a section that lists names, unless there are none.
fn names<'a>(title: &str, explanation: &str, names: impl ExactSizeIterator<Item = &'a String>) -> Html {
    let count = names.len();
    html! {
        @if count > 0 {
            section {
                h2 { (title) }
                p { (explanation) }
                ul {
                    @for name in names.take(NAMES_MAX) { li { code { (Text(name)) } } }
                    @if count > NAMES_MAX { li { "and " (count - NAMES_MAX) " more" } }
                }
            }
        }
    }
}

/// Returns text in which backticks enclose code.
fn prose(text: &str) -> Html {
    html! {
        @for (at, part) in text.split('`').enumerate() {
            @if at % 2 == 1 { code { (Text(part)) } } @else { (Text(part)) }
        }
    }
}
