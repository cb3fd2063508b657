//! Segment sizes and reserved space.

use crate::Options;
use crate::batch::Batch;
use crate::bytes::length;
use crate::error::WalError;
use crate::frame::{Mirror, frame_bytes};
use crate::layout::{BLOCK, FRAMES_START, SEGMENT_BYTES_RANGE};

/// The segment size for `batches` plus a frame of `needed` bytes. Fails above the maximum, which recovery
/// would treat as corruption.
pub(crate) fn required_length(batches: &[Batch], needed: usize) -> Result<u64, WalError> {
    let of = |batch: &Batch| frame_bytes(batch.directory.len(), batch.payload.len(), Mirror::Apart);
    let used = (FRAMES_START + needed + batches.iter().map(of).sum::<usize>()) as u64;
    let (least, most) = SEGMENT_BYTES_RANGE;
    if used + reserve(most) as u64 > most {
        return Err(WalError::TooLarge { bytes: length(used) });
    }
    // The reserve is at most a sixteenth, or two blocks.
    Ok((used + used / 8 + 2 * BLOCK as u64).next_multiple_of(BLOCK as u64).clamp(least, most))
}

/// Bytes at the end of a segment that entries leave free.
pub(crate) fn reserve(segment_bytes: u64) -> usize {
    let most = 16; // two blocks a vote: for some elections, until there is space again
    (length(segment_bytes) / 16 / BLOCK).clamp(2, most) * BLOCK
}

pub(crate) fn within_range(options: Options) -> Options {
    let (least, most) = SEGMENT_BYTES_RANGE;
    let fit = |bytes: u64| bytes.clamp(least, most).next_multiple_of(BLOCK as u64);
    let first = fit(options.segment_bytes_first);
    Options {
        segment_bytes_first: first,
        segment_bytes_max: fit(options.segment_bytes_max).max(first),
        ..options
    }
}

pub(crate) fn twice(length: u64, options: &Options) -> u64 {
    (2 * length).min(options.segment_bytes_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_segment_exceeds_the_length_that_recovery_accepts() {
        let most = length(SEGMENT_BYTES_RANGE.1);
        // Checks the segment length chosen for `needed` bytes.
        let check = |needed: usize, expected: Option<usize>| {
            assert_eq!(required_length(&[], needed).ok().map(length), expected, "{needed}");
        };
        check(0, Some(8 * BLOCK));
        check(80 * BLOCK, Some(95 * BLOCK)); // 82 with the headers, an eighth of that, two blocks
        check(most - 32 * BLOCK, Some(most));
        check(most - FRAMES_START - 16 * BLOCK, Some(most));
        check(most - FRAMES_START - 15 * BLOCK, None);
        check(2 * most, None);
    }
}
