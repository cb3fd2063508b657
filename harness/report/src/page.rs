//! Assembles `report.html`, for a run or for a history file that was checked by itself.
//!
//! A page answers the reader's questions in order: first the verdict, then the timeline, and below it the
//! cause and the details, each in a pane. It is built in one string: [`Heading::begin`] opens the document, each section
//! appends its HTML, and [`END`] closes it.
//!
//! This file has the frame of every page. [`of_run`] and [`of_file`] choose the sections and their order, and
//! [`sections`] has those that both use.

mod of_file;
mod of_run;
mod sections;

use ordeal_results::artifacts::RunVerdict;
use ordeal_results::verdict::full_stop;

pub use self::of_file::{CheckedHistory, analysis_page, file_page, html_of_file, unchecked_page};
pub use self::of_run::{html, html_around, html_filtered};
use super::markup::{self, cell};

/// The tag that identifies a file as one of our reports.
pub const GENERATOR: &str = "<meta name=\"generator\" content=\"ordeal\">";

/// The style sheet of all reports.
pub const STYLE: &str = concat!(include_str!("style.css"), include_str!("screen.css"));
/// Tells the reports of this release from earlier ones, which `ordeal serve` draws again.
pub const PAGE_VERSION: &str = "<meta name=\"ordeal-page\" content=\"3\">";
/// Closes the document that [`Heading::begin`] opens.
pub(super) const END: &str = "</main></body></html>\n";

/// The banner at the top of a page.
pub(super) struct Heading {
    style: HeadingStyle,
    /// A few words, which are written without escaping.
    verdict: String,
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
    fn new(verdict: RunVerdict, is_success: bool, is_isolation: bool) -> Self {
        let style = match verdict {
            RunVerdict::Valid if is_success => HeadingStyle::PASSED,
            RunVerdict::NotLinearizable | RunVerdict::Unsafe => HeadingStyle::FAILED,
            RunVerdict::Valid | RunVerdict::Unknown | RunVerdict::NotJudged => HeadingStyle::UNDECIDED,
        };
        let verdict = match verdict {
            RunVerdict::NotLinearizable if is_isolation => "isolation violated".to_owned(),
            verdict => verdict.to_string(),
        };
        Heading { style, verdict }
    }

    /// Returns the heading of a run that has no verdict.
    pub fn open(state: &str) -> Self {
        Heading { style: HeadingStyle::NO_VERDICT, verdict: state.to_owned() }
    }

    /// Returns a heading that suggests neither success nor failure.
    pub fn plain(title: &str) -> Self {
        Heading { style: HeadingStyle::PLAIN, verdict: title.to_owned() }
    }

    /// Starts a document. `name` goes into the window's title, and `sentence` below the verdict.
    pub fn begin(&self, name: &str, sentence: &str) -> String {
        let HeadingStyle { class, sign } = self.style;
        let verdict = &self.verdict;
        format!(
            "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">{GENERATOR}{PAGE_VERSION}\
             <title>{}: {verdict}</title><style>{STYLE}</style></head><body><main>\n\
             <header class=\"{class}\"><h1>{sign}{}</h1><p class=\"lead\">{}</p></header>\n",
            cell(name),
            full_stop(verdict).trim_end_matches('.'),
            markup::sentence(sentence),
        )
    }
}
