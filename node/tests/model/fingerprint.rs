//! State equivalence with symmetry reduction: a hash of the `Debug` text under each permutation of the three
//! ids.
//!
//! The text includes every field of `Raft`, so new fields count automatically. These are excluded:
//!
//! * `config` and `memberships`, which are constant here.
//! * `has_replied`, which only membership changes and leadership transfers read.
//! * `ticket`, since writes complete in order.
//! * `waiting_ticks`, `behind_ticks`, `peer_ticks`, `latency`, `patience`, `now`, `lease` and `since_promise`,
//!   since disk stalls and leases are off.
//! * `since_fetch_ticks`, `idle_ticks`, `rng`, `timeout` and `elapsed`, since any timer may fire at any time.
//!   `since_leader` is reduced to whether it is within the election timeout.
//!
//! Structs, maps and sets hash as sums, so their order is irrelevant. A state's hash is the minimum over the
//! six permutations. With 64 bits, ten million states collide with a probability of 1 in 400,000.

use std::fmt::Debug;

/// One hash for each permutation of the member ids.
pub type Fingerprint = [u64; 6];

/// Permutation `p` maps the member with index `i` to `PERMUTATIONS[p][i]`.
pub const PERMUTATIONS: [[u8; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

const IGNORED: [&[u8]; 18] = [
    b"config",
    b"memberships",
    b"membership",
    b"has_replied",
    b"ticket",
    b"rng",
    b"timeout",
    b"elapsed",
    b"waiting_ticks",
    b"behind_ticks",
    b"peer_ticks",
    b"latency",
    b"patience",
    b"now",
    b"lease",
    b"since_promise",
    b"since_fetch_ticks",
    b"idle_ticks",
];

/// Hashes the `Debug` text of a value. Leader stickiness expires after `election_ticks`.
pub fn fingerprint(value: &impl Debug, election_ticks: u64) -> Fingerprint {
    let text = format!("{value:?}");
    let mut reader = Reader { text: text.as_bytes(), at: 0, election_ticks };
    let fingerprint = reader.value().unwrap_or_default();
    assert!(reader.at == text.len(), "parsing stopped at byte {} of {text}", reader.at);
    fingerprint
}

/// Extracts a numeric field from `Debug` text.
pub fn field(text: &str, name: &str) -> Option<u64> {
    let rest = &text[text.find(name)? + name.len()..];
    rest.split([',', ' ', '}']).find(|word| !word.is_empty())?.parse().ok()
}

/// Combines fingerprints regardless of their order.
pub fn sum(parts: impl Iterator<Item = Fingerprint>) -> Fingerprint {
    parts.fold([0; 6], plus)
}

fn plus(sum: Fingerprint, part: Fingerprint) -> Fingerprint {
    std::array::from_fn(|permutation| sum[permutation].wrapping_add(spread(part[permutation])))
}

/// Combines two fingerprints in order.
pub fn sequence(first: Fingerprint, second: Fingerprint) -> Fingerprint {
    // Unrolled, here and below, because the search spends its time here and tests are barely optimised.
    let ([a, b, c, d, e, f], [u, v, w, x, y, z]) = (first, second);
    [mix(a, u), mix(b, v), mix(c, w), mix(d, x), mix(e, y), mix(f, z)]
}

/// Binds a fingerprint to the member with this index.
pub fn of_member(index: usize, fingerprint: Fingerprint) -> Fingerprint {
    std::array::from_fn(|permutation| {
        mix(u64::from(PERMUTATIONS[permutation][index]) + 1, fingerprint[permutation])
    })
}

struct Reader<'a> {
    text: &'a [u8],
    at: usize,
    election_ticks: u64,
}

impl Reader<'_> {
    /// Hashes the next value, or returns `None` for an ignored field.
    fn value(&mut self) -> Option<Fingerprint> {
        let mut fingerprint = [0; 6];
        let mut since_leader = false;
        while let Some(&byte) = self.text.get(self.at) {
            match byte {
                b',' | b')' | b']' | b'}' => break,
                b' ' => self.at += 1,
                b'(' | b'[' | b'{' => {
                    self.at += 1;
                    fingerprint = sequence(fingerprint, self.group(byte));
                }
                b':' => {
                    self.at += 1;
                    fingerprint = sequence(fingerprint, [u64::from(byte); 6]);
                }
                _ => {
                    let from = self.at;
                    self.skip_word();
                    let word = &self.text[from..self.at];
                    if self.text.get(self.at) == Some(&b':') && IGNORED.contains(&word) {
                        self.skip();
                        return None;
                    }
                    let part = if since_leader { self.stickiness(word) } else { name(word) };
                    since_leader |= word == b"since_leader";
                    fingerprint = sequence(fingerprint, part);
                }
            }
        }
        Some(fingerprint)
    }

    /// Hashes up to the closing bracket: as a sum within braces, and as a sequence otherwise.
    fn group(&mut self, open: u8) -> Fingerprint {
        let mut fingerprint = [u64::from(open); 6];
        loop {
            match self.text.get(self.at) {
                Some(b',' | b' ') => self.at += 1,
                Some(b')' | b']' | b'}') => {
                    self.at += 1;
                    return fingerprint;
                }
                Some(_) => {
                    let Some(part) = self.value() else { continue };
                    fingerprint =
                        if open == b'{' { plus(fingerprint, part) } else { sequence(fingerprint, part) };
                }
                None => panic!("unclosed bracket"),
            }
        }
    }

    fn skip_word(&mut self) {
        while let Some(byte) = self.text.get(self.at) {
            if let b' ' | b',' | b':' | b'(' | b')' | b'[' | b']' | b'{' | b'}' = byte {
                return;
            }
            self.at += 1;
        }
    }

    /// Reduces `since_leader` to whether leader stickiness applies.
    fn stickiness(&self, ticks: &[u8]) -> Fingerprint {
        let ticks = std::str::from_utf8(ticks).ok().and_then(|ticks| ticks.parse::<u64>().ok());
        [u64::from(ticks.expect("a number of ticks") < self.election_ticks); 6]
    }

    /// Skips the rest of the current value.
    fn skip(&mut self) {
        let mut depth = 0_u32;
        while let Some(byte) = self.text.get(self.at) {
            match byte {
                b'(' | b'[' | b'{' => depth += 1,
                b')' | b']' | b'}' | b',' if depth == 0 => return,
                b')' | b']' | b'}' => depth -= 1,
                _ => {}
            }
            self.at += 1;
        }
    }
}

