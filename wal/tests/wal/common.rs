//! Shared helpers: small segments, seeded randomness and self-describing entries.

use std::sync::Arc;

use ordeal_wal::media::Memory;
use ordeal_wal::{Options, Recovered, Wal, WalError};

/// Segments of 32 to 64 KiB, so that a few dozen commits cause a rollover.
pub fn options() -> Options {
    Options {
        segment_bytes_first: 32 << 10,
        segment_bytes_max: 64 << 10,
        slack_bytes: 96 << 10,
        ..Options::default()
    }
}

/// Opens a log on an in-memory disk.
pub fn open(disk: &Memory) -> Result<(Wal, Recovered), WalError> {
    Wal::open_on(Arc::new(disk.clone()), options())
}

/// The file name of a segment.
pub fn segment(number: u64) -> String {
    format!("{number:016x}.wal")
}

/// Pseudorandom entry contents, unique to each group, index and term.
pub fn content(group: u64, index: u64, term: u64, bytes: usize) -> Vec<u8> {
    let mut rng = Rng::new(group.wrapping_mul(31) ^ index.wrapping_mul(1009) ^ term.wrapping_mul(100_003));
    let mut content: Vec<u8> = (0..bytes.div_ceil(8)).flat_map(|_| rng.next().to_le_bytes()).collect();
    content.truncate(bytes);
    content
}

/// The number of random cases: `ORDEAL_WAL_CASES` if set, otherwise `usual`.
#[cfg(not(miri))]
pub fn cases(usual: u64) -> u64 {
    let configured = std::env::var("ORDEAL_WAL_CASES").ok();
    configured.map_or(usual, |cases| cases.parse().expect("ORDEAL_WAL_CASES is a number"))
}

/// Selects a smaller test size under Miri, which is a thousand times slower.
pub const fn scaled(usual: usize, under_miri: usize) -> usize {
    if cfg!(miri) { under_miri } else { usual }
}

/// Whether to flip every bit instead of a sample.
#[cfg(not(miri))]
pub fn is_exhaustive() -> bool {
    std::env::var_os("ORDEAL_WAL_WHOLE").is_some()
}

/// A seeded random number generator (splitmix64).
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = self.0;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end.max(1)
    }

    pub fn coin_flip(&mut self) -> bool {
        self.next() & 1 == 0
    }
}

/// Reads a little-endian `u64`.
pub fn number_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("eight bytes"))
}

/// Recomputes the checksum of a modified copy of a frame's head and directory, with its segment's salt.
pub fn seal_frame(copy: &mut [u8], salt: u64) {
    let seed = u32::try_from((salt ^ (salt >> 32)) & 0xffff_ffff).expect("masked");
    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    hasher.update(&copy[8..]);
    copy[4..8].copy_from_slice(&hasher.finalize().to_le_bytes());
}
