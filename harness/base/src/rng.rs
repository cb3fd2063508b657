//! Random streams derived from one seed. Each use has its own, so an extra draw in one changes no other.

use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;

/// An independent stream of random numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    /// The kinds, times and targets of faults.
    Faults,
    /// Power failures, and the writes that they lose.
    Power,
    /// Disk faults.
    Disk,
    /// Clock faults.
    Clocks,
    /// Resource limits.
    Resources,
    /// File corruption.
    Damage,
    /// Operations of the client thread with this number.
    Lane(u32),
    /// The id of the cluster.
    Cluster,
    /// The faults of frames in one direction of a proxy.
    Way(u32),
    /// The faults of packets from the first node to the second.
    Link(u32, u32),
    /// The kinds and links of packet faults.
    Packets,
    /// The script of a scenario.
    Script,
    /// The fault kinds of a swarm run, and their frequencies.
    Swarm,
    /// Jitter in the retries of the client with this number.
    Retries(u32),
    /// The cluster size and node settings of an aimed run.
    Settings,
    /// The order of episodes, and the choices within one.
    Episodes,
}

/// Returns the generator of a stream.
#[must_use]
pub fn generator(seed: u64, stream: Stream) -> Pcg64Mcg {
    Pcg64Mcg::seed_from_u64(derive(seed, stream))
}

/// Returns the seed of a stream, for callers that create their own generator.
#[must_use]
pub fn derive(seed: u64, stream: Stream) -> u64 {
    let number = match stream {
        Stream::Faults => 1,
        Stream::Cluster => 2,
        Stream::Script => 3,
        Stream::Swarm => 5,
        Stream::Packets => 4,
        Stream::Link(from, to) => (4 << 32) | u64::from(from) << 16 | u64::from(to),
        Stream::Power => 7,
        Stream::Disk => 8,
        Stream::Clocks => 6,
        Stream::Resources => 9,
        Stream::Damage => 10,
        Stream::Settings => 11,
        Stream::Episodes => 12,
        Stream::Way(way) => (3 << 32) | u64::from(way),
        Stream::Lane(lane) => (1 << 32) | u64::from(lane),
        Stream::Retries(client) => (2 << 32) | u64::from(client),
    };
    // The finaliser of SplitMix64: neighbouring seeds and streams end far apart.
    let mut z = seed.wrapping_add(number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Returns a random seed, for runs without `--seed`.
#[must_use]
pub fn fresh_seed() -> u64 {
    // Six digits are easy to read out, and allow enough distinct runs.
    fresh() % 1_000_000
}

/// Returns a random id for a new cluster.
#[must_use]
pub fn fresh_cluster_id() -> u64 {
    fresh()
}

/// Returns operating-system randomness, through the seed of the standard library's hash maps.
fn fresh() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish()
}
