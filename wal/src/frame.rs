//! The frame format. A frame holds one commit for all groups.
//!
//! ```text
//!  a block's start                                                                        a block's end
//!  | head 64 B | directory        | contents of the entries … | zeros | MIRROR: head and directory once more |
//!
//!  head   0 "ORF2" | 4 crc32 of bytes 8.. of head and directory, seeded with the salt | 8 sequence u64 | 16 durable u64
//!        24 length u32, a multiple of a block | 28 length of directory u32 | 32 checksum of the frame before u32
//!        36 length of contents u32 | 40 own offset u64 | 48 segment u64 | 56 oldest segment that counts u64
//! ```
//!
//! * A block with acknowledged data is never rewritten, so a torn write cannot affect it.
//! * `durable` is the last frame whose sync had returned when this one was built. It lets recovery
//!   distinguish corruption from a torn tail.
//! * The mirror uses the padding, and preserves the entries' identities if a sector fails. If the frame
//!   changes a term or vote, the mirror shares no block with the head and directory. A single bad block then
//!   cannot destroy both copies, and a one-block hole cannot hide a vote.
//! * Everything but padding is checksummed: head and directory together, and each entry separately. Offset,
//!   segment, sequence and salt are included, so misplaced or stale bytes are never valid.

use crate::bytes::{length, put_u32, put_u64, u32_at, u64_at, word};
use crate::layout::{BLOCK, SEQUENCE_MAX, SegmentHeader, to_block};
use crate::media::Span;
use crate::mutant::mutant;
use crate::runs;

pub(crate) const HEAD_BYTES: usize = 64;
/// Mirrors start at multiples of this.
pub(crate) const MIRROR_STEP: usize = 8;

pub(crate) const MAGIC: [u8; 4] = *b"ORF2";

/// A frame's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) sequence: u64,
    pub(crate) durable: u64,
    /// Length with contents, padding and mirror.
    pub(crate) bytes: usize,
    pub(crate) directory_bytes: usize,
    pub(crate) payload_bytes: usize,
    /// Checksum of the previous frame; 0 if it is absent or unreadable.
    pub(crate) previous: u32,
    pub(crate) offset: usize,
    pub(crate) segment: u64,
    pub(crate) oldest: u64,
}

/// Where the mirror may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mirror {
    /// Anywhere: in the padding, if that is long enough.
    Near,
    /// In blocks separate from the head and directory.
    Apart,
}

/// One decoded copy of a frame's head and directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Copy<'a> {
    pub(crate) head: Head,
    pub(crate) checksum: u32,
    pub(crate) directory: &'a [u8],
}

/// Length of a frame.
pub(crate) fn frame_bytes(directory_bytes: usize, payload_bytes: usize, mirror: Mirror) -> usize {
    let copy = HEAD_BYTES + directory_bytes;
    let front = match mirror {
        Mirror::Near => copy + payload_bytes,
        Mirror::Apart => (copy + payload_bytes).max(to_block(copy)),
    };
    to_block(front.next_multiple_of(MIRROR_STEP) + copy.next_multiple_of(MIRROR_STEP))
}

impl Head {
    /// Encodes the head and directory into `copy` and returns their checksum.
    pub(crate) fn encode(&self, salt: u64, directory: &[u8], copy: &mut Vec<u8>) -> u32 {
        assert_eq!(directory.len(), self.directory_bytes, "a head holds the length of its directory");
        copy.clear();
        copy.extend_from_slice(&[0; HEAD_BYTES]);
        copy[..4].copy_from_slice(&MAGIC);
        put_u64(copy, 8, self.sequence);
        put_u64(copy, 16, self.durable);
        put_u32(copy, 24, word(self.bytes));
        put_u32(copy, 28, word(self.directory_bytes));
        put_u32(copy, 32, self.previous);
        put_u32(copy, 36, word(self.payload_bytes));
        put_u64(copy, 40, self.offset as u64);
        put_u64(copy, 48, self.segment);
        put_u64(copy, 56, self.oldest);
        copy.extend_from_slice(directory);
        let checksum = checksum(salt, copy);
        put_u32(copy, 4, checksum);
        checksum
    }

