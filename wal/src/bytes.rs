//! Little-endian integers in byte slices. An out-of-range read returns `None`.

/// The number at `at`, if its four bytes are there.
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|word| u32::from_le_bytes(*word))
}

/// The number at `at`, if its eight bytes are there.
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().map(|word| u64::from_le_bytes(*word))
}

/// Overwrites the four bytes at `at`.
pub(crate) fn put_u32(bytes: &mut [u8], at: usize, value: u32) {
    bytes[at..at + 4].copy_from_slice(&value.to_le_bytes());
}

/// Overwrites the eight bytes at `at`.
pub(crate) fn put_u64(bytes: &mut [u8], at: usize, value: u64) {
    bytes[at..at + 8].copy_from_slice(&value.to_le_bytes());
}

/// Narrows a length within a segment to its on-disk type.
pub(crate) fn word(length: usize) -> u32 {
    u32::try_from(length).expect("lengths within a segment are below 1 GiB")
}

/// Converts an on-disk length or offset. Saturates, so that an overflow fails every bounds check.
pub(crate) fn length(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Yields `count` zeros in slices.
pub(crate) fn zeros<'a>(count: usize) -> impl Iterator<Item = &'a [u8]> {
    (0..count).step_by(ZEROS.len()).map(move |done| &ZEROS[..ZEROS.len().min(count - done)])
}

/// Whether a slice of at most 4 KiB is all zeros.
pub(crate) fn is_zero(block: &[u8]) -> bool {
    ZEROS.starts_with(block)
}

static ZEROS: [u8; 4096] = [0; 4096];
