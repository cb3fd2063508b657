//! Decodes UTF-16 with a byte-order mark, as PowerShell and Notepad write it.

use std::io::{self, Read};

/// How many bytes are read at once.
const PIECE_BYTES: usize = 16 << 10;

/// Whether a file begins like one in UTF-16.
pub(super) fn has_mark(start: &[u8]) -> bool {
    start.starts_with(&LITTLE) || start.starts_with(&BIG)
}

const LITTLE: [u8; 2] = [0xff, 0xfe];
const BIG: [u8; 2] = [0xfe, 0xff];

/// Gives a stream in UTF-16 as UTF-8. What is no text there becomes `\u{fffd}`.
pub(super) struct Utf16<R> {
    inner: R,
    /// Bytes that are not taken yet: half a unit, or half a pair.
    left: Vec<u8>,
    is_big: bool,
    text: Vec<u8>,
    at: usize,
}

impl<R: Read> Utf16<R> {
    /// Of a stream from its byte-order mark on.
    pub(super) fn new(mut inner: R) -> io::Result<Self> {
        let mut mark = [0; 2];
        inner.read_exact(&mut mark)?;
        Ok(Utf16 { inner, left: Vec::new(), is_big: mark == BIG, text: Vec::new(), at: 0 })
    }

    /// Takes the next piece; nothing at the end.
    fn advance(&mut self) -> io::Result<()> {
        let mut bytes = std::mem::take(&mut self.left);
        let before = bytes.len();
        self.inner.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut bytes)?;
        let is_end = bytes.len() == before;
        let unit = |pair: &[u8]| {
            let pair = [pair[0], pair[1]];
            if self.is_big { u16::from_be_bytes(pair) } else { u16::from_le_bytes(pair) }
        };
        let mut units: Vec<u16> = bytes.chunks_exact(2).map(unit).collect();
        // The second half of a pair comes with the next piece.
        let is_half = units.last().is_some_and(|unit| (0xd800..0xdc00).contains(unit));
        if is_half && !is_end {
            units.pop();
        }
        if !is_end {
            self.left = bytes.split_off(units.len() * 2);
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
    fn either_order_of_bytes_is_read_across_pieces() {
        // An odd number of units before pairs: some pair lies across the end of a piece.
        let text = format!("a{}é\r\n", "😀".repeat(PIECE_BYTES));
        let units = || text.encode_utf16();
        let little: Vec<u8> = LITTLE.into_iter().chain(units().flat_map(u16::to_le_bytes)).collect();
        let big: Vec<u8> = BIG.into_iter().chain(units().flat_map(u16::to_be_bytes)).collect();
        assert!(read(&little) == text && read(&big) == text);
        assert_eq!(read(&little[..5]), "a\u{fffd}", "half a unit");
        assert_eq!(read(&little[..6]), "a\u{fffd}", "half a pair");
        assert_eq!(read(&LITTLE), "");
    }
}
