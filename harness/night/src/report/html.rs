//! A night's page: its findings, then its figures, its coverage and the trend. Once the night has ended, it needs no script
//! and no network.

use maud::{Html, html};
use ordeal_base::text::head;
use ordeal_report::live;
use ordeal_report::markup::{self, Text};
use ordeal_results::artifacts::FaultTable;
use ordeal_system::Assertion;

use super::changes::Change;
use super::finding::unsaved_schedule;
use super::search::Search;
use super::{FINDINGS, Fact, Finding, Link, Night, Report, Status, duration, plural};
use crate::build::Build;
use crate::policy::scenario_situation;
use crate::store::PAGE;

/// The tag of the current format. A stored page without it is drawn again.
pub(super) const PAGE_VERSION: &str = "<meta name=\"ordeal-night\" content=\"2\">";
const REPORTS_DELETED: &str =
    "The files of its runs have been deleted, to make room for later ones. The command above makes new ones.";
const STYLE: &str = include_str!("style.css");
/// Nights in the strip of a group.
const STRIP_NIGHTS: usize = 14;
/// Groups that one row of the trend links to.
const LINKS_MAX: usize = 6;
const BUILD_CHARS_MAX: usize = 16;
/// The width of the longest bar of the trend.
const BAR_PIXELS: u64 = 120;
const PROFILE_COLUMNS: [&str; 9] = [
    "Profile",
    "Time",
    "Passed",
    "Failed",
    "Inconclusive",
    "Partial",
    "Operations",
    "Faults",
    "Crash states",
];
const TREND_COLUMNS: [&str; 8] =
    ["Night", "Build", "Result", "Runs", "Failed", "Operations", "Coverage", "Findings"];

impl Report {
    /// Returns the page for the top of the store.
    pub fn html(&self) -> String {
        self.html_below("")
    }

    /// Returns the page for the directory that has one for each night.
    pub fn html_in_pages(&self) -> String {
        self.html_below("../")
    }

    /// `root` leads from the page to the store.
    fn html_below(&self, root: &str) -> String {
        let headline = self.headline();
        let night = &self.night;
        let class = match night.result() {
            "Passed" => "valid",
            "Failed" => "bad",
            _ => "open-verdict",
        };
        let (findings, others): (Vec<_>, Vec<_>) =
            self.sections().into_iter().partition(|(title, _)| *title == FINDINGS);
        let body = html! {
            header class=(class) {
                h1 { (Text(&headline)) }
                p.dim {
                    "Ordeal nightly on " (Text(&self.system)) ", started " (night.started)
                    @if !night.is_running { ", exit code " (night.exit) }
                }
                @for notice in self.notices() { p.lead { (Text(notice)) } }
            }
            @if night.is_running { (live::follower()) }
            @if !root.is_empty() { p { a href={ (root) (PAGE) } { "← The newest night" } } }
            @for (title, groups) in &findings { (self.section_html(root, title, groups)) }
            (changes(&self.changes()))
            @for (title, groups) in &others { (self.section_html(root, title, groups)) }
            (self.warnings_html())
            h2 { "Figures" }
            (facts(&self.result_facts()))
            (links(root, "Runs of the canary, which must fail", &self.canary_runs))
            (facts(&self.time_facts()))
            (facts(&self.system_facts()))
            h2 { "Coverage" }
            @if let Some(search) = &night.search { (search_html(search)) }
            (self.roles_html())
            (self.situations_html())
            (self.profiles_html())
            h2 { "Trend" }
            (self.trend_html(root))
            @if root.is_empty() {
                p.dim { "Also as " a href="report.json" { "JSON" } " and " a href="summary.md" { "Markdown" } "." }
            }
        };
        markup::document(
            &format!("Ordeal nightly. {headline}"),
            &[Html::from_already_escaped_const(PAGE_VERSION)],
            STYLE,
            &body,
        )
    }

    fn section_html(&self, root: &str, title: &str, groups: &[&Finding]) -> Html {
        html! {
            h2 { (title) }
            // The page of each night stays for good, so it must not grow with their number.
            @for group in groups { @if root.is_empty() || group.is_recent { (self.group_html(root, group)) } }
        }
    }

