//! The list of results, with its filters. It is a plain form, and needs no script.

use std::collections::BTreeSet;
use std::fmt::Write;

use ordeal_base::text::head;
use ordeal_history::display::counted;
use ordeal_output::escape::Escaped;

use super::catalog::{Class, Entry, Kind};
use super::files::{Root, encode};
use super::http::{Request, Response};
use super::layout;

const ROWS_MAX: usize = 200;
const HEADLINE_CHARS: usize = 200;
const NAME_CHARS: usize = 32;
const FIELDS: [&str; 6] = ["kind", "system", "verdict", "from", "until", "text"];

/// The values of [`FIELDS`]. An empty one selects everything.
struct Choice([String; 6]);

pub(super) fn page(root: &Root, mut entries: Vec<Entry>, request: &Request) -> Response {
    let choice = Choice(FIELDS.map(|name| request.parameter(name).unwrap_or_default()));
    let dir = Escaped(&root.path().display().to_string()).to_string();
    let mut body = format!("<p class=dim>In <a href='/?files'>{dir}</a></p>");
    if entries.is_empty() {
        body += "<p>There are no results here yet. <code>ordeal run</code> makes one, and <code>--store DIR</code> \
                 serves another directory.</p>";
        return layout::page("Results", "", &body);
    }
    choice.write_form(&mut body, &entries);
    let all = entries.len();
    entries.retain(|entry| choice.selects(root, entry));
    let skipped =
        request.parameter("skip").and_then(|text| text.parse().ok()).unwrap_or(0).min(entries.len());
    let shown = &entries[skipped..entries.len().min(skipped + ROWS_MAX)];
    let _ = writeln!(
        body,
        "<form action='/'><p class=bar><span id=count>{} of {}</span><span class=fill></span>\
         <button>compare two checked runs</button></p>\
         <table class=results><thead><tr><th><span class=unseen>compare</span><th>started<th>system<th>verdict<th>result<tbody>",
        entries.len(),
        counted(all, "result"),
    );
    for entry in shown {
        write_row(&mut body, root, entry);
    }
    body += "</table></form>";
    if skipped + shown.len() < entries.len() {
        let _ = writeln!(
            body,
            "<p><a href='/?{}skip={}'>older results</a></p>",
            choice.query(),
            skipped + ROWS_MAX
        );
    }
    layout::page("Results", "", &body)
}

impl Choice {
    fn selects(&self, root: &Root, entry: &Entry) -> bool {
        let [kind, system, verdict, from, until, text] = &self.0;
        let date = entry.started.date().to_string();
        let searched =
            || format!("{} {} {}", root.relative(&entry.dir).display(), entry.workload, entry.headline);
        [(kind, entry.kind.name()), (system, &entry.system), (verdict, entry.class.name())]
            .iter()
            .all(|(wanted, found)| wanted.is_empty() || wanted == found)
            && date >= *from
            && (until.is_empty() || date <= *until)
            && (text.is_empty() || searched().to_lowercase().contains(&text.to_lowercase()))
    }

    fn write_form(&self, out: &mut String, entries: &[Entry]) {
        let [kind, system, verdict, from, until, text] = &self.0;
        let kinds = Kind::ALL.into_iter().filter(|&kind| entries.iter().any(|entry| entry.kind == kind));
        let systems = BTreeSet::from_iter(entries.iter().map(|entry| entry.system.as_str()));
        out.push_str("<form class=bar action='/'>");
        write_select(out, "kind", kind, kinds.map(Kind::name));
        write_select(out, "system", system, systems.into_iter().filter(|name| !name.is_empty()));
        write_select(out, "verdict", verdict, Class::ALL.into_iter().map(Class::name));
        for (name, kind, value) in
            [("from", "date", from), ("until", "date", until), ("text", "search", text)]
        {
            let _ = write!(
                out,
                "<label>{name} <input type={kind} name={name} value='{}'></label>",
                Escaped(value)
            );
        }
        out.push_str("<button>filter</button></form>\n");
    }

    fn query(&self) -> String {
        let pairs = FIELDS.iter().zip(&self.0).filter(|(_, value)| !value.is_empty());
        pairs.map(|(name, value)| format!("{name}={}&amp;", encode(value.as_bytes()))).collect()
    }
}

fn write_select<'a>(out: &mut String, name: &str, chosen: &str, options: impl Iterator<Item = &'a str>) {
    let _ = write!(out, "<label>{name} <select name={name}><option value=''>any");
    for option in options {
        let selected = if option == chosen { " selected" } else { "" };
        let _ = write!(out, "<option value='{0}'{selected}>{0}", Escaped(option));
    }
    out.push_str("</select></label>");
}

fn write_row(out: &mut String, root: &Root, entry: &Entry) {
    let Entry { dir, kind, class, .. } = entry;
    let relative = root.relative(dir);
    let name = if relative.as_os_str().is_empty() { dir } else { relative }.to_string_lossy();
    let night =
        entry.night.as_ref().map(|id| format!("?night={}", encode(id.as_bytes()))).unwrap_or_default();
    let checkbox = match kind {
        Kind::Run => {
            format!("<input type=checkbox name=compare value='{}' aria-label=compare>", root.address(dir))
        }
        _ => String::new(),
    };
    let _ = writeln!(
        out,
        "<tr><td>{checkbox}<td>{}<small>{} · <a href='{}'>files</a></small><td>{}<small>{}</small>\
         <td class={class}>{class}<td><a href='{}{night}'>{}</a><br>{}",
        entry.started.strftime("%Y-%m-%d %H:%M"),
        kind.name(),
        root.listing(dir),
        Escaped(&head(&entry.system, NAME_CHARS)),
        Escaped(&head(&entry.workload, NAME_CHARS)),
        root.address(&dir.join(kind.page())),
        Escaped(&name),
        Escaped(&head(&entry.headline, HEADLINE_CHARS)),
        class = class.name(),
    );
}
