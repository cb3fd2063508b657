//! HTTP/1.1 framing (RFC 9112): reads bounded requests and writes responses, for the gateway and `ordeal serve`.
//!
//! `httparse` parses the syntax. A server crate such as `tiny_http` would own the sockets, and both servers need
//! them: to check the peer's user before reading, to limit the connections, and to give a request a deadline.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::time::SystemTime;

use percent_encoding::percent_decode_str;
use serde_json::json;

use crate::cli::outcome::line_without_key;
use crate::wire::VALUE_BYTES_MAX;

/// The gateway's limit on the request line and headers: enough for a fully escaped key, and an expected value of
/// 16 KiB.
const HEAD_BYTES_MAX: u64 = 64 << 10;
const HEADERS_MAX: usize = 100;

/// A well-formed request.
pub struct Request {
    /// The method, such as `GET`.
    pub method: String,
    /// The path, still escaped.
    pub path: String,
    /// The decoded parameters, in order.
    pub query: Vec<(String, Vec<u8>)>,
    /// The host and port from an absolute target, or else from `Host`, in lower case. HTTP/1.0 may have neither.
    pub host: Option<String>,
    pub(super) body: Vec<u8>,
    pub(super) keep_alive: bool,
    /// Whether the version is HTTP/1.0.
    is_legacy: bool,
    /// In lower case. The values of a repeated header are joined by commas.
    headers: BTreeMap<String, String>,
}

/// A response, without the headers that every response gets.
pub struct Response {
    /// The status code.
    pub status: u16,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
}

/// How a response is sent.
#[derive(Clone, Copy)]
pub struct Framing {
    /// False for the response to `HEAD`.
    pub with_body: bool,
    /// Whether the connection stays open for another request.
    pub keep_alive: bool,
}

/// Why no request was read. The connection cannot be used further.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The connection ended, so it needs no response.
    Closed,
    /// The request is malformed, too large or too slow.
    Invalid {
        /// The status of the response.
        status: u16,
        /// The explanation for the client.
        message: String,
    },
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> ReadError {
        match error.kind() {
            ErrorKind::TimedOut | ErrorKind::WouldBlock => {
                invalid(408, "the request took too long to arrive")
            }
            _ => ReadError::Closed,
        }
    }
}

impl Request {
    /// Reads the request line and the headers, of at most `bytes_max` bytes, and leaves any body unread.
    ///
    /// # Errors
    /// If the connection ends or times out, or the request is malformed or too long.
    pub fn read_head(stream: &mut impl BufRead, bytes_max: u64) -> Result<Request, ReadError> {
        let mut head = read_until_blank_line(stream, bytes_max)?;
        // Some clients end a body with an extra line break (§2.2).
        if head.trim_ascii().is_empty() {
            head = read_until_blank_line(stream, bytes_max)?;
        }
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut parsed = httparse::Request::new(&mut headers);
        let status = parsed.parse(&head).map_err(|error| match error {
            httparse::Error::TooManyHeaders => invalid(431, &format!("more than {HEADERS_MAX} headers")),
            httparse::Error::Version if names_version(&head) => invalid(505, "use HTTP/1.1 or HTTP/1.0"),
            _ => invalid(400, &format!("invalid request: {error}")),
        })?;
        let (true, Some(method), Some(target)) = (status.is_complete(), parsed.method, parsed.path) else {
            return Err(invalid(400, "invalid request: no request line"));
        };
        let is_legacy = parsed.version == Some(0);
        let mut headers = BTreeMap::<_, String>::new();
        for header in parsed.headers.iter() {
            let value = String::from_utf8_lossy(header.value.trim_ascii()).to_ascii_lowercase();
            let joined = headers.entry(header.name.to_ascii_lowercase());
            joined.and_modify(|joined| joined.extend([", ", &value])).or_insert(value);
        }
        let (authority, target) = split_target(target)?;
        let host = headers.get("host").map(String::as_str);
        if !host.map_or(is_legacy, is_host) {
            return Err(invalid(400, "expected one Host header with a host and an optional port"));
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut request = Request {
            method: method.to_owned(),
            path: path.to_owned(),
            query: query.split('&').filter(|pair| !pair.is_empty()).map(parameter).collect(),
            host: authority.or(host).map(str::to_ascii_lowercase),
            body: Vec::new(),
            keep_alive: false,
            is_legacy,
            headers,
        };
        let has_option = |option| request.list("connection").any(|given| given == option);
        request.keep_alive = !has_option("close") && (!is_legacy || has_option("keep-alive"));
        Ok(request)
    }

    /// Reads a whole request, whose body is at most a value of the store.
    pub(super) fn read<S: Read + Write>(stream: &mut BufReader<S>) -> Result<Request, ReadError> {
        let mut request = Request::read_head(stream, HEAD_BYTES_MAX)?;
        request.read_body(stream)?;
        Ok(request)
    }

    /// Whether the method is `GET` or `HEAD`.
    #[must_use]
    pub fn is_read(&self) -> bool {
        matches!(self.method.as_str(), "GET" | "HEAD")
    }

    /// The value of a header, in lower case.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// The elements of a header that is a comma-separated list.
    pub(super) fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        self.header(name).unwrap_or_default().split(',').map(str::trim).filter(|element| !element.is_empty())
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&[u8]> {
        self.query.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_slice())
    }

