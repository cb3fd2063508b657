//! Writes the [binary format](crate::formats::binary) a frame at a time, so that a killed process leaves
//! complete frames.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use crate::formats::binary::pack::Packer;
use crate::formats::binary::{BINARY_VERSION, Frame, Frames, HEAD_BYTES, MAGIC, PAYLOAD_BYTES_MAX};
use crate::formats::error::{FormatError, ParseError, io_error};
use crate::formats::jsonl::Header;
use crate::formats::record::Record;

/// The size at which a frame is written. A crash loses at most this much, and the header adds under 0.1%.
const FRAME_BYTES: usize = 16 << 10;

/// Appends records to a file. After the first error nothing more is written, so that only the end can be
/// torn.
#[derive(Debug)]
pub struct BinaryWriter {
    path: PathBuf,
    file: File,
    packer: Packer,
    has_failed: bool,
}

impl BinaryWriter {
    /// Creates the file, which must not exist yet.
    ///
    /// # Errors
    /// [`FormatError::Io`].
    pub fn create(path: &Path, header: &Header) -> Result<Self, FormatError> {
        let open = OpenOptions::new().write(true).create_new(true).open(path);
        let file = open.map_err(|error| io_error(path, error))?;
        let mut writer = BinaryWriter::on(path, file);
        let mut head = MAGIC.to_vec();
        head.extend_from_slice(&BINARY_VERSION.to_le_bytes());
        let json = serde_json::to_vec(header).map_err(io::Error::from);
        let json = json.map_err(|error| io_error(path, error))?;
        head.extend_from_slice(&frame(&json));
        writer.write(&head)?;
        Ok(writer)
    }

    /// Opens a file for appending, and truncates a torn last frame.
    ///
    /// # Errors
    /// [`FormatError`] if the file cannot be opened, or is corrupt anywhere but at its end.
    pub fn append(path: &Path) -> Result<Self, FormatError> {
        let open = OpenOptions::new().read(true).write(true).open(path);
        let mut file = open.map_err(|error| io_error(path, error))?;
        let whole = valid_length(&file).map_err(|error| error.in_file(path))?;
        file.set_len(whole).map_err(|error| io_error(path, error))?;
        file.seek(SeekFrom::Start(whole)).map_err(|error| io_error(path, error))?;
        Ok(BinaryWriter::on(path, file))
    }

    fn on(path: &Path, file: File) -> Self {
        BinaryWriter { path: path.to_owned(), file, packer: Packer::default(), has_failed: false }
    }

    /// Buffers a record. It is written by the next [`BinaryWriter::flush`] at the latest.
    ///
    /// # Errors
    /// [`FormatError::Io`].
    pub fn push(&mut self, record: &Record) -> Result<(), FormatError> {
        self.packer.record(record);
        if self.packer.bytes.len() >= FRAME_BYTES { self.flush() } else { Ok(()) }
    }

    /// Writes the buffered records.
    ///
    /// # Errors
    /// [`FormatError::Io`].
    pub fn flush(&mut self) -> Result<(), FormatError> {
        let packer = std::mem::take(&mut self.packer);
        if packer.bytes.is_empty() {
            return Ok(());
        }
        if packer.bytes.len() > PAYLOAD_BYTES_MAX {
            let detail =
                format!("a record of {} bytes exceeds the limit of {PAYLOAD_BYTES_MAX}", packer.bytes.len());
            self.has_failed = true;
            return Err(io_error(&self.path, io::Error::other(detail)));
        }
        self.write(&frame(&packer.bytes))
    }

    /// Writes the buffered records and syncs the file.
    ///
    /// # Errors
    /// [`FormatError::Io`].
    pub fn sync(&mut self) -> Result<(), FormatError> {
        self.flush()?;
        let result = self.file.sync_all();
        self.record_error(result)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), FormatError> {
        if self.has_failed {
            return Err(io_error(&self.path, io::Error::other("an earlier write failed")));
        }
        let result = self.file.write_all(bytes);
        self.record_error(result)
    }

    fn record_error(&mut self, result: io::Result<()>) -> Result<(), FormatError> {
        self.has_failed |= result.is_err();
        result.map_err(|error| io_error(&self.path, error))
    }
}

fn frame(payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a payload is within its limit").to_le_bytes();
    let mut bytes = Vec::with_capacity(payload.len() + 12);
    bytes.extend_from_slice(&length);
    bytes.extend_from_slice(&crc32fast::hash(&length).to_le_bytes());
    bytes.extend_from_slice(&crc32fast::hash(payload).to_le_bytes());
    bytes.extend_from_slice(payload);
    bytes
}

/// Returns the length of the file without its torn tail.
fn valid_length(file: &File) -> Result<u64, ParseError> {
    let mut frames = Frames::new(file)?;
    loop {
        match frames.next()? {
            Frame::Whole(_) => {}
            // A file without a complete header is unusable.
            Frame::End | Frame::Torn(_) if frames.offset == HEAD_BYTES as u64 => {
                let place = crate::formats::error::Place::Byte(HEAD_BYTES as u64);
                return Err(ParseError::at(
                    place,
                    "the file ends before its header is complete",
                    "remove the file",
                ));
            }
            Frame::End | Frame::Torn(_) => return Ok(frames.offset),
        }
    }
}
