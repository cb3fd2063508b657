//! The files of each night of a store: its page, its JSON and its Markdown.
//!
//! A store has the last two only for its newest night, so all three are drawn from its records.

use std::path::Path;

use maud::html;

use super::catalog::Kind;
use super::request::Request;
use super::response::{Error, JSON, Response, TEXT, Trust};
use super::{Server, layout};
use crate::report::Report;
use crate::store::PAGES;

impl Server {
    /// Answers a request for `STORE/pages/ID.html`, `.json` or `.md`. Returns `None` for any other.
    pub(super) fn file_of_night(&self, request: &Request) -> Result<Option<Response>, Error> {
        let path = &request.path;
        let store = path.parent().filter(|dir| dir.ends_with(PAGES)).and_then(Path::parent);
        let name = path.file_name().and_then(|name| name.to_str()?.rsplit_once('.'));
        let Some((store, (id, extension @ ("html" | "json" | "md")))) = store.zip(name) else {
            return Ok(None);
        };
        let dir = self.root.resolve(store)?;
        if Kind::of(&dir) != Some(Kind::Night) {
            return Ok(None);
        }
        self.root.confine(&dir)?;
        let report = self.draw(request, &[], || Report::of_record(&dir, id).map_err(Error::unreadable))?;
        let report = report.ok_or_else(Error::not_found)?;
        let response = match extension {
            "json" => Response::data(JSON, serde_json::to_string_pretty(&report).map_err(Error::unreadable)?),
            "md" => Response::data(TEXT, report.markdown()),
            _ => {
                let links = html! {
                    a href=(self.root.listing(&dir)) { "files of all nights" }
                    a href={ (report.id()) ".json" } { "JSON" }
                    a href={ (report.id()) ".md" } { "Markdown" }
                };
                Response::page(Trust::Drawn, layout::with_links(&report.html_in_pages(), &links))
            }
        };
        Ok(Some(response))
    }
}
