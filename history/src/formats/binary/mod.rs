//! The binary history format: frames of records, each with a length and checksums. A file can be appended to,
//! survives truncation by a crash, and can be read as a stream.
//!
//! ```text
//! file   magic (8 bytes) version (u32), then frames; the first frame is the header, in JSON
//! frame  payload length (u32) │ CRC-32 of the length (u32) │ CRC-32 of the payload (u32) │ payload
//! payload of a frame of records: the records, concatenated
//! record tag, then numbers as varints (7 bits per byte, low bits first) and strings (length, bytes)
//!        0 invoke  op± time± client key call
//!        1 ok      op± time± node answer claims      2 failed / 3 unknown  op± time± node reason
//!        4 fault   time± process what value
//! ```
//!
//! Fixed-width integers are little-endian. `op±` and `time±` are zigzag-encoded deltas from the previous
//! record, starting from 0 in each frame. A key or node is a 1-based index into the frame's name table, or 0
//! followed by a new name. Each frame can thus be decoded independently.
//!
//! A crash can leave a truncated frame or zeros at the end of the file. That is a warning, and the earlier
//! frames are read. Any other corruption is an error with a byte offset.

mod pack;
pub(crate) mod write;

use std::io::{self, BufReader, Read};
use std::sync::Arc;

use crate::formats::binary::pack::Unpacker;
use crate::formats::error::{ParseError, Place};
use crate::formats::jsonl::Header;
use crate::formats::record::Record;
use crate::formats::source::{Caveats, Source};

/// The magic bytes. They are not valid text, and any conversion of line endings corrupts them.
pub const MAGIC: [u8; 8] = *b"\x89OHB\r\n\x1a\n";

/// The version that is written. Version 1, which has no transactions, is read as well.
pub const BINARY_VERSION: u32 = 2;

/// The length of the magic bytes and the version.
pub(crate) const HEAD_BYTES: usize = 12;

/// The size of a frame header: the length and two checksums.
pub(crate) const FRAME_HEAD_BYTES: usize = 12;

/// The largest payload: a full frame plus one value as long as the longest JSON line.
pub(crate) const PAYLOAD_BYTES_MAX: usize = crate::formats::jsonl::LINE_BYTES_MAX + (1 << 20);

const HINT: &str = "restore the file, or truncate it at this byte to read the records before it";

/// The result of reading a frame.
pub(crate) enum Frame {
    /// A payload.
    Whole(Vec<u8>),
    /// The end of the file.
    End,
    /// A torn tail of this many bytes, left by a crash.
    Torn(u64),
}

/// Reads frames.
pub(crate) struct Frames<R> {
    inner: BufReader<R>,
    /// The offset of the next frame.
    pub(crate) offset: u64,
}

impl<R: Read> Frames<R> {
    /// Reads and validates the magic bytes and the version.
    pub(crate) fn new(inner: R) -> Result<Self, ParseError> {
        let mut inner = BufReader::new(inner);
        let mut head = [0; HEAD_BYTES];
        let length = read_up_to(&mut inner, &mut head)?;
        if length < head.len() || head[..8] != MAGIC {
            return Err(ParseError::at(Place::Byte(0), "not a binary history: wrong magic bytes", HINT));
        }
        let version = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
        if !(1..=BINARY_VERSION).contains(&version) {
            let detail = format!("binary history format {version}, this build reads 1 to {BINARY_VERSION}");
            return Err(ParseError::at(Place::Byte(8), detail, "use the version of ordeal that wrote it"));
        }
        Ok(Frames { inner, offset: HEAD_BYTES as u64 })
    }

    pub(crate) fn next(&mut self) -> Result<Frame, ParseError> {
        let start = self.offset;
        let mut head = [0; FRAME_HEAD_BYTES];
        let length = read_up_to(&mut self.inner, &mut head)?;
        if length == 0 {
            return Ok(Frame::End);
        }
        if length < head.len() {
            return Ok(Frame::Torn(length as u64));
        }
        let word = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let invalid = |detail: &str| Err(ParseError::at(Place::Byte(start), detail, HINT));
        if word(4) != crc32fast::hash(&head[..4]) {
            // The file may have been extended without the data reaching the disk.
            return match self.zeros_to_the_end()? {
                Some(more) if head == [0; FRAME_HEAD_BYTES] => Ok(Frame::Torn(length as u64 + more)),
                Some(_) | None => invalid("the length of a frame is damaged"),
            };
        }
        let payload_length = word(0) as usize;
        if payload_length > PAYLOAD_BYTES_MAX {
            return invalid("a frame exceeds the maximum length");
        }
        let mut payload = Vec::new();
        let wanted = payload_length as u64;
        self.inner.by_ref().take(wanted).read_to_end(&mut payload).map_err(ParseError::Io)?;
        if payload.len() < payload_length {
            return Ok(Frame::Torn((FRAME_HEAD_BYTES + payload.len()) as u64));
        }
        if crc32fast::hash(&payload) != word(8) {
            // Unwritten pages of the last frame read as zeros. If any data follows, the frame was once
            // complete.
            return match self.zeros_to_the_end()? {
                Some(more) if payload.last() == Some(&0) || payload.is_empty() => {
                    Ok(Frame::Torn((FRAME_HEAD_BYTES + payload.len()) as u64 + more))
                }
                Some(_) | None => invalid("a frame is damaged: its checksum is wrong"),
            };
        }
        self.offset += (FRAME_HEAD_BYTES + payload.len()) as u64;
        Ok(Frame::Whole(payload))
    }