    /// The length of the body, or `None` if it is chunked (§6.3).
    fn body_length(&self) -> Result<Option<u64>, ReadError> {
        match (self.header("content-length"), self.header("transfer-encoding")) {
            (None, None) => Ok(Some(0)),
            (Some(text), None) => {
                parse_digits(text).map(Some).ok_or_else(|| invalid(400, "invalid Content-Length"))
            }
            (Some(_), Some(_)) => Err(invalid(400, "both Content-Length and Transfer-Encoding")),
            (None, Some(_)) if self.is_legacy => Err(invalid(400, "HTTP/1.0 has no Transfer-Encoding")),
            (None, Some(_)) => match self.list("transfer-encoding").collect::<Vec<_>>()[..] {
                ["chunked"] => Ok(None),
                [ref others @ .., "chunked"] if !others.contains(&"chunked") => {
                    Err(invalid(501, "the only supported Transfer-Encoding is chunked"))
                }
                _ => Err(invalid(400, "Transfer-Encoding must end with chunked, and have it once")),
            },
        }
    }

    fn read_body<S: Read + Write>(&mut self, stream: &mut BufReader<S>) -> Result<(), ReadError> {
        let length = self.body_length()?;
        self.check_length(length.unwrap_or(0))?;
        if self.list("expect").any(|expectation| expectation != "100-continue") {
            return Err(invalid(417, "the only supported Expect is 100-continue"));
        }
        if self.list("expect").next().is_some() && !self.is_legacy && length != Some(0) {
            stream.get_mut().write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
        }
        if let Some(length) = length {
            return self.extend_body(stream, length);
        }
        loop {
            let line = read_line(stream)?;
            // The parser takes a missing size for 0, which would end the body early.
            let has_size = line.first().is_some_and(u8::is_ascii_hexdigit);
            let (true, Ok(httparse::Status::Complete((_, length)))) =
                (has_size, httparse::parse_chunk_size(&line))
            else {
                return Err(invalid(400, "invalid chunk size"));
            };
            if length == 0 {
                return read_until_blank_line(stream, HEAD_BYTES_MAX).map(drop);
            }
            self.extend_body(stream, length)?;
            if read_line(stream)? != b"\r\n" {
                return Err(invalid(400, "a chunk is longer than its size"));
            }
        }
    }

    fn extend_body(&mut self, stream: &mut impl Read, length: u64) -> Result<(), ReadError> {
        self.check_length(length)?;
        // A truncated body must not be stored as a shorter value.
        let count = stream.take(length).read_to_end(&mut self.body)?;
        if count as u64 == length { Ok(()) } else { Err(ReadError::Closed) }
    }

