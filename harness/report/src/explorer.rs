//! The part of a page below the verdict: the timeline, the panes, the data that they show, and their script.
//!
//! A pane is a child of `#panes` with an id, which is its anchor, and with the name of its tab. The first is open at the
//! start. `screen.css` and `script/panes.js` fit all of it on one screen.

use maud::{Html, html};

use super::markup;
use super::messages::Messages;
use super::script::{self, Module};
use super::timeline::TimelineData;
use super::warnings::Warnings;

pub(super) const FILTER: Html = Html::from_already_escaped_const(include_str!("frames/filter.html"));
pub(super) const PLOTS: Html = Html::from_already_escaped_const(include_str!("frames/plots.html"));
pub(super) const VALUES: Html = Html::from_already_escaped_const(include_str!("frames/values.html"));
pub(super) const TABLE: Html = Html::from_already_escaped_const(include_str!("frames/table.html"));
pub(super) const COUNTS: Html = Html::from_already_escaped_const(include_str!("frames/counts.html"));
const MESSAGES: Html = Html::from_already_escaped_const(include_str!("frames/messages.html"));
const TABS: Html = Html::from_already_escaped_const(include_str!("frames/tabs.html"));
const LOGS: Html = Html::from_already_escaped_const(include_str!("frames/logs.html"));
const CONTROLS: Html = Html::from_already_escaped_const(include_str!("timeline/controls.html"));
const TIMELINE: Html = Html::from_already_escaped_const(include_str!("timeline/frame.html"));

/// The id of the element that has the history.
pub(super) const DATA_ID: &str = "picture-data";

/// The contents of a page besides the views of its history.
#[derive(Default)]
pub(super) struct Explorer {
    pub warnings: Warnings,
    /// The diagnosis and the failed assertions.
    pub cause: Html,
    /// The counterexamples.
    pub proof: Html,
    /// The element that has the log lines.
    pub log_data: Option<Html>,
    pub messages: Option<Messages>,
    /// The panes that follow the views, each made by [`pane`].
    pub details: Html,
}

impl Explorer {
    /// Returns the rest of a page.
    pub fn section(&self, data: &TimelineData<'_>) -> Html {
        let has_history = !data.entries.is_empty();
        let timeline = html! {
            @if has_history {
                section #picture hidden {
                    h2.unseen { "Timeline" }
                    div.toolbar { (FILTER) (CONTROLS) }
                    (TIMELINE)
                }
            }
        };

        // Each module comes with the data that it reads.
        let mut modules: Vec<&[Module]> = vec![script::STATE, script::EVIDENCE];
        if self.log_data.is_some() {
            modules.push(script::LOGS);
        }
        if self.messages.is_some() {
            modules.push(script::MESSAGES);
        }
        if has_history {
            modules.extend([script::VIEWS, script::TIMELINE]);
        }
        html! {
            (self.warnings.alerts())
            (frame(&timeline, &self.panes(has_history)))
            @if let Some(log_data) = &self.log_data { (log_data) }
            (markup::data(DATA_ID, &data.json()))
            @if let Some(messages) = &self.messages { (markup::data("message-data", messages)) }
            (script::element(&modules))
        }
    }

    /// Returns the panes. Those that explain a failure come first, and without any the plots do.
    fn panes(&self, has_history: bool) -> Html {
        let is_failure = !markup::is_empty(&self.cause) || !markup::is_empty(&self.proof);
        html! {
            (pane("cause", "Cause", &self.cause))
            (pane("counterexample", "Counterexample", &self.proof))
            @if has_history && !is_failure { (PLOTS) }
            @if self.log_data.is_some() { (LOGS) }
            @if has_history { (TABLE) (COUNTS) (VALUES) }
            @if self.messages.is_some() { (MESSAGES) }
            @if has_history && is_failure { (PLOTS) }
            (pane("warnings", "Warnings", &self.warnings.section()))
            (self.details)
        }
    }
}

/// Returns a pane, unless it has no content.
pub(super) fn pane(id: &str, tab: &str, content: &Html) -> Html {
    html! {
        @if !markup::is_empty(content) { div.pane id=(id) data-tab=(tab) { (content) } }
    }
}

/// Returns the part that is always in view, if there is one, and the panes below it.
pub(super) fn frame(upper: &Html, panes: &Html) -> Html {
    html! {
        div #explorer {
            @if !markup::is_empty(upper) { div #upper { (upper) } }
            (TABS)
            div #panes { (panes) }
        }
    }
}
