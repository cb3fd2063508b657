//! Reports: a summary for the terminal ([`text`]), and `report.html`, a single file that needs no network.
//!
//! `page` assembles the HTML from sections: `diagnosis`, `counterexample` and `cycle` explain a failure, `timeline`
//! embeds the operations and the nodes' `lanes` for an interactive drawing, `logs` embeds their output, `plots` shows
//! latency and throughput, and `run`, `availability`, `packets`, `messages` and `stopped` describe a run. Sections see
//! operations as an `entry` and faults as `bands`, so they serve every model. All external text passes through
//! `escape`, and every section is bounded in size.

mod availability;
mod bands;
mod counterexample;
mod cycle;
#[doc(hidden)]
pub mod diagnosis;
mod entry;
#[doc(hidden)]
pub mod escape;
mod lanes;
mod logs;
mod markup;
mod messages;
mod packets;
mod page;
mod plots;
mod run;
mod sequence;
mod stopped;
mod svg;
pub mod text;
mod timeline;

pub use entry::{call_text, result_text};
pub use page::{CheckedHistory, GENERATOR, analysis_page, html, html_of_file};
#[doc(hidden)]
pub use page::{STYLE, html_around, html_filtered};

// Names of the first release.
#[doc(hidden)]
pub use self::{CheckedHistory as Paper, call_text as asked, result_text as came};

#[cfg(test)]
mod tests;
