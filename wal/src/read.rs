//! Reads entries back and verifies their checksums.

use std::path::PathBuf;

use crate::batch::Batch;
use crate::bytes::length;
use crate::error::{WalError, io_error, space_error};
use crate::group::Piece;
use crate::groups::Groups;
use crate::media::{Media, Source};
use crate::mutant::mutant;
use crate::recovery::segment_name;
use crate::runs::{ITEM_BYTES, Items, entry_checksum};
use crate::window::LONG;

/// Bytes of entries that are moved with one frame.
const MOVE_BYTES: usize = 1 << 20;

/// Reads exactly the requested pieces, keeping the last segment open.
#[derive(Debug)]
struct Reader<'a> {
    media: &'a dyn Media,
    open: Option<Segment<'a>>,
    /// Lengths and checksums of the piece being read, and some of its contents.
    items: Vec<u8>,
    contents: Vec<u8>,
}

#[derive(Debug)]
struct Segment<'a> {
    media: &'a dyn Media,
    number: u64,
    source: Box<dyn Source>,
    bytes: usize,
}

impl<'a> Reader<'a> {
    fn new(media: &'a dyn Media) -> Reader<'a> {
        Reader { media, open: None, items: Vec::new(), contents: Vec::new() }
    }

    /// Visits the index, content and checksum of a piece's entries, unless it is lost.
    fn piece<E: From<WalError>>(
        &mut self,
        group: u64,
        piece: &Piece,
        mut visit: impl FnMut(u64, &[u8], u32) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(location) = piece.location else { return Ok(()) };
        let segment = match &mut self.open {
            Some(segment) if segment.number == location.segment => segment,
            other => other.insert(Segment::open(self.media, location.segment)?),
        };
        let (items_at, skip) = (length(location.items.into()), length(location.skip.into()));
        let count = skip + length(piece.count);
        let items = segment.read(items_at, count * ITEM_BYTES, &mut self.items)?;
        if items.len() != count * ITEM_BYTES {
            return Err(segment.damaged(items_at, "items cut short").into());
        }
        let (skipped, items) = items.split_at(skip * ITEM_BYTES);
        let mut at = length(location.contents.into()) + Items::of(skipped).bytes();
        let (end, mut ahead) = (at + Items::of(items).bytes(), &[][..]);
        for (index, (bytes, checksum)) in (piece.first..).zip(Items::of(items).iter()) {
            if ahead.len() < bytes {
                ahead = segment.read(at, (end - at).min(LONG).max(bytes), &mut self.contents)?;
            }
            let is_whole = |content: &&[u8]| {
                entry_checksum(group, index, piece.term, content) == checksum
                    || mutant("checksum-not-verified")
            };
            let content = ahead.split_off(..bytes).filter(is_whole);
            visit(index, content.ok_or_else(|| segment.damaged(at, "checksum of entry"))?, checksum)?;
            at += bytes;
        }
        Ok(())
    }
}

impl<'a> Segment<'a> {
    fn open(media: &'a dyn Media, number: u64) -> Result<Self, WalError> {
        let name = segment_name(number);
        let source = media
            .open(&name)
            .map_err(|error| space_error("open", media.path(&name), MOVE_BYTES as u64)(error))?;
        let bytes = source.length().map_err(|error| io_error("stat", media.path(&name))(error))?;
        Ok(Segment { media, number, source, bytes: length(bytes) })
    }

    /// Reads up to `count` bytes, bounded by the file's size in case the length is corrupt.
    fn read<'b>(&self, at: usize, count: usize, buffer: &'b mut Vec<u8>) -> Result<&'b [u8], WalError> {
        let count = count.min(self.bytes.saturating_sub(at));
        if buffer.len() < count {
            *buffer = vec![0; count];
        }
        let read = self.source.read(at, &mut buffer[..count]);
        Ok(&buffer[..read.map_err(|error| io_error("read", self.path())(error))?])
    }

    fn damaged(&self, at: usize, what: &'static str) -> WalError {
        WalError::Damaged { path: self.path(), offset: at as u64, what }
    }

    fn path(&self) -> PathBuf {
        self.media.path(&segment_name(self.number))
    }
}

/// Hands out the entries of a group from an index on, in order.
pub(crate) fn read_group<E: From<WalError>>(
    media: &dyn Media,
    groups: &Groups,
    group: u64,
    from: u64,
    visit: &mut impl FnMut(u64, u64, &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let Some(found) = groups.by_id.get(&group) else { return Ok(()) };
    let mut reader = Reader::new(media);
    for piece in found.pieces().filter_map(|piece| piece.from(from)) {
        reader.piece(group, &piece, |index, content, _| visit(index, piece.term, content))?;
    }
    Ok(())
}

/// Copies live entries into batches of repairs.
pub(crate) fn copies(media: &dyn Media, pieces: &[(u64, Piece)]) -> Result<Vec<Batch>, WalError> {
    let mut batches: Vec<Batch> = Vec::new();
    let mut reader = Reader::new(media);
    let bytes: usize = pieces
        .iter()
        .filter_map(|(_, piece)| piece.location)
        .map(|location| length(location.bytes.into()))
        .sum();
    for (group, piece) in pieces {
        reader.piece(*group, piece, |index, content, checksum| {
            if batches.last().is_none_or(|batch| batch.bytes() + content.len() > MOVE_BYTES) {
                batches.push_mut(Batch::new()).payload.reserve(bytes.min(MOVE_BYTES));
            }
            let batch = batches.last_mut().expect("the buffer was just created");
            batch.moved((*group, index, piece.term), content, checksum);
            Ok::<(), WalError>(())
        })?;
    }
    Ok(batches)
}