/// Hashes a word. A member id hashes differently under each permutation.
fn name(word: &[u8]) -> Fingerprint {
    if let [b'n', digit @ b'1'..=b'3'] = word {
        let index = usize::from(digit - b'1');
        return of_member(index, [0; 6]);
    }
    let mut hash = 7;
    for &byte in word {
        hash = mix(hash, u64::from(byte));
    }
    [hash; 6]
}

fn mix(hash: u64, more: u64) -> u64 {
    (hash.rotate_left(5) ^ more).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// The `splitmix64` finalizer, which keeps sums of similar values from colliding.
fn spread(hash: u64) -> u64 {
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Debug)]
    #[expect(dead_code, reason = "read by Debug")]
    struct Sample {
        ticket: u64,
        since_leader: u32,
        peers: BTreeMap<&'static str, Vec<u8>>,
    }

    /// Returns the canonical hash. Quotes are removed so that the names look like node ids.
    fn canonical(ticket: u64, since_leader: u32, peers: [(&'static str, &[u8]); 2]) -> u64 {
        let peers = peers.into_iter().map(|(name, list)| (name, list.to_vec())).collect();
        let text = format!("{:?}", Sample { ticket, since_leader, peers }).replace('"', "");
        fingerprint(&format_args!("{text}"), 10).into_iter().min().unwrap_or(0)
    }

    #[test]
    fn the_hash_depends_on_everything_but_ids_and_ignored_fields() {
        let one = canonical(1, 3, [("n1", &[1, 2]), ("n2", &[])]);
        assert_eq!(one, canonical(7, 9, [("n3", &[1, 2]), ("n1", &[])]), "only ids, ticket and ticks differ");
        for other in [
            canonical(1, 10, [("n1", &[1, 2]), ("n2", &[])]),
            canonical(1, 3, [("n1", &[2, 1]), ("n2", &[])]),
            canonical(1, 3, [("n1", &[1, 2]), ("n2", &[0])]),
            canonical(1, 3, [("n1", &[]), ("n1", &[1, 2])]),
        ] {
            assert_ne!(one, other);
        }
    }
}
