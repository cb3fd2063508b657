//! Reads text as editors and shells save it: in UTF-8, or in UTF-16 with a byte-order mark.
//!
//! A leading byte-order mark is dropped. In a whole file, each line end becomes `\n`, because TOML would keep a carriage
//! return in a string that spans lines.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use encoding_rs_io::DecodeReaderBytesBuilder;

/// Reads a text file that a user wrote.
///
/// # Errors
/// If the file is unreadable, or if [`decode`] fails.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&fs::read(path)?)
}

/// Decodes the bytes of a whole file, for a caller that limits its size.
///
/// # Errors
/// [`ErrorKind::InvalidData`] if the bytes are neither valid UTF-8 nor valid UTF-16.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let text = io::read_to_string(reader(bytes))?;
    // The replacement character is the decoder's only sign of invalid UTF-16.
    if text.contains(char::REPLACEMENT_CHARACTER) && str::from_utf8(bytes).is_err() {
        return Err(io::Error::new(ErrorKind::InvalidData, "stream did not contain valid UTF-16"));
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Transcodes a stream to UTF-8. The first read waits for three bytes, or for the end of the stream.
///
/// Anything but UTF-16 passes through unchanged, so the caller still sees binary data and invalid UTF-8. Invalid
/// UTF-16 becomes [`char::REPLACEMENT_CHARACTER`].
pub fn reader(stream: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_bytes(bytes: &[u8]) -> io::Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, bytes)?;
        read(&file)
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        // With an odd number of code units before them, some surrogate pairs cross the decoder's buffers.
        for text in [format!("ab{}é\n", "😀".repeat(20_000)), "a".to_owned(), String::new()] {
            let marked = format!("\u{feff}{text}");
            let little_endian: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big_endian: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), marked.as_bytes(), &little_endian, &big_endian] {
                assert!(read_bytes(bytes).expect("valid text") == text);
            }
        }
    }

    #[test]
    fn every_line_end_gives_the_same_text() {
        assert_eq!(decode(b"a\r\nb\rc\n\r\n").expect("valid text"), "a\nb\nc\n\n");
    }

    #[test]
    fn an_invalid_file_is_an_error() {
        let cases: [(&str, &[u8]); 4] = [
            ("Latin-1", b"caf\xe9"),
            ("Latin-1 after a mark", b"\xef\xbb\xbfcaf\xe9"),
            ("half a code unit", b"\xff\xfea\0b"),
            ("half a surrogate pair", b"\xff\xfea\0\x3d\xd8"),
        ];
        for (name, bytes) in cases {
            assert_eq!(read_bytes(bytes).expect_err(name).kind(), ErrorKind::InvalidData, "{name}");
        }
        assert_eq!(read_bytes("\u{fffd}".as_bytes()).expect("valid UTF-8"), "\u{fffd}");
    }

    #[test]
    fn a_stream_keeps_binary_data_and_marks_invalid_utf16() {
        let cases: [(&[u8], &[u8]); 4] = [
            (b"\x89OHB\xff\0", b"\x89OHB\xff\0"),
            (b"\xef\xbb\xbf\xe9", b"\xe9"),
            (b"\xff\xfea\0b", "a\u{fffd}".as_bytes()),
            (b"\xff\xfea\0\x3d\xd8", "a\u{fffd}".as_bytes()),
        ];
        for (bytes, expected) in cases {
            let mut decoded = Vec::new();
            reader(bytes).read_to_end(&mut decoded).expect("a slice is readable");
            assert_eq!(decoded, expected);
        }
    }
}
