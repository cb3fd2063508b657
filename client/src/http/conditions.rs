//! Conditional requests and range requests (RFC 9110 §13 and §14). A key's entity tag is its version.
//!
//! A write's conditions become the comparisons of a transaction, so they are checked atomically. A condition
//! that cannot be checked is refused.

use std::ops::Range;

use super::protocol::{Request, Response};
use crate::wire::Version;
use crate::wire::txn::Relation;

/// No key has this version, since epochs start at 1.
const NO_VERSION: Version = Version { epoch: 0, index: 0 };

/// The `If-Match` and `If-None-Match` headers of a request.
pub(super) struct Conditions {
    required: Option<Tags>,
    excluded: Option<Tags>,
}

enum Tags {
    Any,
    /// The listed tags that can match a version.
    Versions(Vec<Version>),
}

impl Conditions {
    /// Parses the conditions, and refuses headers whose meaning would be lost.
    pub(super) fn of(request: &Request) -> Result<Conditions, Response> {
        let has = |name| request.header(name).is_some();
        let refuse = |name, reason| Err(Response::rejected(400, &format!("{name}: {reason}")));
        let no_dates = "keys have no modification date; use If-Match with the ETag";
        // An entity tag takes precedence over a date (§13.2.2).
        if has("if-unmodified-since") && !has("if-match") {
            return refuse("If-Unmodified-Since", no_dates);
        }
        if has("if") {
            return refuse("If", "WebDAV conditions are not supported; use If-Match");
        }
        if has("content-range") {
            return refuse("Content-Range", "a value is written whole, or extended with ?append");
        }
        if !request.is_read() {
            if has("if-modified-since") && !has("if-none-match") {
                return refuse("If-Modified-Since", no_dates);
            }
            if has("range") || has("if-range") {
                return refuse("Range", "only a read can be partial");
            }
        }
        let tags = |name, is_weak_allowed| {
            let malformed = || Response::rejected(400, &format!("{name}: expected * or tags like \"1.7\""));
            request
                .header(name)
                .map(|text| Tags::parse(text, is_weak_allowed).ok_or_else(malformed))
                .transpose()
        };
        Ok(Conditions { required: tags("if-match", false)?, excluded: tags("if-none-match", true)? })
    }

    pub(super) fn are_empty(&self) -> bool {
        self.required.is_none() && self.excluded.is_none()
    }

    /// The comparisons with a key's version that must all hold for a write. They cannot express a choice, so
    /// `current` is asked which of several required tags to compare.
    pub(super) fn comparisons<E>(
        &self,
        current: impl FnOnce() -> Result<Option<Version>, E>,
    ) -> Result<Vec<(Relation, Option<Version>)>, E> {
        let mut comparisons = match &self.required {
            None => Vec::new(),
            Some(Tags::Any) => vec![(Relation::NotEqual, None)],
            Some(Tags::Versions(versions)) => {
                let chosen = if versions.len() > 1 { current()? } else { versions.first().copied() };
                let chosen = chosen.filter(|version| versions.contains(version)).unwrap_or(NO_VERSION);
                vec![(Relation::Equal, Some(chosen))]
            }
        };
        match &self.excluded {
            None => {}
            Some(Tags::Any) => comparisons.push((Relation::Equal, None)),
            Some(Tags::Versions(versions)) => {
                comparisons.extend(versions.iter().map(|&version| (Relation::NotEqual, Some(version))));
            }
        }
        Ok(comparisons)
    }

    /// Applies the conditions and the range to the response of a read. Only a key has a `version`.
    pub(super) fn select(
        &self,
        request: &Request,
        mut whole: Response,
        version: Option<Version>,
    ) -> Response {
        if whole.status != 200 {
            return whole;
        }
        if self.required.as_ref().is_some_and(|tags| !tags.matches(version)) {
            return Response::rejected(412, "If-Match does not name the current ETag").tagged(version);
        }
        whole = whole.tagged(version).with("Accept-Ranges", "bytes");
        if self.excluded.as_ref().is_some_and(|tags| tags.matches(version)) {
            return Response { status: 304, ..whole };
        }
        // §14.2 has the whole value sent for HEAD, for other units, and if `If-Range` is out of date.
        let is_current =
            request.header("if-range").is_none_or(|tag| version.is_some_and(|it| etag(it) == tag));
        let ranges = request.header("range").and_then(|ranges| ranges.strip_prefix("bytes="));
        let Some(ranges) = ranges.filter(|_| is_current && request.method == "GET") else { return whole };
        let length = whole.body.len();
        let Some(range) = parse_range(ranges, length) else {
            let refusal = Response::rejected(416, &format!("expected one range within {length} bytes"));
            return refusal.with("Content-Range", format!("bytes */{length}"));
        };
        let position = format!("bytes {}-{}/{length}", range.start, range.end - 1);
        Response { status: 206, body: whole.body[range].to_vec(), ..whole }.with("Content-Range", position)
    }
}

impl Response {
    /// Adds the headers that name a key's version, if there is one.
    pub(super) fn tagged(self, version: Option<Version>) -> Response {
        match version {
            Some(version) => self.with("ETag", etag(version)).with("Ordeal-Version", version.to_string()),
            None => self,
        }
    }
}

impl Tags {
    /// Parses a header in lower case. `If-Match` compares strongly, so its weak tags match nothing.
    fn parse(mut text: &str, is_weak_allowed: bool) -> Option<Tags> {
        if text == "*" {
            return Some(Tags::Any);
        }
        let mut versions = Vec::new();
        loop {
            text = text.trim_start_matches([',', ' ', '\t']);
            let is_weak = text.starts_with("w/");
            let (tag, rest) = text.trim_prefix("w/").strip_prefix('"')?.split_once('"')?;
            versions.extend(parse_version(tag).filter(|_| is_weak_allowed || !is_weak));
            text = rest.trim_end_matches([',', ' ', '\t']);
            if text.is_empty() {
                return Some(Tags::Versions(versions));
            }
        }
    }

    /// Whether the tags match a resource that exists.
    fn matches(&self, version: Option<Version>) -> bool {
        match self {
            Tags::Any => true,
            Tags::Versions(versions) => version.is_some_and(|version| versions.contains(&version)),
        }
    }
}

fn etag(version: Version) -> String {
    format!("\"{version}\"")
}

/// Tags are opaque, so only the exact spelling of a version matches it.
fn parse_version(tag: &str) -> Option<Version> {
    let (epoch, index) = tag.split_once('.')?;
    let version = Version { epoch: epoch.parse().ok()?, index: index.parse().ok()? };
    (version.to_string() == tag).then_some(version)
}

/// Parses `FIRST-LAST`, `FIRST-` or `-COUNT`. Returns `None` unless it selects some of `length` bytes.
fn parse_range(text: &str, length: usize) -> Option<Range<usize>> {
    let number =
        |text| super::protocol::parse_digits(text).map(|it| usize::try_from(it).unwrap_or(usize::MAX));
    let range = match text.trim().split_once('-')? {
        ("", count) => length.saturating_sub(number(count)?)..length,
        (first, "") => number(first)?..length,
        (first, last) => number(first)?..number(last)?.saturating_add(1).min(length),
    };
    (!range.is_empty()).then_some(range)
}
