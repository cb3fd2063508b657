//! The interactive part of a page: the frames of its views, the data that they show, and their script.

use super::markup;
use super::messages::Messages;
use super::script::{self, Module};
use super::timeline::TimelineData;

pub(super) const FILTER: &str = include_str!("frames/filter.html");
pub(super) const PLOTS: &str = include_str!("frames/plots.html");
pub(super) const VALUES: &str = include_str!("frames/values.html");
pub(super) const TABLE: &str = include_str!("frames/table.html");
const MESSAGES: &str = include_str!("frames/messages.html");
const TIMELINE: &str = include_str!("timeline/frame.html");

/// The id of the element that has the history.
pub(super) const DATA_ID: &str = "picture-data";

/// The static sections and the messages that appear among the views.
#[derive(Default)]
pub(super) struct Explorer {
    pub logs: String,
    pub proof: String,
    pub messages: Option<Messages>,
}

impl Explorer {
    /// Writes the views. The timeline comes first if it has a counterexample to show, and otherwise the plots.
    pub fn section(&self, page: &mut String, data: &TimelineData<'_>) {
        let messages = if self.messages.is_some() { MESSAGES } else { "" };
        let mut modules: Vec<&[Module]> = Vec::from_iter(self.messages.as_ref().map(|_| script::MESSAGES));
        let frames = if data.entries.is_empty() {
            [&self.logs, messages].concat()
        } else {
            modules.extend([script::VIEWS, script::TIMELINE]);
            match data.counterexamples.is_empty() {
                true => [FILTER, PLOTS, TIMELINE, &self.logs, VALUES, TABLE, messages].concat(),
                false => [FILTER, TIMELINE, &self.logs, &self.proof, VALUES, messages, PLOTS, TABLE].concat(),
            }
        };
        page.push_str(&format!("<div id=\"explorer\">{frames}</div>\n"));
        if let Some(messages) = &self.messages {
            markup::data(page, "message-data", messages);
        }
        if !modules.is_empty() {
            markup::interactive(page, "", DATA_ID, &data.json(), &script::bundle(&modules));
        }
    }
}
