//! Assembles `report.html`, for a run or for a history file that was checked by itself.
//!
//! A page answers the reader's questions in order: first the verdict, then the timeline, and below it the
//! cause and the details, each in a pane. Each section returns its HTML, and `Heading::page` makes a document
//! of them.
//!
//! This file has the frame of every page. `of_run` and `of_file` choose the sections and their order, and
//! `sections` has those that both use.

mod of_file;
mod of_run;
mod sections;

use maud::{Html, html};
use ordeal_base::text::head;
use ordeal_results::artifacts::RunVerdict;
use ordeal_results::verdict::full_stop;

pub use self::of_file::{file_page, unchecked_page};
pub use self::of_run::{html, html_around, html_filtered};
use super::markup::{self, Text};

/// The tag that identifies a file as one of our reports.
pub const GENERATOR: &str = "<meta name=\"generator\" content=\"ordeal\">";
/// The tag of the current format. `ordeal serve` draws a stored report again if it lacks the tag.
pub const PAGE_VERSION: &str = "<meta name=\"ordeal-page\" content=\"5\">";
/// The length limit of the name in the title of a window.
const NAME_CHARS: usize = 240;

/// The banner at the top of a page.
pub(super) struct Heading {
    style: HeadingStyle,
    /// A few words.
    verdict: String,
    /// The text below the verdict.
    sentence: String,
    /// A remark below the banner.
    note: Option<String>,
}

/// The appearance of a heading.
#[derive(Clone, Copy)]
struct HeadingStyle {
    /// The CSS class of the banner.
    class: &'static str,
    /// The prefix of the verdict.
    sign: &'static str,
}

impl HeadingStyle {
    const PASSED: Self = Self { class: "valid", sign: "✓ " };
    const FAILED: Self = Self { class: "bad", sign: "✗ " };
    const UNDECIDED: Self = Self { class: "open-verdict", sign: "? " };
    const NO_VERDICT: Self = Self { class: "open-verdict", sign: "" };
    const PLAIN: Self = Self { class: "plain", sign: "" };
}

impl Heading {
    /// Returns the heading for a verdict. A valid history is shown as passed only if nothing else went wrong
    /// (`is_success`). `is_isolation` says that it was checked against an isolation level.
    fn new(verdict: RunVerdict, is_success: bool, is_isolation: bool, sentence: &str) -> Self {
        let style = match verdict {
            RunVerdict::Valid if is_success => HeadingStyle::PASSED,
            RunVerdict::NotLinearizable | RunVerdict::Unsafe => HeadingStyle::FAILED,
            RunVerdict::Valid | RunVerdict::Unknown | RunVerdict::NotJudged => HeadingStyle::UNDECIDED,
        };
        let verdict = match verdict {
            RunVerdict::NotLinearizable if is_isolation => "isolation violated".to_owned(),
            verdict => verdict.to_string(),
        };
        Heading { style, verdict, sentence: sentence.to_owned(), note: None }
    }

    /// Returns the heading of a run that has no verdict.
    pub fn open(state: &str, sentence: &str) -> Self {
        Heading { style: HeadingStyle::NO_VERDICT, ..Heading::plain(state, sentence) }
    }

    /// Returns a heading that suggests neither success nor failure.
    pub fn plain(title: &str, sentence: &str) -> Self {
        Heading {
            style: HeadingStyle::PLAIN,
            verdict: title.to_owned(),
            sentence: sentence.to_owned(),
            note: None,
        }
    }

    /// Returns the sentence without the verdict that it may begin with, which stands beside it.
    fn lead(&self) -> String {
        match self.sentence.split_once(": ") {
            Some((start, rest)) if start.eq_ignore_ascii_case(&self.verdict) || start == "Invalid" => {
                full_stop(rest)
            }
            _ => self.sentence.clone(),
        }
    }

    /// Returns the document that has `sections` below this heading. `name` goes into the window's title.
    pub fn page(&self, name: &str, sections: &[Html]) -> String {
        let body = html! {
            header class=(self.style.class) {
                h1 { (self.style.sign) (Text(full_stop(&self.verdict).trim_end_matches('.'))) }
                p.lead { (markup::sentence(&self.lead())) }
            }
            @if let Some(note) = &self.note { (markup::note(note)) }
            @for section in sections { (section) }
        };
        let title = format!("{}: {}", head(name, NAME_CHARS), self.verdict);
        markup::document(
            &title,
            &[Html::from_already_escaped_const(GENERATOR), Html::from_already_escaped_const(PAGE_VERSION)],
            "",
            &body,
        )
    }
}
