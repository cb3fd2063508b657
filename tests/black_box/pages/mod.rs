//! The HTML report and the pages of `ordeal serve`.

mod addresses;
mod explorer;
mod nights;
mod questions;
pub(crate) mod report;
mod screen;
mod serve;
mod serve_list;
mod serve_nights;
mod states;