    fn check_length(&self, more: u64) -> Result<(), ReadError> {
        if more > (VALUE_BYTES_MAX - self.body.len()) as u64 {
            return Err(invalid(413, &format!("the value is longer than {VALUE_BYTES_MAX} bytes")));
        }
        Ok(())
    }
}

impl Response {
    /// Creates a response with a body in memory.
    #[must_use]
    pub fn new(status: u16, content_type: &str, body: Vec<u8>) -> Response {
        Response { status, headers: vec![("Content-Type", content_type.to_owned())], body }
    }

    pub(super) fn json(status: u16, body: Vec<u8>) -> Response {
        Response::new(status, "application/json", body)
    }

    /// A request that was rejected without any effect.
    pub(super) fn rejected(status: u16, error: &str) -> Response {
        let mut line = line_without_key("http", "not_done");
        line.insert("error".into(), json!(error));
        Response::json(status, format!("{}\n", json!(line)).into_bytes())
    }

    /// Adds a header.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Response {
        self.headers.push((name, value.into()));
        self
    }

    /// Sends the response with a single write.
    ///
    /// # Errors
    /// If the connection fails or times out.
    pub fn write(&self, stream: &mut impl Write, framing: Framing) -> io::Result<()> {
        let mut bytes = self.head(self.body.len() as u64, framing)?;
        if framing.with_body && self.status != 304 {
            bytes.extend(&self.body);
        }
        stream.write_all(&bytes)
    }

    /// Sends the response with the first `length` bytes of `body` in place of its own body. A file that grows
    /// meanwhile is thus sent as it was.
    ///
    /// # Errors
    /// If `body` is unreadable, or the connection fails or times out.
    pub fn write_from(
        &self,
        stream: &mut impl Write,
        framing: Framing,
        body: impl Read,
        length: u64,
    ) -> io::Result<()> {
        stream.write_all(&self.head(length, framing)?)?;
        if framing.with_body {
            io::copy(&mut body.take(length), stream)?;
        }
        Ok(())
    }

    fn head(&self, body_length: u64, framing: Framing) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        write!(bytes, "HTTP/1.1 {} {}\r\n", self.status, reason(self.status))?;
        write!(bytes, "Date: {}\r\n", httpdate::HttpDate::from(SystemTime::now()))?;
        for (name, value) in &self.headers {
            write!(bytes, "{name}: {value}\r\n")?;
        }
        // A browser must neither interpret a stored value, nor hand it to another site, nor cache it.
        bytes.extend(b"X-Content-Type-Options: nosniff\r\nCross-Origin-Resource-Policy: same-origin\r\n");
        bytes.extend(b"Cache-Control: no-store\r\n");
        write!(bytes, "Connection: {}\r\n", if framing.keep_alive { "keep-alive" } else { "close" })?;
        write!(bytes, "Content-Length: {body_length}\r\n\r\n")?;
        Ok(bytes)
    }
}

impl Framing {
    /// For a response that ends the connection, given the first bytes of the request.
    #[must_use]
    pub fn last(start: &[u8]) -> Framing {
        Framing { with_body: !start.trim_ascii_start().starts_with(b"HEAD "), keep_alive: false }
    }
}

/// Parses a number without a sign. One that is too large saturates.
pub(super) fn parse_digits(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

/// Splits a request target into the authority, if it is in absolute form, and the path with the query (§3.2).
fn split_target(target: &str) -> Result<(Option<&str>, &str), ReadError> {
    let is_http = |scheme: &str| ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known));
    let split = match target.split_once("://") {
        _ if target.contains('#') => None,
        _ if target.starts_with('/') || target == "*" => Some((None, target)),
        Some((scheme, rest)) if is_http(scheme) => {
            let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            (!authority.is_empty() && is_host(authority)).then_some((Some(authority), path))
        }
        Some(_) | None => None,
    };
    split.ok_or_else(|| invalid(400, "the target must be a path or an http URL, without a fragment"))
}

