//! The HTML report and the pages of `ordeal serve`.

mod addresses;
mod explorer;
pub(crate) mod report;
mod screen;
mod serve;
mod serve_nights;
