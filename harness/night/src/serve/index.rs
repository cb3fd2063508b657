//! The list of results, with its filters. It is a plain form, and needs no script.

use std::collections::BTreeSet;

use maud::{Html, html};
use ordeal_base::text::head;
use ordeal_history::display::counted;
use ordeal_report::markup::Text;

use super::catalog::{Class, Entry, Kind};
use super::files::{Root, encode};
use super::layout;
use super::request::Request;
use super::response::Response;

const ROWS_MAX: usize = 200;
const HEADLINE_CHARS: usize = 200;
const NAME_CHARS: usize = 32;
const FIELDS: [&str; 6] = ["kind", "system", "verdict", "from", "until", "text"];

/// The values of [`FIELDS`]. An empty one selects everything.
struct Choice([String; 6]);

pub(super) fn page(root: &Root, mut entries: Vec<Entry>, request: &Request) -> Response {
    let choice = Choice(FIELDS.map(|name| request.parameter(name).unwrap_or_default()));
    let place = html! {
        p.dim {
            @for (at, dir) in root.dirs().enumerate() {
                @if at == 0 { "In " } @else { " and " }
                a href=(root.listing(dir)) { (Text(dir.display())) }
            }
        }
    };
    if entries.is_empty() {
        let body = html! {
            (place)
            p {
                "There are no results here yet. " code { "ordeal run" } " makes one, and "
                code { "--store DIR" } " serves another directory."
            }
        };
        return layout::page("Results", &Html::default(), &body);
    }
    let form = choice.form(&entries);
    let all = entries.len();
    entries.retain(|entry| choice.selects(root, entry));
    let skipped =
        request.parameter("skip").and_then(|text| text.parse().ok()).unwrap_or(0).min(entries.len());
    let shown = &entries[skipped..entries.len().min(skipped + ROWS_MAX)];
    // A comparison that can be made has a page of its own.
    let is_refused = request.parameter("compare").or(request.parameter("action")).is_some();
    let checked = Vec::from_iter(request.parameters("compare"));
    let body = html! {
        (place)
        (form)
        @if is_refused { p #refusal .problem role="alert" { "To compare, check exactly two runs, or two nights." } }
        form action="/" {
            @for (name, value) in choice.pairs() { input type="hidden" name=(name) value=(Text(value)); }
            @if skipped > 0 { input type="hidden" name="skip" value=(skipped); }
            p.bar {
                span #count { (entries.len()) " of " (counted(all, "result")) }
                span.fill {}
                button name="action" value="compare" { "compare the two checked" }
            }
            table.results {
                thead {
                    tr {
                        th { span.unseen { "compare" } }
                        @for name in ["started", "system", "verdict", "result"] { th { (name) } }
                    }
                }
                tbody { @for entry in shown { (row(root, entry, &checked)) } }
            }
        }
        @if skipped + shown.len() < entries.len() {
            p { a href={ "/?" (choice.query()) "skip=" (skipped + ROWS_MAX) } { "older results" } }
        }
    };
    Response {
        status: if is_refused { 400 } else { 200 },
        ..layout::page("Results", &Html::default(), &body)
    }
}

impl Choice {
    fn selects(&self, root: &Root, entry: &Entry) -> bool {
        let [kind, system, verdict, from, until, text] = &self.0;
        let date = entry.started.civil().date().to_string();
        let searched = || {
            let Entry { dir, system, workload, headline, keywords, .. } = entry;
            format!("{} {system} {workload} {headline} {keywords}", root.relative(dir).display())
        };
        [(kind, entry.kind.name()), (system, &entry.system), (verdict, entry.class.name())]
            .iter()
            .all(|(wanted, found)| wanted.is_empty() || wanted == found)
            && date >= *from
            && (until.is_empty() || date <= *until)
            && (text.is_empty() || searched().to_lowercase().contains(&text.to_lowercase()))
    }

    fn form(&self, entries: &[Entry]) -> Html {
        let [kind, system, verdict, from, until, text] = &self.0;
        let kinds = Kind::ALL.into_iter().filter(|&kind| entries.iter().any(|entry| entry.kind == kind));
        let systems = BTreeSet::from_iter(entries.iter().map(|entry| entry.system.as_str()));
        html! {
            form.bar action="/" {
                (select("kind", kind, kinds.map(Kind::name)))
                (select("system", system, systems.into_iter().filter(|name| !name.is_empty())))
                (select("verdict", verdict, Class::ALL.into_iter().map(Class::name)))
                label { "from " input type="date" name="from" value=(Text(from)); }
                label { "until " input type="date" name="until" value=(Text(until)); }
                label { "text " input type="search" name="text" value=(Text(text)); }
                button { "filter" }
            }
        }
    }

    fn query(&self) -> String {
        self.pairs().map(|(name, value)| format!("{name}={}&", encode(value.as_bytes()))).collect()
    }

    /// Returns the fields that have a value.
    fn pairs(&self) -> impl Iterator<Item = (&'static str, &String)> {
        FIELDS.into_iter().zip(&self.0).filter(|(_, value)| !value.is_empty())
    }
}

fn select<'a>(name: &str, chosen: &str, options: impl Iterator<Item = &'a str>) -> Html {
    html! {
        label {
            (name) " "
            select name=(name) {
                option value="" { "any" }
                @for option in options {
                    option value=(Text(option)) selected[option == chosen] { (Text(option)) }
                }
            }
        }
    }
}

/// `checked` has the addresses that were chosen for a comparison.
fn row(root: &Root, entry: &Entry, checked: &[&[u8]]) -> Html {
    let Entry { dir, kind, class, page, .. } = entry;
    html! {
        tr {
            td {
                @if let Some(address) = entry.compared_as.as_ref().map(|path| root.address(path)) {
                    input type="checkbox" name="compare" value=(address) aria-label="compare"
                        checked[checked.contains(&address.as_bytes())];
                }
            }
            td {
                (entry.started.civil().strftime("%Y-%m-%d %H:%M")) " " span.zone { (entry.started.zone()) }
                small { (kind.name()) " · " a href=(root.listing(dir)) { "files" } }
            }
            td {
                (Text(head(&entry.system, NAME_CHARS)))
                small { (Text(head(&entry.workload, NAME_CHARS))) }
            }
            td class=(class.name()) { (class.name()) }
            td {
                a href=(root.address(page)) {
                    (Text(root.name(dir)))
                    @if *kind == Kind::Night { ", night of " (entry.started.civil().strftime("%Y-%m-%d %H:%M:%S")) }
                }
                br;
                (Text(head(&entry.headline, HEADLINE_CHARS)))
            }
        }
    }
}
