//! Responses and errors, and the headers that limit what a browser does with them.

use std::fs::File;
use std::io;
use std::net::TcpStream;

use ordeal_client::http::protocol::{self, Framing};

pub(super) const HTML: &str = "text/html; charset=utf-8";
pub(super) const JSON: &str = "application/json";
pub(super) const TEXT: &str = "text/plain; charset=utf-8";

pub(super) struct Response {
    pub status: u16,
    pub content_type: &'static str,
    pub trust: Trust,
    pub body: Body,
}

pub(super) enum Body {
    Text(String),
    /// A file may grow, so only this many bytes are sent.
    File(File, u64),
    /// The address to which the browser goes instead.
    Redirect(String),
}

/// The permissions of a response in the browser.
#[derive(Clone, Copy)]
pub(super) enum Trust {
    /// A page that this process has drawn. It may ask the server for more.
    Drawn,
    /// A page from the directory. Its script runs, without access to the server.
    Stored,
    /// Any other file.
    Inert,
}

pub(super) struct Error {
    pub status: u16,
    pub message: String,
}

impl Response {
    pub fn page(trust: Trust, html: String) -> Response {
        Response { status: 200, content_type: HTML, trust, body: Body::Text(html) }
    }

    /// Returns a response that is no page.
    pub fn data(content_type: &'static str, text: String) -> Response {
        Response { status: 200, content_type, trust: Trust::Inert, body: Body::Text(text) }
    }

    pub fn redirect(address: String) -> Response {
        Response { status: 302, content_type: TEXT, trust: Trust::Inert, body: Body::Redirect(address) }
    }

    pub fn write(self, mut socket: &TcpStream, framing: Framing) -> io::Result<()> {
        let head = self.trust.restrict(protocol::Response::new(self.status, self.content_type, Vec::new()));
        match self.body {
            Body::Text(text) => head.write_from(&mut socket, framing, text.as_bytes(), text.len() as u64),
            Body::File(file, length) => head.write_from(&mut socket, framing, file, length),
            Body::Redirect(address) => {
                head.with("Location", address).write_from(&mut socket, framing, io::empty(), 0)
            }
        }
    }
}

impl Trust {
    /// Adds the headers that every response of this server has.
    fn restrict(self, response: protocol::Response) -> protocol::Response {
        let abilities = match self {
            Trust::Drawn => "script-src 'unsafe-inline'; connect-src 'self'; form-action 'self'",
            Trust::Stored => "script-src 'unsafe-inline'; form-action 'none'; sandbox allow-scripts",
            Trust::Inert => "img-src 'self'; sandbox",
        };
        let policy =
            format!("default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'; {abilities}");
        response
            .with("Allow", "GET, HEAD")
            .with("Referrer-Policy", "no-referrer")
            .with("Content-Security-Policy", policy)
    }
}

impl Error {
    pub fn new(status: u16, message: impl Into<String>) -> Error {
        Error { status, message: message.into() }
    }

    pub fn not_found() -> Error {
        Error::new(404, "there is no such file in the directory that is served")
    }

    /// For a result that is damaged or too large.
    pub fn unreadable(error: impl Into<anyhow::Error>) -> Error {
        Error::new(422, ordeal_output::progress::explain(&error.into()))
    }

    /// Returns the error as text, for a request that gets no page.
    pub fn plain(self) -> protocol::Response {
        Trust::Inert.restrict(protocol::Response::new(self.status, TEXT, (self.message + "\n").into_bytes()))
    }
}
