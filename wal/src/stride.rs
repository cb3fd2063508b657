//! Verifies many short entries of equal length with one CRC pass. Checksumming 64 bytes takes 20 ns alone but
//! 2 ns as part of a long buffer.
//!
//! A CRC is linear: the register after an entry is `M(r) ^ F(content)`, where `M` is the effect of that many
//! zero bytes, and the entry's stored checksum gives `F(content)`. The expected CRC of a whole run thus
//! follows from one `M` per entry, or four table lookups. `M` is invertible, so any single mismatch is
//! detected. Several could cancel out, with the probability of any 32-bit collision.

use crate::runs::{Items, identity};

/// Longer entries gain nothing.
const BYTES_MAX: usize = 1024;
/// Building tables for a new length costs about this many checksums.
const NEW_FROM: usize = 64;
/// The minimum number of entries worth batching.
const FROM: usize = 8;

/// Tables for a recently common entry length.
#[derive(Debug, Default)]
pub(crate) struct Stride {
    bytes: usize,
    /// The last other length seen and its count, accumulated across runs.
    next_length: (usize, usize),
    /// `M` of each value of each byte of the register.
    tables: Vec<[u32; 256]>,
}

impl Stride {
    /// Whether all entries match their checksums. On `false`, check them individually.
    pub(crate) fn all_intact(
        &mut self,
        (group, first, term): (u64, u64, u64),
        items: Items<'_>,
        contents: &[u8],
    ) -> bool {
        let Some((bytes, _)) = items.iter().next() else { return false };
        let count = items.count();
        let is_supported = (1..=BYTES_MAX).contains(&bytes) && items.iter().all(|(other, _)| other == bytes);
        if !is_supported || !self.is_worthwhile(bytes, count) {
            return false;
        }
        let Some(contents) = contents.get(..count * bytes) else { return false };
        self.set_length(bytes);
        let [a, b, c, d] = self.tables.as_slice() else { return false };
        let mut register = u32::MAX;
        for (index, (_, checksum)) in (first..).zip(items.iter()) {
            let [one, two, three, four] = (register ^ !identity(group, index, term)).to_le_bytes();
            let moved =
                a[usize::from(one)] ^ b[usize::from(two)] ^ c[usize::from(three)] ^ d[usize::from(four)];
            register = moved ^ !checksum;
        }
        crc32fast::hash(contents) == !register
    }

    /// Whether to batch these entries. Builds new tables if necessary.
    fn is_worthwhile(&mut self, bytes: usize, count: usize) -> bool {
        if bytes != self.bytes {
            if self.next_length.0 != bytes {
                self.next_length = (bytes, 0);
            }
            self.next_length.1 += count;
        }
        count >= FROM && (bytes == self.bytes || self.next_length.1 >= NEW_FROM)
    }

    fn set_length(&mut self, bytes: usize) {
        if bytes == self.bytes {
            return;
        }
        self.bytes = bytes;
        let zeros = &[0; BYTES_MAX][..bytes];
        let moved = |register: u32| {
            let mut hasher = crc32fast::Hasher::new_with_initial(!register);
            hasher.update(zeros);
            !hasher.finalize()
        };
        self.tables = vec![[0; 256]; 4];
        for (shift, table) in (0..).step_by(8).zip(&mut self.tables) {
            let bits: [u32; 8] = std::array::from_fn(|bit| moved(1 << (shift + bit)));
            for value in 1..256_usize {
                // Derive from the value without its lowest set bit.
                table[value] = table[value & (value - 1)] ^ bits[value.trailing_zeros() as usize % 8];
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Batch;
    use crate::runs::{RunOp, Runs};

    /// Builds entries of equal length and returns whether a stride finds them intact after `change`.
    fn check(stride: &mut Stride, bytes: usize, count: u8, change: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut batch = Batch::new();
        for index in 0..count {
            batch.entry(7, 40 + u64::from(index), 3, &[&vec![index.wrapping_mul(37) ^ 5; bytes]]);
        }
        change(&mut batch.payload);
        let run = Runs::of(&batch.directory).next().unwrap().unwrap();
        let RunOp::Entries { first, term, items, .. } = run.op else { panic!("entries") };
        stride.all_intact((run.group, first, term), items, &batch.payload)
    }

    #[test]
    fn intact_entries_verify_together_and_any_bit_flip_is_detected() {
        let mut stride = Stride::default();
        // Under Miri a checksum takes 40 µs a byte.
        let lengths: &[usize] = if cfg!(miri) { &[3] } else { &[1, 3, 64, 100, 1024] };
        for &bytes in lengths {
            assert!(check(&mut stride, bytes, 64, |_| {}), "{bytes} bytes");
            assert!(check(&mut stride, bytes, 8, |_| {}), "{bytes} bytes, the tables are there");
            for bit in (0..8 * 64 * bytes).step_by(if cfg!(miri) { 661 } else { 61 }) {
                let flipped = |payload: &mut Vec<u8>| payload[bit / 8] ^= 1 << (bit % 8);
                assert!(!check(&mut stride, bytes, 64, flipped), "{bytes} bytes, bit {bit}");
            }
            let swapped = |payload: &mut Vec<u8>| payload.rotate_left(bytes);
            assert!(!check(&mut stride, bytes, 64, swapped), "{bytes} bytes, each in the slot of another");
        }
    }

    #[test]
    fn short_runs_of_one_length_count_together() {
        let mut stride = Stride::default();
        let accepted = [32; 3].map(|count| check(&mut stride, 64, count, |_| {}));
        assert_eq!(accepted, [false, true, true]);
    }

    #[test]
    fn unsupported_runs_fall_back_to_per_entry_checks() {
        let mut stride = Stride::default();
        assert!(!check(&mut stride, 64, 63, |_| {}), "too few for new tables");
        assert!(cfg!(miri) || !check(&mut stride, 1025, 64, |_| {}), "too long");
        assert!(!check(&mut stride, 0, 64, |_| {}), "empty entries");
        assert!(!check(&mut stride, 64, 64, |payload| payload.truncate(100)), "truncated");
    }
}
