//! The backup file, written and read as a stream.
//!
//! ```text
//! file    :=  "ORDBACK1" | Header | (Shard | Entries*)* | End
//! record  :=  length u32 | body | crc32 u32       little-endian; the body is in the encoding of the wire
//! ```
//!
//! Each checksum covers the lengths and bodies of all records so far, so a missing or reordered record is
//! detected like a corrupt one. A shard's section is repeated if its scan had to restart; the last one
//! counts.

mod file;

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;

use crc32fast::Hasher;
use serde::{Deserialize, Serialize};

pub use file::{Source, create, is_stdout};

use super::codec::{decode, encode_record_into};
use super::frame::FRAME_BYTES_MAX;
use super::ids::{ClusterId, ShardId, Version, shard_of};
use super::protocol::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use super::scan::KeyValue;
use super::shards::SHARDS_MAX;

/// The first bytes of a backup. The last one is the format version.
const MAGIC: &[u8; 8] = b"ORDBACK1";
/// Sanity limit on log indexes, so that a restored log can start after them.
const INDEX_MAX: u64 = 1 << 61;

/// The origin of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The cluster.
    pub cluster: ClusterId,
    /// Its number of shards.
    pub shards: u32,
}

/// A record after the header. New variants go at the end, because the encoding numbers them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Record {
    /// Starts a shard's section. Shards ascend from 0, and a repeated one replaces its earlier section.
    Shard {
        /// The shard.
        shard: ShardId,
        /// The state that the section holds.
        at: Version,
    },
    /// One page of the current shard.
    Entries(Vec<KeyValue>),
    /// Ends the file.
    End,
}

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The file is something else.
    #[error("not an Ordeal backup")]
    NotABackup,
    /// The file has another format version.
    #[error("backup of an unsupported format version")]
    Format,
    /// The file ends early.
    #[error("the backup is truncated")]
    Truncated,
    /// A checksum or the structure is wrong.
    #[error("the backup is corrupt: {0}")]
    Corrupt(&'static str),
    /// An I/O error.
    #[error(transparent)]
    Io(io::Error),
}

/// Writes a backup.
#[derive(Debug)]
pub struct Writer<W> {
    out: W,
    sum: Hasher,
    /// Keys in the earlier sections that count, and in the current one.
    keys: (u64, u64),
    shard: Option<ShardId>,
}

impl<W: Write> Writer<W> {
    /// Writes the header.
    ///
    /// # Errors
    /// I/O errors, as for all methods.
    pub fn new(mut out: W, header: Header) -> io::Result<Self> {
        out.write_all(MAGIC)?;
        let mut writer = Writer { out, sum: Hasher::new(), keys: (0, 0), shard: None };
        writer.record(&header)?;
        Ok(writer)
    }

    /// Starts the next shard, or restarts the current one.
    pub fn shard(&mut self, shard: ShardId, at: Version) -> io::Result<()> {
        let (earlier, current) = self.keys;
        self.keys = (if self.shard.replace(shard) == Some(shard) { earlier } else { earlier + current }, 0);
        self.record(&Record::Shard { shard, at })
    }

    /// Adds one page of the current shard.
    pub fn entries(&mut self, entries: Vec<KeyValue>) -> io::Result<()> {
        self.keys.1 += entries.len() as u64;
        self.record(&Record::Entries(entries))
    }

    /// Completes the backup and returns its number of keys.
    pub fn finish(mut self) -> io::Result<u64> {
        self.record(&Record::End)?;
        self.out.flush()?;
        Ok(self.keys.0 + self.keys.1)
    }

    fn record(&mut self, record: &impl Serialize) -> io::Result<()> {
        let mut bytes = Vec::new();
        encode_record_into(record, &mut bytes);
        self.sum.update(&bytes);
        bytes.extend(self.sum.clone().finalize().to_le_bytes());
        self.out.write_all(&bytes)
    }
}

/// Reads and validates a backup. The records are trustworthy only once [`Reader::record`] returns `None`.
#[derive(Debug)]
pub struct Reader<R> {
    records: Records<R>,
    header: Header,
    shard: Option<ShardId>,
}

impl Reader<BufReader<File>> {
    /// Opens a file and reads its header.
    ///
    /// # Errors
    /// As [`Reader::new`].
    pub fn open(path: &Path) -> Result<Self, ReadError> {
        Reader::new(BufReader::new(File::open(path).map_err(ReadError::Io)?))
    }
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// If the input does not start like a backup.
    pub fn new(input: R) -> Result<Self, ReadError> {
        let mut records = Records { input, sum: Hasher::new() };
        let mut magic = [0; MAGIC.len()];
        records.fill(&mut magic)?;
        if magic != *MAGIC {
            return Err(if magic[..7] == MAGIC[..7] { ReadError::Format } else { ReadError::NotABackup });
        }
        let header: Header = records.next()?;
        require((1..=SHARDS_MAX).contains(&header.shards), "invalid number of shards")?;
        Ok(Reader { records, header, shard: None })
    }