/// Whether the text is a host with an optional port (RFC 3986 §3.2).
fn is_host(text: &str) -> bool {
    let (name, port) = text.rsplit_once(':').filter(|_| !text.ends_with(']')).unwrap_or((text, ""));
    let literal = name.strip_circumfix('[', ']');
    let is_allowed = |byte: u8| {
        byte.is_ascii_alphanumeric()
            || b"-._~%!$&'()*+,;=".contains(&byte)
            || (byte == b':' && literal.is_some())
    };
    literal.unwrap_or(name).bytes().all(is_allowed) && port.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether the request line ends in a well-formed version.
fn names_version(head: &[u8]) -> bool {
    let line = head.split(|&byte| byte == b'\n').next().unwrap_or_default().trim_ascii_end();
    matches!(line, [.., b' ', b'H', b'T', b'T', b'P', b'/', b'0'..=b'9', b'.', b'0'..=b'9'])
}

/// Decodes `name=value` as an HTML form does, keeping the value's bytes.
fn parameter(pair: &str) -> (String, Vec<u8>) {
    let pair = pair.replace('+', " ");
    let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
    (percent_decode_str(name).decode_utf8_lossy().into_owned(), percent_decode_str(value).collect())
}

fn read_until_blank_line(stream: &mut impl BufRead, bytes_max: u64) -> Result<Vec<u8>, ReadError> {
    let mut limited = stream.take(bytes_max);
    let mut head = Vec::new();
    loop {
        let start = head.len();
        if limited.read_until(b'\n', &mut head)? == 0 {
            let too_long = format!("the request line and headers exceed {bytes_max} bytes");
            let status = if head.contains(&b'\n') { 431 } else { 414 };
            return Err(if limited.limit() == 0 { invalid(status, &too_long) } else { ReadError::Closed });
        }
        if matches!(&head[start..], b"\r\n" | b"\n") {
            return Ok(head);
        }
    }
}

fn read_line(stream: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    stream.take(HEAD_BYTES_MAX).read_until(b'\n', &mut line)?;
    Ok(line)
}

fn invalid(status: u16, message: &str) -> ReadError {
    ReadError::Invalid { status, message: message.to_owned() }
}

fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        206 => "Partial Content",
        304 => "Not Modified",
        400 => "Bad Request",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        412 => "Precondition Failed",
        413 => "Content Too Large",
        414 => "URI Too Long",
        415 => "Unsupported Media Type",
        416 => "Range Not Satisfiable",
        417 => "Expectation Failed",
        422 => "Unprocessable Content",
        431 => "Request Header Fields Too Large",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        505 => "HTTP Version Not Supported",
        507 => "Insufficient Storage",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_read_within_its_limit_and_without_the_body() {
        let head = "POST /a%20b?x=1+2&x=%ff HTTP/1.1\r\nHost: LOCALHOST:9\r\nContent-Length: 4\r\n\r\n";
        let text = format!("{head}body");
        let mut stream = text.as_bytes();
        let request = Request::read_head(&mut stream, head.len() as u64).expect("a valid request");
        assert_eq!(request.path, "/a%20b");
        assert_eq!(request.query, [("x".to_owned(), b"1 2".to_vec()), ("x".to_owned(), vec![0xff])]);
        assert_eq!(request.host.as_deref(), Some("localhost:9"));
        assert_eq!(stream, b"body");

        for (bytes_max, expected) in [(10, 414), (head.len() as u64 - 1, 431)] {
            let error = Request::read_head(&mut text.as_bytes(), bytes_max).err();
            assert!(
                matches!(error, Some(ReadError::Invalid { status, .. }) if status == expected),
                "{error:?}"
            );
        }
    }

    #[test]
    fn a_streamed_body_ends_at_its_length() {
        for (start, ending) in
            [("GET /", "Content-Length: 3\r\n\r\nabc"), ("HEAD /", "Content-Length: 3\r\n\r\n")]
        {
            let mut sent = Vec::new();
            let response = Response::new(200, "text/plain", Vec::new());
            let framing = Framing::last(start.as_bytes());
            response.write_from(&mut sent, framing, b"abcdef".as_slice(), 3).expect("a vector has space");
            assert!(sent.ends_with(ending.as_bytes()), "{start}");
        }
    }
}
