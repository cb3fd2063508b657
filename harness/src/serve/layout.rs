//! The frame of the server's own pages, and the row of links that it adds to every page.

use std::fmt::Write;
use std::path::Path;

use ordeal_output::escape::Escaped;
use ordeal_report::page::STYLE as COMMON_STYLE;

use super::catalog::Kind;
use super::files::Root;
use super::http::{Error, Response, Trust};

const STYLE: &str = include_str!("style.css");

/// Returns a page. `links` and `body` are HTML.
pub(super) fn page(title: &str, links: &str, body: &str) -> Response {
    let title = Escaped(title);
    let html = format!(
        "<!doctype html>\n<html lang=en><meta charset=utf-8>\
         <meta name=viewport content='width=device-width,initial-scale=1'>\
         <title>{title}</title><style>{COMMON_STYLE}</style><main><header><h1>{title}</h1></header>\n{body}</main></html>\n"
    );
    Response::page(Trust::Drawn, with_links(&html, links))
}

pub(super) fn error_page(error: &Error) -> Response {
    let title = if error.status == 404 { "Not found" } else { "This cannot be shown" };
    let body = format!("<pre class=reason>{}</pre>", Escaped(&error.message));
    Response { status: error.status, ..page(title, "", &body) }
}

/// Returns the links from a directory to the results that it is part of, and to their files.
pub(super) fn links(root: &Root, dir: &Path) -> String {
    let mut links = String::new();
    let dirs = Vec::from_iter(dir.ancestors().take_while(|it| it.starts_with(root.path())));
    for (dir, kind) in dirs.into_iter().rev().filter_map(|dir| Some((dir, Kind::of(dir)?))) {
        let (page, files) = (root.address(&dir.join(kind.page())), root.listing(dir));
        let _ =
            write!(links, "<span><a href='{page}'>{}</a> (<a href='{files}'>files</a>)</span>", kind.name());
    }
    links
}

/// Puts links before the heading of a page, which is the first thing that it shows.
pub(super) fn with_links(html: &str, links: &str) -> String {
    let nav = format!("<style>{STYLE}</style><nav><a href='/'>all results</a>{links}</nav><header");
    html.replacen("<header", &nav, 1)
}
