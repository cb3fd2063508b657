//! The ways in which the output of other programs enters a result: as text, as an error, and as a log.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::RwLock;
use std::{fmt, io};

use ordeal_base::text::{head, printable, quote_tail};

use super::matcher::SECRET_BYTES_MAX;
use super::{mark, mask, mask_bytes, matcher, placeholder};

const EXCERPT_CHARS_MAX: usize = 200;

/// Shared from the masking of a line until its write, so that [`capture`] misses none.
static WRITING: RwLock<()> = RwLock::new(());

/// Text from another program. It can be neither printed nor serialized, so only its masked forms reach a result.
#[derive(Clone, Default)]
pub struct Foreign(String);

/// Output that arrives in pieces, any two of which may share a secret.
#[derive(Debug, Default)]
pub struct Stream {
    unwritten: Vec<u8>,
}

impl Foreign {
    pub fn new(text: impl Into<String>) -> Foreign {
        Foreign(text.into())
    }

    /// Returns the text itself, to be parsed or matched. No part of it may reach a result.
    pub fn unmasked(&self) -> &str {
        &self.0
    }

    pub fn masked(&self) -> String {
        mask(&self.0).into_owned()
    }

    /// Quotes its start for an error message.
    pub fn excerpt(&self) -> String {
        format!("`{}`", printable(&head(self.masked().trim(), EXCERPT_CHARS_MAX)))
    }

    /// Formats its last lines for the end of an error message.
    pub fn quoted_tail(&self) -> String {
        quote_tail(&self.masked())
    }
}

impl fmt::Debug for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.masked().fmt(f)
    }
}

impl Stream {
    /// Takes the next piece, and passes the masked lines that it completes to `write`. The last piece needs no line ending.
    pub fn write(
        &mut self,
        piece: &[u8],
        is_last: bool,
        write: impl FnOnce(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.unwritten.extend(piece);
        let _writing = WRITING.read();
        let end = if is_last || matcher().is_empty() { self.unwritten.len() } else { self.settled_bytes() };
        let written = if end == 0 { Ok(()) } else { write(&mask_bytes(&self.unwritten[..end])) };
        self.unwritten.drain(..end);
        written
    }

    /// Returns the length of the start that later pieces cannot turn into a secret.
    fn settled_bytes(&self) -> usize {
        let lines = memchr::memrchr(b'\n', &self.unwritten).map_or(0, |at| at + 1);
        if self.unwritten.len() - lines < 2 * SECRET_BYTES_MAX {
            return lines;
        }
        let end = self.unwritten.len() - SECRET_BYTES_MAX;
        let mut found =
            matcher().find(&self.unwritten).into_iter().map(|(range, _)| range).collect::<Vec<_>>();
        found.retain(|range| range.contains(&end));
        found.first().map_or(end, |range| range.end)
    }
}

/// Masks an error that may quote a setting or a reply. Only one without a secret keeps its type.
pub fn mask_error(error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    let masked = mask(&text);
    if masked == text { error } else { anyhow::Error::msg(masked.into_owned()) }
}

/// Marks a value that a program has revealed only now, and overwrites it with `*` in the logs, whose offsets are in use.
pub fn capture(name: &str, value: &str, logs: &[PathBuf]) -> io::Result<()> {
    let _exclusive = WRITING.write();
    mark(|marks| marks.secret(name, value));
    let name = placeholder::variable_name(name);
    for log in logs.iter().filter(|log| log.exists()) {
        let file = File::options().write(true).open(log)?;
        for (range, secret) in matcher().find(&fs::read(log)?) {
            if secret.name == name {
                file.write_all_at(&vec![b'*'; range.len()], range.start as u64)?;
            }
        }
    }
    Ok(())
}
