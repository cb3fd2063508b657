//! `ordeal serve`: a read-only web view of a directory of results.
//!
//! Addresses mirror the directory, so the relative links of a report work as they do on disk.
//!
//! ```text
//!   /                     the list of results (`catalog`, `index`)
//!   /?compare=A&compare=B two runs or two nights side by side
//!   /DIR/                 the files of a directory (`files`); the top one is /?files
//!   /RUN/report.html      the page of a run, a crash test or a Jepsen test (`pages`, `jepsen`)
//!   /NIGHTS/index.html    the page of the newest night
//!   /NIGHTS/pages/ID.html the page of any night, which is also there as ID.json and ID.md (`nights`)
//!   /NIGHTS/work/...      a run of a night, which leads to its new place once it has ended (`night_run`)
//!   /FILE                 any other file, as plain text
//! ```
//!
//! The directory is not trusted: the programs under test write to it, and it may come from another machine. So no link
//! is followed out of it, and a page that is stored in it runs in a sandbox that can read nothing else.

mod catalog;
mod connections;
mod drawing;
mod files;
mod index;
mod jepsen;
mod layout;
mod night_run;
mod nights;
mod pages;
mod request;
mod response;
mod started;

use std::net::TcpListener;

use ordeal_client::audience::Audience;

use self::catalog::Catalog;
use self::drawing::{Drawing, QUICK_TIME};
pub use self::files::Root;
use self::jepsen::SlowPages;
use self::request::Request;
use self::response::{Error, Response};

struct Server {
    root: Root,
    catalog: Catalog,
    drawing: Drawing,
    slow_pages: SlowPages,
}

/// Serves `root` until the process ends.
pub fn run(listener: &TcpListener, audience: Audience, root: Root) -> ! {
    let server = Server {
        root,
        catalog: Catalog::default(),
        drawing: Drawing::new(QUICK_TIME),
        slow_pages: SlowPages::default(),
    };
    connections::serve(listener, audience, &|request| {
        server.respond(request).unwrap_or_else(|error| layout::error_page(&error))
    })
}

impl Server {
    fn respond(&self, request: &Request) -> Result<Response, Error> {
        if request.path.as_os_str().is_empty() && request.parameter("files").is_none() {
            // The list has the newest first.
            if let [newer, older] = Vec::from_iter(request.parameters("compare"))[..]
                && let Some(page) = self.compare(request, [older, newer])?
            {
                return Ok(page);
            }
            let entries = self.catalog.entries(&self.root).map_err(Error::unreadable)?;
            return Ok(index::page(&self.root, entries, request));
        }
        if let Some(response) = night_run::after_its_end(&self.root, request) {
            return Ok(response);
        }
        if let Some(response) = self.file_of_night(request)? {
            return Ok(response);
        }
        match self.page(request)? {
            Some(page) => Ok(page),
            None => files::respond(&self.root, request),
        }
    }
}
