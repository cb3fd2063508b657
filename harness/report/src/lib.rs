//! Reports: a summary for the terminal ([`text`], with `scope`, and [`failure`]), and `report.html`, a single file that needs no network.
//!
//! `page` assembles the HTML from sections. `cause`, `counterexample` and `cycle` explain a failure, and `run`,
//! `availability`, `diagnostics` and `stopped` describe a run, with the command in `repeat`. `explorer` lays out the timeline and the panes, which
//! the modules in `script/` draw from the data that `timeline`, `lanes`, `leaders`, `logs` and `messages` embed. `live` has
//! those views for a run in progress, and `compare` sets two runs side by side.
//!
//! Sections see operations as an `entry` and faults as `bands`, so they serve every model. `table` has them as a page
//! does, for the `filter` and the `counts` that the terminal shares with it. All external text passes through [`markup::Text`], and
//! every section is bounded in size.

#![expect(missing_docs, reason = "private to the workspace")]

mod assertions;
mod availability;
pub mod bands;
mod cause;
pub mod compare;
mod counterexample;
pub mod counts;
mod cycle;
pub mod diagnosis;
pub mod diagnostics;
pub mod entry;
pub mod errors;
mod explorer;
pub mod failure;
pub mod filter;
mod lanes;
mod leaders;
pub mod listing;
pub mod live;
pub mod log_printer;
mod logs;
pub mod markup;
mod messages;
pub mod page;
pub mod quick_unknowns;
pub mod repeat;
mod run;
mod sample;
mod scope;
mod script;
pub mod shrunk;
mod stopped;
mod svg;
pub mod table;
pub mod text;
mod timeline;
pub mod unsynced;
mod warnings;

pub use self::entry::{call_text, result_text};
pub use self::page::{GENERATOR, html};

#[cfg(test)]
mod tests;