    fn group_html(&self, root: &str, group: &Finding) -> Html {
        let Finding { id, status, .. } = group;
        let is_alert = *status <= Status::Returned && group.fails_night;
        let schedule = group.schedule.as_deref().unwrap_or("");
        html! {
            details.group data-id=(id) open[group.fails_night] {
                summary {
                    span.status.alert[is_alert] { (status) } " " b { (Text(&group.title)) } " " code { (id) }
                    span.strip {
                        @for night in self.nights.iter().take(STRIP_NIGHTS).rev() {
                            @let runs = night.failures.get(id).copied().unwrap_or(0);
                            i.alert[runs > 0] title={ (night.started) ": " (plural(runs, "run")) } {}
                        }
                    }
                    br;
                    span.dim { (Text(group.details())) }
                }
                // A browser unfolds the group for a link to something inside it.
                p.message id={ "g" (id) } { (Text(group.printed_message())) }
                @if group.lacks_schedule_file {
                    p { "First save the schedule below as " code { (unsaved_schedule(id).display()) } "." }
                }
                pre.command { (Text(&group.absolute_command)) }
                @if let Some(command) = &group.absolute_recheck {
                    p { "To check the kept image again:" }
                    pre.command { (Text(command)) }
                }
                @if let Some(command) = &group.absolute_export {
                    p { "To write a bug report:" }
                    pre.command { (Text(command)) }
                }
                dl.builds {
                    @for (title, build) in group.builds.lines() { dt { (title) } dd { (Text(build)) } }
                }
                (links(root, "Reports", &group.reports))
                @if group.reports.is_empty() { p.deleted.dim { (REPORTS_DELETED) } }
                @if !group.log_lines.is_empty() {
                    details open { summary { "In the logs" } pre { (Text(group.log_lines.join("\n"))) } }
                }
                @if !group.output.is_empty() {
                    details open { summary { "Last output" } pre { (Text(&group.output)) } }
                }
                @if !schedule.is_empty() {
                    details { summary { "Schedule" } pre { (Text(schedule)) } }
                }
            }
        }
    }

    fn warnings_html(&self) -> Html {
        html! {
            @if !self.warnings.is_empty() {
                h2 { "Warnings" }
                @for warning in &self.warnings {
                    p.warning { (Text(warning.line())) }
                    @if let Some(command) = &warning.command { pre { (Text(command)) } }
                }
            }
        }
    }

    fn roles_html(&self) -> Html {
        html! {
            @if let [header, rows @ ..] = &self.by_role.grid()[..] && !rows.is_empty() {
                @let rows = html! {
                    @for row in rows { tr { @for text in row { td { (Text(text)) } } } }
                };
                (table("roles", header, &rows))
                p.dim { (FaultTable::LEGEND) }
            }
        }
    }

    /// Lists the system's assertions and the scenarios, the rarest first.
    fn situations_html(&self) -> Html {
        let lists = [
            ("assertions held", true, Assertion::SITUATION_PREFIX.to_owned()),
            ("scenarios run", false, scenario_situation("")),
        ];
        let rows_with = |prefix: &str| {
            let named =
                self.coverage.iter().filter_map(|(name, &runs)| Some((name.strip_prefix(prefix)?, runs)));
            let mut rows = Vec::from_iter(named);
            rows.sort_by_key(|&(_, runs)| runs);
            rows
        };
        html! {
            @for (title, is_open, prefix) in lists {
                @let rows = rows_with(&prefix);
                @if !rows.is_empty() {
                    @let reached = rows.iter().filter(|&&(_, runs)| runs > 0).count();
                    details open[is_open] {
                        summary { (reached) " of " (rows.len()) " " (title) }
                        ul.situations {
                            @for (name, runs) in rows {
                                li {
                                    (Text(name)) " "
                                    span { @if runs == 0 { b { "never" } } @else { (plural(runs, "run")) } }
                                }
                            }
                        }
                    }
                }
            }
        }
    }

    fn profiles_html(&self) -> Html {
        let rows = html! {
            @for (name, stats) in &self.profiles {
                @let counts = stats.counts;
                tr {
                    td {
                        (Text(name))
                        @if let Some(reason) = &stats.skipped { " (skipped: " (Text(reason)) ")" }
                    }
                    td { (duration(counts.time_ms)) }
                    td { (counts.passed) }
                    td { (counts.failed) }
                    td { (counts.inconclusive) }
                    td { (counts.partial) }
                    td { (counts.operations) }
                    td { (counts.faults) }
                    td { (counts.crash_states) }
                }
            }
        };
        table("profiles", &PROFILE_COLUMNS, &rows)
    }

