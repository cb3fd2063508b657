//! Joins the JavaScript modules in `script/` into the one script of a page, so that no build step is needed.
//!
//! Each module becomes a function that returns its exports. That supports only the forms that the modules use:
//! `import { a, b } from "./name.js";` on one line, and `export` before a declaration. A module must follow those that it
//! imports.

use std::fmt::Write;

use maud::{Html, html};

/// A module's file name and its text.
pub(super) type Module = (&'static str, &'static str);

macro_rules! modules {
    ($($name:literal),*) => { &[$(($name, include_str!(concat!("script/", $name)))),*] };
}

/// The data, the state of the view with its address, and the panes. All other modules need them.
pub(super) const STATE: &[Module] = modules![
    "dom.js",
    "history.js",
    "log.js",
    "filter-syntax.js",
    "filter.js",
    "range.js",
    "state.js",
    "moves.js",
    "panes.js",
    "address.js"
];
/// The choice among the anomalies, and the links of their causes.
pub(super) const EVIDENCE: &[Module] = modules!["proof.js", "links.js"];
pub(super) const LOGS: &[Module] = modules!["log-pane.js"];
/// The views of the operations that also work while a run is in progress.
pub(super) const VIEWS: &[Module] = modules![
    "filter-bar.js",
    "chart.js",
    "counts.js",
    "count-table.js",
    "series.js",
    "plots.js",
    "errors.js",
    "values.js",
    "table.js"
];
pub(super) const MESSAGES: &[Module] = modules!["messages.js"];
pub(super) const LIVE: &[Module] = modules!["poll.js", "live.js"];
/// It needs no other group.
pub(super) const FOLLOW: &[Module] = modules!["dom.js", "poll.js", "follow.js"];
/// Its files share one scope.
pub(super) const TIMELINE: &[Module] = &[(
    "timeline",
    concat!(
        include_str!("timeline/data.js"),
        include_str!("timeline/view.js"),
        include_str!("timeline/draw.js"),
        include_str!("timeline/control.js"),
        include_str!("timeline/start.js"),
    ),
)];

/// Returns a script that runs the modules in order, and defines no globals.
pub(super) fn element(groups: &[&[Module]]) -> Html {
    let mut code = String::from("\n(() => {\n'use strict';\nconst modules = {};\n");
    for (name, text) in groups.iter().copied().flatten() {
        let _ = writeln!(code, "modules[\"./{name}\"] = (() => {{");
        let mut exports = Vec::new();
        for line in text.lines() {
            if let Some((names, path)) = line.strip_prefix("import ").and_then(|it| it.split_once(" from ")) {
                let _ = writeln!(code, "const {names} = modules[{}];", path.trim_end_matches(';'));
            } else if let Some(declaration) = line.strip_prefix("export ") {
                exports.extend(declaration.split([' ', '(']).nth(1));
                let _ = writeln!(code, "{declaration}");
            } else {
                let _ = writeln!(code, "{line}");
            }
        }
        let _ = writeln!(code, "return {{ {} }};\n}})();", exports.join(", "));
    }
    code.push_str("})();\n");
    html! { script { (Html::from_already_escaped(code)) } }
}
