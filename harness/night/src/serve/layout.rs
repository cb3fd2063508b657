//! The frame of the server's own pages, and the row of links that it adds to every page.

use std::path::Path;

use maud::{Html, html};
use ordeal_report::markup::{self, Text};

use super::catalog::Kind;
use super::files::Root;
use super::night_run::NightRun;
use super::response::{Error, Response, Trust};

const STYLE: Html = Html::from_already_escaped_const(include_str!("style.css"));

pub(super) fn page(title: &str, links: &Html, content: &Html) -> Response {
    let body = html! {
        header { h1 { (Text(title)) } }
        (content)
    };
    Response::page(Trust::Drawn, with_links(&markup::document(title, &[], "", &body), links))
}

pub(super) fn error_page(error: &Error) -> Response {
    let title = if error.status == 404 { "Not found" } else { "This cannot be shown" };
    let reason = html! { pre.reason { (Text(&error.message)) } };
    Response { status: error.status, ..page(title, &Html::default(), &reason) }
}

/// Returns the links from a directory to the results that it is part of, and to their files.
pub(super) fn links(root: &Root, dir: &Path) -> Html {
    let dirs = Vec::from_iter(dir.ancestors().take_while(|it| root.contains(it)));
    let night_run = NightRun::around(root, &root.relative(dir));
    html! {
        @for dir in dirs.into_iter().rev() {
            @if let Some(kind) = Kind::of(dir) {
                @let page = match &night_run {
                    Some(run) if kind == Kind::Night => run.night_page(),
                    _ => dir.join(kind.page()),
                };
                span {
                    a href=(root.address(&page)) { (kind.name()) }
                    " (" a href=(root.listing(dir)) { "files" } ")"
                }
            }
        }
    }
}

/// Puts links before the heading of a page, which is the first thing that it shows. The page may be a stored one.
pub(super) fn with_links(page: &str, links: &Html) -> String {
    let nav = html! {
        style { (STYLE) }
        nav { a href="/" { "all results" } (links) }
    };
    page.replacen("<header", &(nav.into_string() + "<header"), 1)
}