    /// Returns the number of remaining bytes if they are all zero.
    fn zeros_to_the_end(&mut self) -> Result<Option<u64>, ParseError> {
        let mut page = [0; 4096];
        let mut count = 0;
        loop {
            let length = read_up_to(&mut self.inner, &mut page)?;
            if page[..length].iter().any(|&byte| byte != 0) {
                return Ok(None);
            }
            count += length as u64;
            if length < page.len() {
                return Ok(Some(count));
            }
        }
    }
}

fn read_up_to(inner: &mut impl Read, bytes: &mut [u8]) -> Result<usize, ParseError> {
    let mut length = 0;
    while length < bytes.len() {
        match inner.read(&mut bytes[length..]) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(ParseError::Io(error)),
        }
    }
    Ok(length)
}

/// Reads records.
pub(crate) struct Binary<R> {
    frames: Frames<R>,
    header: Header,
    payload: Vec<u8>,
    at: usize,
    frame_start: u64,
    unpacker: Unpacker,
    record_at: u64,
    warnings: Vec<String>,
    is_torn: bool,
}

impl<R: Read> Binary<R> {
    pub(crate) fn new(inner: R) -> Result<Self, ParseError> {
        let mut frames = Frames::new(inner)?;
        let header = match frames.next()? {
            Frame::Whole(payload) => header_of(&payload)?,
            Frame::End | Frame::Torn(_) => {
                let detail = "the file ends before its header is complete";
                return Err(ParseError::at(
                    Place::Byte(HEAD_BYTES as u64),
                    detail,
                    "record the history again",
                ));
            }
        };
        Ok(Binary {
            frame_start: frames.offset,
            record_at: frames.offset,
            frames,
            header,
            payload: Vec::new(),
            at: 0,
            unpacker: Unpacker::default(),
            warnings: Vec::new(),
            is_torn: false,
        })
    }
}

fn header_of(payload: &[u8]) -> Result<Header, ParseError> {
    serde_json::from_slice(payload).map_err(|error| {
        ParseError::at(Place::Byte(HEAD_BYTES as u64), format!("invalid history header: {error}"), HINT)
    })
}

impl<R: Read> Source for Binary<R> {
    fn next(&mut self) -> Result<Option<Record>, ParseError> {
        while self.at == self.payload.len() {
            if self.is_torn {
                return Ok(None);
            }
            self.frame_start = self.frames.offset;
            match self.frames.next()? {
                Frame::End => return Ok(None),
                Frame::Torn(bytes) => {
                    self.is_torn = true;
                    self.warnings.push(format!(
                        "byte {}: the last records are torn ({bytes} bytes) and were ignored",
                        self.frame_start
                    ));
                }
                Frame::Whole(payload) => {
                    (self.payload, self.at) = (payload, 0);
                    self.unpacker.begin_frame();
                }
            }
        }
        self.record_at = self.frame_start + (FRAME_HEAD_BYTES + self.at) as u64;
        let mut rest = &self.payload[self.at..];
        let record = self.unpacker.record(&mut rest).map_err(|detail| {
            let at = self.frame_start + (FRAME_HEAD_BYTES + self.payload.len() - rest.len()) as u64;
            ParseError::at(Place::Byte(at), detail, HINT)
        })?;
        self.at = self.payload.len() - rest.len();
        Ok(Some(record))
    }

    fn place(&self) -> Place {
        Place::Byte(self.record_at)
    }

    fn header(&self) -> Header {
        self.header.clone()
    }

    fn warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }

    fn caveats(&self) -> Caveats {
        let mut caveats = Caveats::of(&self.header);
        if self.is_torn {
            caveats.omitted.push("the last records are torn and are left out".to_owned());
        }
        caveats
    }
}

/// An entry of a frame's name table.
pub(crate) type Name = Arc<str>;
