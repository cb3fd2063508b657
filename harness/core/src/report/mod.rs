//! Reports: a summary for the terminal ([`text`]), and `report.html`, a single file that needs no network.
//!
//! `page` assembles the HTML from sections: `diagnosis`, `counterexample` and `cycle` explain a failure, `timeline`
//! embeds the operations and the nodes' `lanes` for an interactive drawing, `logs` embeds their output, `plots` shows
//! latency and throughput, and `run`, `availability`, `packets`, `messages` and `stopped` describe a run, with the command in
//! `repeat`. Sections see operations as an `entry` and faults as `bands`, so they serve every model. All external text
//! passes through `escape`, and every section is bounded in size.

mod assertions;
mod availability;
mod bands;
mod counterexample;
mod cycle;
pub(crate) mod diagnosis;
mod entry;
pub(crate) mod escape;
mod lanes;
mod logs;
mod markup;
mod messages;
mod packets;
pub(crate) mod page;
mod plots;
pub(crate) mod repeat;
mod run;
mod sequence;
mod stopped;
mod svg;
pub mod text;
mod timeline;

pub use entry::{call_text, result_text};
pub use page::{CheckedHistory, GENERATOR, analysis_page, html, html_of_file};

#[doc(hidden)]
pub use crate::compat::report::*;

#[cfg(test)]
mod tests;
