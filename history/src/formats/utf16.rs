//! Decodes UTF-16 with a byte-order mark, as PowerShell and Notepad write it.

use std::io::{self, Read};

/// The number of bytes read at a time.
const CHUNK_BYTES: usize = 16 << 10;

/// Whether a file starts with a UTF-16 byte-order mark.
pub(super) fn has_mark(start: &[u8]) -> bool {
    start.starts_with(&BOM_LE) || start.starts_with(&BOM_BE)
}

const BOM_LE: [u8; 2] = [0xff, 0xfe];
const BOM_BE: [u8; 2] = [0xfe, 0xff];

/// Transcodes a UTF-16 stream to UTF-8. Invalid sequences become `\u{fffd}`.
pub(super) struct Utf16<R> {
    inner: R,
    /// Undecoded bytes: part of a code unit or of a surrogate pair.
    pending: Vec<u8>,
    is_big_endian: bool,
    text: Vec<u8>,
    at: usize,
}

impl<R: Read> Utf16<R> {
    /// Wraps a stream that starts with a byte-order mark.
    pub(super) fn new(mut inner: R) -> io::Result<Self> {
        let mut mark = [0; 2];
        inner.read_exact(&mut mark)?;
        Ok(Utf16 { inner, pending: Vec::new(), is_big_endian: mark == BOM_BE, text: Vec::new(), at: 0 })
    }

    /// Decodes the next chunk, which is empty at the end of the stream.
    fn advance(&mut self) -> io::Result<()> {
        let mut bytes = std::mem::take(&mut self.pending);
        let before = bytes.len();
        self.inner.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut bytes)?;
        let is_end = bytes.len() == before;
        let unit = |pair: &[u8]| {
            let pair = [pair[0], pair[1]];
            if self.is_big_endian { u16::from_be_bytes(pair) } else { u16::from_le_bytes(pair) }
        };
        let mut units: Vec<u16> = bytes.chunks_exact(2).map(unit).collect();
        // Keep a trailing high surrogate for the next chunk.
        let ends_in_high_surrogate = units.last().is_some_and(|unit| (0xd800..0xdc00).contains(unit));
        if ends_in_high_surrogate && !is_end {
            units.pop();
        }
        if !is_end {
            self.pending = bytes.split_off(units.len() * 2);
        } else if bytes.len() % 2 == 1 {
            units.push(0xd800);
        }
        let chars = char::decode_utf16(units).map(|char| char.unwrap_or(char::REPLACEMENT_CHARACTER));
        self.text = chars.collect::<String>().into_bytes();
        self.at = 0;
        Ok(())
    }
}

impl<R: Read> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.at == self.text.len() {
            self.advance()?;
        }
        let length = buffer.len().min(self.text.len() - self.at);
        buffer[..length].copy_from_slice(&self.text[self.at..self.at + length]);
        self.at += length;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> String {
        let mut text = String::new();
        Utf16::new(bytes).expect("a mark").read_to_string(&mut text).expect("UTF-8");
        text
    }

    #[test]
    fn both_byte_orders_are_decoded_across_chunks() {
        // With an odd number of code units before them, one surrogate pair crosses a chunk boundary.
        let text = format!("a{}é\r\n", "😀".repeat(CHUNK_BYTES));
        let units = || text.encode_utf16();
        let little: Vec<u8> = BOM_LE.into_iter().chain(units().flat_map(u16::to_le_bytes)).collect();
        let big: Vec<u8> = BOM_BE.into_iter().chain(units().flat_map(u16::to_be_bytes)).collect();
        assert!(read(&little) == text && read(&big) == text);
        assert_eq!(read(&little[..5]), "a\u{fffd}", "half a unit");
        assert_eq!(read(&little[..6]), "a\u{fffd}", "half a pair");
        assert_eq!(read(&BOM_LE), "");
    }
}