    fn trend_html(&self, root: &str) -> Html {
        let runs_max = self.nights.iter().map(|night| night.counts.runs).fold(1, u64::max);
        let rows = html! {
            @for night in &self.nights {
                tr {
                    td { a href={ (root) (Text(&night.page)) } { (night.started) } }
                    td { @if let Some(build) = &night.build { (short_name(build)) } }
                    td { (night.result()) }
                    td { (bar(night, runs_max)) " " (night.counts.runs) }
                    td { (night.counts.failed) }
                    td { (night.counts.operations) }
                    td { @if let Some(search) = &night.search { (search.frontier()) } }
                    td { (self.finding_links(night)) }
                }
            }
        };
        table("trend", &TREND_COLUMNS, &rows)
    }

    fn finding_links(&self, night: &Night) -> Html {
        let findings = self.groups.iter().filter(|group| group.is_finding());
        let findings = Vec::from_iter(findings.filter(|finding| night.failures.contains_key(&finding.id)));
        html! {
            @for finding in findings.iter().take(LINKS_MAX) {
                a href={ "#g" (finding.id) } title=(Text(&finding.title)) { (finding.id) } " "
            }
            @if findings.len() > LINKS_MAX { "…" }
        }
    }
}

fn facts(facts: &[Fact]) -> Html {
    html! {
        dl.facts { @for (name, value) in facts { dt { (name) } dd { (Text(value)) } } }
    }
}

fn search_html(search: &Search) -> Html {
    let rows = html! {
        @for (name, sequences) in search.rows() {
            tr {
                td { (name) }
                td { (sequences.covered) }
                td { (sequences.possible) }
                td { (sequences.percent()) }
                td { @if let Some(time) = sequences.left() { (time) } }
            }
        }
    };
    html! {
        (table("search", &["Sequences", "Covered", "Possible", "Share", "Least time for the rest"], &rows))
        p.dim { "The walks of this night and of the earlier ones. The possible triples are an estimate." }
        @if !search.missing_steps.is_empty() {
            p { "Steps that have never taken effect: " (Text(search.missing_steps.join(", "))) "." }
        }
    }
}

fn changes(changes: &[Change]) -> Html {
    html! {
        @if !changes.is_empty() {
            h2 { "Since the last night" }
            dl #changes {
                @for Change { title, text, group } in changes {
                    dt { (title) }
                    dd {
                        (Text(text))
                        @if let Some(id) = group { " " a href={ "#g" (id) } { code { (id) } } }
                    }
                }
            }
        }
    }
}

/// Draws the runs of a night, in a colour for each result.
fn bar(night: &Night, runs_max: u64) -> Html {
    let counts = night.counts;
    let parts = [("ok", counts.passed), ("fail", counts.failed), ("unknown", counts.inconclusive)];
    html! {
        span.runs title=(counts) {
            @for (color, runs) in parts {
                @let width = (runs * BAR_PIXELS).div_ceil(runs_max);
                i style=(format!("width:{width}px;background:var(--{color})")) {}
            }
        }
    }
}

/// The hash at the end tells builds apart.
fn short_name(build: &Build) -> Html {
    let name = build.label.as_deref().or(build.system.rsplit([' ', ':']).next()).unwrap_or_default();
    html! { span title=(Text(build)) { (Text(head(name, BUILD_CHARS_MAX))) } }
}

fn links(root: &str, title: &str, links: &[Link]) -> Html {
    html! {
        @if !links.is_empty() {
            p { (title) ":" }
            ul.links {
                @for Link { name, path, .. } in links { li { a href={ (root) (Text(path)) } { (Text(name)) } } }
            }
        }
    }
}

fn table(id: &str, columns: &[impl AsRef<str>], rows: &Html) -> Html {
    html! {
        div.wide tabindex="0" {
            table id=(id) {
                thead { tr { @for name in columns { th { (Text(name.as_ref())) } } } }
                tbody { (rows) }
            }
        }
    }
}