    /// Lays out the frame from the output of [`Head::encode`] and the payload.
    pub(crate) fn spans<'a>(&self, copy: &'a [u8], payload: &'a [u8]) -> [Span<'a>; 5] {
        assert_eq!(copy.len(), HEAD_BYTES + self.directory_bytes, "the head and the directory are present");
        let (front, mirror) = (copy.len() + payload.len(), self.mirror_offset() - self.offset);
        assert!(mirror >= front, "the mirror follows the contents");
        assert_eq!(mirror % MIRROR_STEP, 0, "mirrors are aligned");
        let (padding, rest) = (mirror - front, self.bytes - mirror - copy.len());
        [Span::Bytes(copy), Span::Bytes(payload), Span::Blank(padding), Span::Bytes(copy), Span::Blank(rest)]
    }

    /// Where the contents start in the segment.
    pub(crate) fn payload_offset(&self) -> usize {
        self.offset + HEAD_BYTES + self.directory_bytes
    }

    /// Where the mirror starts in the segment.
    pub(crate) fn mirror_offset(&self) -> usize {
        let copy = (HEAD_BYTES + self.directory_bytes).next_multiple_of(MIRROR_STEP);
        (self.offset + self.bytes).saturating_sub(copy)
    }

    fn decode(bytes: &[u8]) -> Option<Head> {
        let small = |at| u32_at(bytes, at).map(|number| length(number.into()));
        Some(Head {
            sequence: u64_at(bytes, 8)?,
            durable: u64_at(bytes, 16)?,
            bytes: small(24)?,
            directory_bytes: small(28)?,
            previous: u32_at(bytes, 32)?,
            payload_bytes: small(36)?,
            offset: length(u64_at(bytes, 40)?),
            segment: u64_at(bytes, 48)?,
            oldest: u64_at(bytes, 56)?,
        })
    }
}

/// The unverified size of the copy that these 64 bytes appear to start. At most a segment.
pub(crate) fn copy_bytes(head: &[u8], segment: &SegmentHeader) -> Option<usize> {
    if head.get(..4)? != MAGIC {
        return None;
    }
    let bytes = HEAD_BYTES + length(u32_at(head, 28)?.into());
    (bytes <= length(segment.length)).then_some(bytes)
}

/// Like [`copy_bytes`], with extra cheap checks for bytes that may be client data.
pub(crate) fn claimed_bytes(head: &[u8], segment: &SegmentHeader) -> Option<usize> {
    let bytes = copy_bytes(head, segment)?;
    let Head { offset, segment: of, .. } = Head::decode(head)?;
    (of == segment.segment && offset.is_multiple_of(BLOCK)).then_some(bytes)
}

/// Decodes a copy of a head and directory. Its location is not checked: even a misplaced copy was written for
/// this segment, so its `durable` field is valid evidence.
pub(crate) fn decode<'a>(bytes: &'a [u8], segment: &SegmentHeader) -> Result<Copy<'a>, &'static str> {
    let end = copy_bytes(bytes, segment).ok_or("magic of frame")?;
    let bytes = bytes.get(..end).ok_or("frame cut short")?;
    let found = u32_at(bytes, 4).ok_or("frame cut short")?;
    if checksum(segment.salt, bytes) != found {
        return Err("checksum of frame");
    }
    let head = Head::decode(bytes).ok_or("frame cut short")?;
    if head.segment != segment.segment || !head.offset.is_multiple_of(BLOCK) {
        return Err("place of frame");
    }
    // Offsets in a segment are below 2^30 and the words are below 2^32, so these sums are right on 64 bits.
    let copy = end.next_multiple_of(MIRROR_STEP);
    let contents = head.directory_bytes + head.payload_bytes + HEAD_BYTES;
    let inside = head.offset < length(segment.length) && head.offset + head.bytes <= length(segment.length);
    if !inside || !head.bytes.is_multiple_of(BLOCK) || contents + copy > head.bytes {
        return Err("length of frame");
    }
    if !(1..=SEQUENCE_MAX).contains(&head.sequence)
        || head.durable >= head.sequence
        || head.oldest > head.segment
    {
        return Err("sequence of frame");
    }
    let directory = bytes.get(HEAD_BYTES..).unwrap_or_default();
    runs::check(directory, head.payload_bytes)?;
    Ok(Copy { head, checksum: found, directory })
}

