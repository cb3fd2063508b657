//! Maps addresses to the files of the directory, and serves those files and their listings.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};

use maud::{Html, html};
use ordeal_report::markup::Text;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use super::catalog::Kind;
use super::layout;
use super::request::Request;
use super::response::{Body, Error, HTML, Response, TEXT, Trust};
use crate::store::DEFAULT_STORE;

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');
const LISTED_MAX: usize = 5_000;
/// A file with a zero byte among its first is not text.
const SNIFFED_BYTES: usize = 4_096;

/// The directories that are served.
pub struct Root {
    /// The one whose address is `/`.
    top: PathBuf,
    /// The default store of the nights, which has its name as its address.
    nights: Option<PathBuf>,
}

impl Root {
    /// Both paths must be canonical, but need not exist yet.
    pub fn new(top: PathBuf, nights: Option<PathBuf>) -> Root {
        let nights = nights.filter(|nights| !nights.starts_with(&top));
        Root { top, nights }
    }

    /// Returns those that exist.
    pub fn dirs(&self) -> impl Iterator<Item = &PathBuf> {
        std::iter::once(&self.top).chain(&self.nights).filter(|dir| dir.is_dir())
    }

    pub(super) fn contains(&self, real: &Path) -> bool {
        real.starts_with(&self.top) || self.nights.as_ref().is_some_and(|nights| real.starts_with(nights))
    }

    /// Returns the real path of a file or a directory inside. Pipes, sockets and devices do not count.
    pub(super) fn resolve(&self, relative: &Path) -> Result<PathBuf, Error> {
        let is_plain = relative.components().all(|part| matches!(part, Component::Normal(_)));
        let path = match (&self.nights, relative.strip_prefix(DEFAULT_STORE)) {
            (Some(nights), Ok(rest)) => nights.join(rest),
            _ => self.top.join(relative),
        };
        is_plain.then(|| self.inside(&path)).flatten().ok_or_else(Error::not_found)
    }

    /// Whether a file inside can be read without leaving.
    pub(super) fn has_file(&self, path: &Path) -> bool {
        match path.symlink_metadata() {
            Ok(found) if found.is_symlink() => self.inside(path).is_some_and(|real| real.is_file()),
            found => found.is_ok_and(|found| found.is_file()),
        }
    }

    /// Fails if drawing the page of a result might read from outside, or wait for a pipe.
    pub(super) fn confine(&self, dir: &Path) -> Result<(), Error> {
        let list = |dir: &Path| {
            Vec::from_iter(fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path()))
        };
        let nodes = list(&dir.join("nodes"));
        let is_log =
            |path: &PathBuf| path.file_name().is_some_and(|name| name.as_bytes().starts_with(b"log"));
        let logs = Vec::from_iter(nodes.iter().flat_map(|node| list(node)).filter(is_log));
        let read = [list(dir), nodes, logs, list(&dir.join("stopped")), list(&dir.join("nights"))].concat();
        // A link that leads nowhere cannot be read.
        match read.iter().find(|path| path.exists() && self.inside(path).is_none()) {
            Some(path) => Err(Error::new(
                403,
                format!("{} is not a file of the directory that is served", self.relative(path).display()),
            )),
            None => Ok(()),
        }
    }

    /// The inverse of [`Root::resolve`].
    pub(super) fn relative(&self, path: &Path) -> PathBuf {
        match self.nights.as_ref().and_then(|nights| path.strip_prefix(nights).ok()) {
            Some(rest) => Path::new(DEFAULT_STORE).iter().chain(rest).collect(),
            None => path.strip_prefix(&self.top).unwrap_or(path).to_owned(),
        }
    }

    /// Returns what a page calls a directory inside.
    pub(super) fn name(&self, dir: &Path) -> String {
        if dir == self.top { dir.display().to_string() } else { self.relative(dir).display().to_string() }
    }

    /// Returns the address of a path inside.
    pub(super) fn address(&self, path: &Path) -> String {
        format!("/{}", encode(self.relative(path).as_os_str().as_bytes()))
    }

    /// Returns the address of the listing of a directory.
    pub(super) fn listing(&self, dir: &Path) -> String {
        if dir == self.top { "/?files".to_owned() } else { self.address(dir) + "/" }
    }

    fn inside(&self, path: &Path) -> Option<PathBuf> {
        path.canonicalize().ok().filter(|real| self.contains(real) && (real.is_file() || real.is_dir()))
    }
}

pub(super) fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, ENCODED).to_string()
}

pub(super) fn respond(root: &Root, request: &Request) -> Result<Response, Error> {
    let path = root.resolve(&request.path)?;
    if path.is_dir() {
        return listing(root, &path);
    }
    let file = File::open(&path).map_err(Error::unreadable)?;
    let length = file.metadata().map_err(Error::unreadable)?.len();
    let mut start = [0; SNIFFED_BYTES];
    let count = file.read_at(&mut start, 0).map_err(Error::unreadable)?;
    // Jepsen's own plots and timelines are shown, but without their scripts.
    let mut dirs = path.ancestors().skip(1).take_while(|dir| root.contains(dir));
    let is_jepsens = dirs.find_map(Kind::of) == Some(Kind::Jepsen);
    let content_type = match path.extension().and_then(|it| it.to_str()).filter(|_| is_jepsens) {
        Some("png") => "image/png",
        Some("svg") => "image/svg+xml",
        Some("html") => HTML,
        _ if start[..count].contains(&0) && !path.ends_with("log") => "application/octet-stream",
        _ => TEXT,
    };
    Ok(Response { status: 200, content_type, trust: Trust::Inert, body: Body::File(file, length) })
}

fn listing(root: &Root, dir: &Path) -> Result<Response, Error> {
    let entries = fs::read_dir(dir).map_err(Error::unreadable)?.flatten();
    let mut names = Vec::from_iter(entries.map(|entry| entry.file_name()));
    names.sort();
    let body = html! {
        table.files {
            thead { tr { th { "name" } th { "size" } } }
            tbody {
                @for name in names.iter().take(LISTED_MAX) { (row(root, dir, name)) }
                @if names.len() > LISTED_MAX {
                    tr { td.dim { "… and " (names.len() - LISTED_MAX) " more" } td {} }
                }
            }
        }
    };
    Ok(layout::page(&format!("Files of {}", root.name(dir)), &layout::links(root, dir), &body))
}

fn row(root: &Root, dir: &Path, name: &OsStr) -> Html {
    let path = dir.join(name);
    let name = Text(name.display());
    html! {
        tr {
            @match root.inside(&path).and_then(|real| real.metadata().ok()) {
                Some(found) if found.is_dir() => { td { a href=(root.listing(&path)) { (name) "/" } } td {} }
                Some(found) => { td { a href=(root.address(&path)) { (name) } } td { (size(found.len())) } }
                None => { td { (name) } td.dim { "not served" } }
            }
        }
    }
}

fn size(bytes: u64) -> String {
    match bytes {
        ..1_024 => format!("{bytes} B"),
        1_024..1_048_576 => format!("{} KiB", bytes >> 10),
        _ => format!("{:.1} MiB", bytes as f64 / 1_048_576.0),
    }
}
