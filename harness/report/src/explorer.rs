//! The part of a page below the verdict: the timeline, the panes, the data that they show, and their script.
//!
//! A pane is a child of `#panes` with an id, which is its anchor, and with the name of its tab. The first is open at the
//! start. `screen.css` and `script/panes.js` fit all of it on one screen.

use std::fmt::Write;

use super::markup;
use super::messages::Messages;
use super::script::{self, Module};
use super::timeline::TimelineData;
use super::warnings::Warnings;

pub(super) const FILTER: &str = include_str!("frames/filter.html");
pub(super) const PLOTS: &str = include_str!("frames/plots.html");
pub(super) const VALUES: &str = include_str!("frames/values.html");
pub(super) const TABLE: &str = include_str!("frames/table.html");
const MESSAGES: &str = include_str!("frames/messages.html");
const TABS: &str = include_str!("frames/tabs.html");
const LOGS: &str = include_str!("logs/frame.html");
const CONTROLS: &str = include_str!("timeline/controls.html");
const TIMELINE: &str = include_str!("timeline/frame.html");

/// The id of the element that has the history.
pub(super) const DATA_ID: &str = "picture-data";

/// The contents of a page besides the views of its history. The strings are HTML.
#[derive(Default)]
pub(super) struct Explorer {
    pub warnings: Warnings,
    /// The diagnosis and the failed assertions.
    pub cause: String,
    /// The counterexamples.
    pub proof: String,
    /// The element that has the log lines.
    pub log_data: String,
    pub messages: Option<Messages>,
    /// The panes that follow the views, each written by [`pane`].
    pub details: String,
}

impl Explorer {
    /// Writes the rest of a page.
    pub fn section(&self, page: &mut String, data: &TimelineData<'_>) {
        let has_history = !data.entries.is_empty();
        let mut timeline = String::new();
        if has_history {
            timeline = format!(
                "<section id=\"picture\" hidden><h2 class=\"unseen\">Timeline</h2>\
                 <div class=\"toolbar\">{FILTER}{CONTROLS}</div>{TIMELINE}</section>"
            );
        }
        self.warnings.alerts(page);
        frame(page, &timeline, &self.panes(has_history));

        // Each module comes with the data that it reads.
        let mut modules: Vec<&[Module]> = Vec::new();
        if !self.log_data.is_empty() {
            page.push_str(&self.log_data);
            modules.push(script::LOGS);
        }
        if has_history || self.messages.is_some() {
            markup::data(page, DATA_ID, &data.json());
            modules.push(script::STATE);
        }
        if let Some(messages) = &self.messages {
            markup::data(page, "message-data", messages);
            modules.push(script::MESSAGES);
        }
        if has_history {
            modules.extend([script::VIEWS, script::TIMELINE]);
        }
        script::write(page, &modules);
    }

    /// Returns the panes. Those that explain a failure come first, and without any the plots do.
    fn panes(&self, has_history: bool) -> String {
        let mut panes = String::new();
        pane(&mut panes, "cause", "Cause", |pane| pane.push_str(&self.cause));
        pane(&mut panes, "counterexample", "Counterexample", |pane| pane.push_str(&self.proof));
        let is_failure = !panes.is_empty();
        let frames = [
            (PLOTS, has_history && !is_failure),
            (LOGS, !self.log_data.is_empty()),
            (TABLE, has_history),
            (VALUES, has_history),
            (MESSAGES, self.messages.is_some()),
            (PLOTS, has_history && is_failure),
        ];
        for (frame, is_shown) in frames {
            if is_shown {
                panes.push_str(frame);
            }
        }
        pane(&mut panes, "warnings", "Warnings", |pane| self.warnings.section(pane));
        panes + &self.details
    }
}

/// Writes a pane, unless it has no content. `id` and `tab` are written without escaping.
pub(super) fn pane(panes: &mut String, id: &str, tab: &str, content: impl FnOnce(&mut String)) {
    let mut html = String::new();
    content(&mut html);
    if !html.is_empty() {
        let _ = writeln!(panes, "<div id=\"{id}\" class=\"pane\" data-tab=\"{tab}\">{html}</div>");
    }
}

/// Writes the part that is always in view, if there is one, and the panes below it.
pub(super) fn frame(page: &mut String, upper: &str, panes: &str) {
    page.push_str("<div id=\"explorer\">");
    if !upper.is_empty() {
        let _ = write!(page, "<div id=\"upper\">{upper}</div>");
    }
    let _ = writeln!(page, "{TABS}<div id=\"panes\">{panes}</div></div>");
}