/// Checksums a copy after its magic and checksum fields. The salt is the initial value, since different
/// initial values always give different results.
fn checksum(salt: u64, copy: &[u8]) -> u32 {
    let seed = if mutant("wal-no-salt") { 0 } else { salt ^ (salt >> 32) };
    let mut hasher = crc32fast::Hasher::new_with_initial(u32::try_from(seed & 0xffff_ffff).expect("masked"));
    if mutant("wal-checksum-without-length") {
        hasher.update(&[&copy[8..24], &copy[28..]].concat());
    } else {
        hasher.update(&copy[8..]);
    }
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::batch::Batch;
    use crate::layout::FRAMES_START;
    use crate::scan::{copy_at, look_for_frames, whole_frame};
    use crate::stride::Stride;
    use crate::window::Window;

    const SEGMENT: SegmentHeader = SegmentHeader {
        store_id: 1,
        segment: 7,
        salt: 0x1122_3344_5566_7788,
        length: 64 << 10,
        first_frame: 41,
        durable: 40,
        previous_segment: 6,
        oldest: 3,
        previous_checksum: 5,
    };

    fn batch() -> Batch {
        let mut batch = Batch::new();
        batch.hard_state(1, 2, 3);
        (5..8).for_each(|index| batch.entry(1, index, 2, &[&[7; 20]]));
        batch.truncate(2, 9);
        batch.entry(2, 9, 4, &[b"nine"]);
        batch
    }

    /// A segment with one frame in it.
    fn segment(batch: &Batch, mirror: Mirror) -> Vec<u8> {
        let bytes = frame_bytes(batch.directory.len(), batch.payload.len(), mirror);
        let head = Head {
            sequence: 41,
            durable: 40,
            bytes,
            directory_bytes: batch.directory.len(),
            payload_bytes: batch.payload.len(),
            previous: 5,
            offset: FRAMES_START,
            segment: 7,
            oldest: 3,
        };
        let mut segment = vec![0; length(SEGMENT.length)];
        let mut copy = Vec::new();
        head.encode(SEGMENT.salt, &batch.directory, &mut copy);
        let mut put = |at: usize, bytes: &[u8]| segment[at..at + bytes.len()].copy_from_slice(bytes);
        put(head.offset, &copy);
        put(head.payload_offset(), &batch.payload);
        put(head.mirror_offset(), &copy);
        segment
    }

    fn window(segment: Vec<u8>) -> Window {
        Window::new(Box::new(crate::window::Fixed(segment)), length(SEGMENT.length))
    }

    #[test]
    fn a_frame_is_padded_and_its_mirror_keeps_its_distance() {
        for (directory, payload, near, apart) in [
            (0, 0, 1, 2),
            (40, 100, 1, 2),
            (40, 4096, 2, 2),
            (4000, 40, 2, 2),
            (5000, 0, 3, 4),
            (40, 9000, 3, 3),
        ] {
            let blocks = |mirror| frame_bytes(directory, payload, mirror) / BLOCK;
            assert_eq!((blocks(Mirror::Near), blocks(Mirror::Apart)), (near, apart), "{directory} {payload}");
        }
    }

    #[test]
    fn an_intact_frame_round_trips_with_its_position() {
        for mirror in [Mirror::Near, Mirror::Apart] {
            let mut window = window(segment(&batch(), mirror));
            let copy =
                whole_frame(&mut window, FRAMES_START, &SEGMENT, 41, 5, &mut Stride::default()).unwrap();
            assert_eq!(copy.directory, batch().directory);
            let mirror = copy.head.mirror_offset();
            assert_eq!(copy_at(&mut window, mirror, &SEGMENT).unwrap().head.offset, FRAMES_START);
            let at =
                whole_frame(&mut window, FRAMES_START, &SEGMENT, 42, 5, &mut Stride::default()).unwrap_err();
            assert_eq!(at.what, "sequence of frame");
            let other = SegmentHeader { salt: SEGMENT.salt ^ 1, ..SEGMENT };
            let found =
                whole_frame(&mut window, FRAMES_START, &other, 41, 5, &mut Stride::default()).unwrap_err();
            assert_eq!(found.what, "checksum of frame");
        }
    }

    #[test]
    fn every_flipped_bit_outside_the_padding_is_detected() {
        let whole = segment(&batch(), Mirror::Near);
        let used = HEAD_BYTES + batch().directory.len() + batch().payload.len();
        for bit in (0..8 * BLOCK).step_by(if cfg!(miri) { 3_001 } else { 1 }) {
            let mut flipped = whole.clone();
            flipped[FRAMES_START + bit / 8] ^= 1 << (bit % 8);
            let mut window = window(flipped);
            let read = whole_frame(&mut window, FRAMES_START, &SEGMENT, 41, 5, &mut Stride::default());
            assert_eq!(read.is_err(), bit / 8 < used, "bit {bit}");
            // The frame's identity always survives.
            assert_eq!(
                look_for_frames(&mut window, FRAMES_START, &SEGMENT)[&41].directory,
                batch().directory
            );
        }
    }

    #[test]
    fn of_two_intact_but_different_copies_the_one_at_the_position_is_used() {
        let mut other = batch();
        other.entry(9, 1, 1, &[b"of another hand"]);
        let (ours, theirs) = (segment(&batch(), Mirror::Near), segment(&other, Mirror::Near));
        // Move the frame up one block, and put a copy of another frame with the same number and position
        // before it.
        let moved = |segment: &[u8], payload: usize, directory: &[u8]| {
            let head =
                Head { offset: FRAMES_START + BLOCK, ..Head::decode(&segment[FRAMES_START..]).unwrap() };
            assert_eq!((head.payload_bytes, head.directory_bytes), (payload, directory.len()));
            let mut copy = Vec::new();
            head.encode(SEGMENT.salt, directory, &mut copy);
            copy
        };
        let head = moved(&ours, batch().payload.len(), &batch().directory);
        let foreign = moved(&theirs, other.payload.len(), &other.directory);
        let mut both = vec![0; length(SEGMENT.length)];
        both[FRAMES_START..][..foreign.len()].copy_from_slice(&foreign);
        both[FRAMES_START + BLOCK..][..head.len()].copy_from_slice(&head);
        let found = look_for_frames(&mut window(both), FRAMES_START, &SEGMENT);
        assert_eq!(found[&41].at, FRAMES_START + BLOCK);
        assert_eq!(found[&41].directory, batch().directory);
    }

    proptest! {
        // Under Miri each case takes seconds.
        #![proptest_config(ProptestConfig::with_cases(if cfg!(miri) { 2 } else { 256 }))]

        #[test]
        fn no_bytes_make_the_parser_panic(
            noise in prop::collection::vec(any::<u8>(), 0..600),
            at in 0usize..300,
            seal in any::<bool>(),
        ) {
            // Overwrite a valid head and directory and fix up the checksum, as a faulty writer might.
            let mut copy = segment(&batch(), Mirror::Near)[FRAMES_START..FRAMES_START + BLOCK].to_vec();
            let end = (at + noise.len()).min(copy.len());
            copy[at..end].copy_from_slice(&noise[..end - at]);
            if seal {
                copy[..4].copy_from_slice(&MAGIC);
                if let Some(whole) = copy_bytes(&copy, &SEGMENT).and_then(|end| copy.get(..end)) {
                    let sum = checksum(SEGMENT.salt, whole);
                    put_u32(&mut copy, 4, sum);
                }
            }
            let decoded = decode(&copy, &SEGMENT);
            if let Ok(copy) = decoded {
                prop_assert!(copy.head.offset + copy.head.bytes <= length(SEGMENT.length));
            }
            let mut bytes = vec![0; length(SEGMENT.length)];
            bytes[FRAMES_START..FRAMES_START + BLOCK].copy_from_slice(&copy[..BLOCK]);
            let mut replay = crate::replay::Replay::default();
            replay.segment(&mut window(bytes), &SEGMENT, crate::replay::Until::Proven(43));
            replay.finish();
        }
    }
}