    /// The header.
    pub fn header(&self) -> Header {
        self.header
    }

    /// Returns the next section start or page, or `None` at the end of a complete backup.
    ///
    /// # Errors
    /// If the backup is truncated or corrupt.
    pub fn record(&mut self) -> Result<Option<Record>, ReadError> {
        let record = self.records.next()?;
        let (shards, next) = (self.header.shards, self.shard.map_or(0, |shard| shard.0 + 1));
        match &record {
            Record::Shard { shard, at } => {
                let follows = self.shard == Some(*shard) || (shard.0 == next && next < shards);
                require(follows && at.index <= INDEX_MAX, "invalid start of a shard")?;
                self.shard = Some(*shard);
            }
            Record::Entries(entries) => {
                let fits = |KeyValue { key, value, .. }: &KeyValue| {
                    let is_short = key.len() <= KEY_BYTES_MAX && value.len() <= VALUE_BYTES_MAX;
                    is_short && Some(shard_of(key, shards)) == self.shard
                };
                require(entries.iter().all(fits), "an entry is too long or in the wrong shard")?;
            }
            Record::End => {
                require(next == shards, "a shard is missing")?;
                let more = self.records.input.read(&mut [0]).map_err(ReadError::Io)?;
                return require(more == 0, "data after the end").map(|()| None);
            }
        }
        Ok(Some(record))
    }
}

/// The checksummed records of an input.
#[derive(Debug)]
struct Records<R> {
    input: R,
    sum: Hasher,
}

impl<R: Read> Records<R> {
    fn next<T: serde::de::DeserializeOwned>(&mut self) -> Result<T, ReadError> {
        let (mut length, mut sum) = ([0; 4], [0; 4]);
        self.fill(&mut length)?;
        let bytes = u32::from_le_bytes(length) as usize;
        require(bytes <= FRAME_BYTES_MAX, "a record is too long")?;
        let mut body = vec![0; bytes];
        self.fill(&mut body)?;
        self.fill(&mut sum)?;
        self.sum.update(&length);
        self.sum.update(&body);
        require(self.sum.clone().finalize().to_le_bytes() == sum, "checksum mismatch")?;
        decode(&body).map_err(|_| ReadError::Corrupt("a record does not decode"))
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), ReadError> {
        self.input.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => ReadError::Truncated,
            _ => ReadError::Io(error),
        })
    }
}

fn require(condition: bool, message: &'static str) -> Result<(), ReadError> {
    if condition { Ok(()) } else { Err(ReadError::Corrupt(message)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Version = Version { epoch: 1, index: 7 };

    fn example(shards: u32) -> (Vec<u8>, u64) {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes, Header { cluster: ClusterId(5), shards }).unwrap();
        let key = (0..=u8::MAX).map(|byte| vec![byte]).find(|key| shard_of(key, shards).0 == 0).unwrap();
        for _restart in 0..2 {
            writer.shard(ShardId(0), AT).unwrap();
            writer.entries(vec![KeyValue { key: key.clone(), value: b"v".to_vec(), version: AT }]).unwrap();
        }
        let keys = writer.finish().unwrap();
        (bytes, keys)
    }

    fn records(bytes: &[u8]) -> Result<Vec<Record>, ReadError> {
        let mut reader = Reader::new(bytes)?;
        std::iter::from_fn(|| reader.record().transpose()).collect()
    }

    #[test]
    fn a_restarted_shard_counts_once() {
        let (bytes, keys) = example(1);
        assert_eq!((records(&bytes).unwrap().len(), keys), (4, 1));
    }

    #[test]
    fn every_truncation_flipped_bit_and_extension_is_refused() {
        let (bytes, _) = example(1);
        for at in 0..bytes.len() {
            assert!(matches!(records(&bytes[..at]), Err(ReadError::Truncated)), "cut at {at}");
            for bit in 0..8 {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1 << bit;
                assert!(records(&flipped).is_err(), "bit {bit} of byte {at}");
            }
        }
        assert!(records(&[&bytes[..], &[0]].concat()).is_err());
        assert!(matches!(records(&example(2).0), Err(ReadError::Corrupt("a shard is missing"))));
    }
}
