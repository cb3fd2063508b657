//! HTTP/1.1 framing: reads bounded requests and writes responses.

use std::io::{self, BufRead, BufReader, Read, Write};

use percent_encoding::percent_decode_str;
use serde_json::json;

use crate::cli::outcome::line_without_key;
use crate::wire::VALUE_BYTES_MAX;

/// The request line and headers: enough for a fully escaped key, and an expected value of 16 KiB.
const HEAD_BYTES_MAX: u64 = 64 << 10;
const HEADERS_MAX: usize = 100;

pub(super) struct Request {
    pub(super) method: String,
    /// The path, still escaped.
    pub(super) path: String,
    pub(super) query: Vec<(String, Vec<u8>)>,
    pub(super) body: Vec<u8>,
    pub(super) keep_alive: bool,
    /// Names are lower case.
    headers: Vec<(String, String)>,
}

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
}

/// Why no request was read. The connection cannot be used further.
pub(super) enum ReadError {
    Closed,
    Invalid(Response),
}

impl From<io::Error> for ReadError {
    fn from(_: io::Error) -> ReadError {
        ReadError::Closed
    }
}

impl Request {
    pub(super) fn read<S: Read + Write>(stream: &mut BufReader<S>) -> Result<Request, ReadError> {
        let head = read_until_blank_line(stream)?;
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut parsed = httparse::Request::new(&mut headers);
        let status =
            parsed.parse(&head).map_err(|error| invalid(400, &format!("invalid request: {error}")))?;
        let (true, Some(method), Some(target)) = (status.is_complete(), parsed.method, parsed.path) else {
            return Err(invalid(400, "invalid request: no request line"));
        };
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let header = |header: &httparse::Header<'_>| {
            (header.name.to_ascii_lowercase(), String::from_utf8_lossy(header.value).to_ascii_lowercase())
        };
        let mut request = Request {
            method: method.to_owned(),
            path: path.to_owned(),
            query: query.split('&').filter(|pair| !pair.is_empty()).map(parameter).collect(),
            body: Vec::new(),
            keep_alive: false,
            headers: parsed.headers.iter().map(header).collect(),
        };
        request.keep_alive =
            parsed.version == Some(1) && !request.header("connection").is_some_and(|it| it.contains("close"));
        request.read_body(stream)?;
        Ok(request)
    }

    /// The value of a header, in lower case.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&[u8]> {
        self.query.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_slice())
    }

    fn read_body<S: Read + Write>(&mut self, stream: &mut BufReader<S>) -> Result<(), ReadError> {
        let is_framing =
            |(name, _): &&(String, String)| name == "content-length" || name == "transfer-encoding";
        if self.headers.iter().filter(is_framing).count() > 1 {
            return Err(invalid(400, "more than one Content-Length or Transfer-Encoding"));
        }
        let length = match (self.header("content-length"), self.header("transfer-encoding")) {
            (None, None) => return Ok(()),
            (None, Some("chunked")) => None,
            (None, Some(_)) => return Err(invalid(501, "the only supported Transfer-Encoding is chunked")),
            (Some(text), _) => Some(text.parse().map_err(|_| invalid(400, "invalid Content-Length"))?),
        };
        self.check_length(length.unwrap_or(0))?;
        if self.header("expect") == Some("100-continue") {
            stream.get_mut().write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
        }
        if let Some(length) = length {
            return self.extend_body(stream, length);
        }
        loop {
            let Ok(httparse::Status::Complete((_, length))) = httparse::parse_chunk_size(&read_line(stream)?)
            else {
                return Err(invalid(400, "invalid chunk size"));
            };
            if length == 0 {
                return read_until_blank_line(stream).map(drop);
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
    pub(super) fn new(status: u16, content_type: &str, body: Vec<u8>) -> Response {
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

    pub(super) fn write(&self, stream: &mut impl Write, with_body: bool, keep_alive: bool) -> io::Result<()> {
        let mut bytes = Vec::new();
        write!(bytes, "HTTP/1.1 {} {}\r\n", self.status, reason(self.status))?;
        self.headers.iter().try_for_each(|(name, value)| write!(bytes, "{name}: {value}\r\n"))?;
        // A browser must neither interpret a stored value, nor hand it to another site, nor cache it.
        bytes.extend(b"X-Content-Type-Options: nosniff\r\nCross-Origin-Resource-Policy: same-origin\r\n");
        bytes.extend(b"Cache-Control: no-store\r\n");
        if !keep_alive {
            bytes.extend(b"Connection: close\r\n");
        }
        write!(bytes, "Content-Length: {}\r\n\r\n", self.body.len())?;
        if with_body {
            bytes.extend(&self.body);
        }
        stream.write_all(&bytes)
    }
}

/// Decodes `name=value` as an HTML form does, keeping the value's bytes.
fn parameter(pair: &str) -> (String, Vec<u8>) {
    let pair = pair.replace('+', " ");
    let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
    (percent_decode_str(name).decode_utf8_lossy().into_owned(), percent_decode_str(value).collect())
}

fn read_until_blank_line(stream: &mut impl BufRead) -> Result<Vec<u8>, ReadError> {
    let (mut limited, mut head) = (stream.take(HEAD_BYTES_MAX), Vec::new());
    loop {
        let start = head.len();
        if limited.read_until(b'\n', &mut head)? == 0 {
            let too_long = format!("the request line and headers exceed {HEAD_BYTES_MAX} bytes");
            return Err(if limited.limit() == 0 { invalid(431, &too_long) } else { ReadError::Closed });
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

fn invalid(status: u16, error: &str) -> ReadError {
    ReadError::Invalid(Response::rejected(status, error))
}

fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        400 => "Bad Request",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        412 => "Precondition Failed",
        413 => "Content Too Large",
        431 => "Request Header Fields Too Large",
        501 => "Not Implemented",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        507 => "Insufficient Storage",
        _ => "",
    }
}
