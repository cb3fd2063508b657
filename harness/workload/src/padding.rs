//! Large values that take little space in the history.
//!
//! The history holds a token such as `c3-17+65536`. The system gets 65,536 bytes that start with the token and
//! follow from it, and a read of exactly those bytes is recorded as the token again. Any other bytes are
//! recorded as a value that nobody wrote.
//!
//! The bytes are random letters, because a server that compresses a value would otherwise store a small one.

use std::sync::LazyLock;

use ordeal_history::{Answer, Call};
use ordeal_system::op::{Completion, Op};
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::Context;

const PREFIX: &str = "large";
const BYTES_MAX: usize = ordeal_plan::SIZE_KB_MAX << 10;
/// Any token fits into this many bytes.
const BYTES_MIN: usize = 48;
const BLOCK_BYTES: usize = 1_009;

/// The letters from which all values are cut, which is far quicker than drawing each. Stored disk images depend on them.
static LETTERS: LazyLock<String> = LazyLock::new(|| {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut bytes = vec![0; 2 * BYTES_MAX];
    Pcg64Mcg::seed_from_u64(0).fill_bytes(&mut bytes);
    for byte in &mut bytes {
        *byte = ALPHABET[*byte as usize % ALPHABET.len()];
    }
    String::from_utf8(bytes).expect("letters are UTF-8")
});

#[derive(Clone, Copy)]
enum Filling {
    Random,
    /// One block over and over, as in the disk images that earlier releases stored.
    Repeated,
}

/// Returns the name of a key whose values are padded.
pub(super) fn key(number: u64) -> String {
    format!("{PREFIX}{number}")
}

/// Returns the token of a value of up to `size_kb`, or else of any order of magnitude.
pub(super) fn token(value: &str, size_kb: Option<usize>, context: &mut Context<'_>) -> String {
    let bytes_max = size_kb.map_or_else(|| BYTES_MAX >> context.below(12), |size_kb| size_kb << 10);
    format!("{value}+{}", context.rng.random_range(bytes_max / 2..=bytes_max))
}

/// Returns the operation to send in place of `op`, if that writes a token.
pub(super) fn expand(op: &Op) -> Option<Op> {
    let Call::Write(token) = op.call().filter(|_| op.key_str().starts_with(PREFIX))? else { return None };
    Some(Op::of_call(op.key_str(), Call::Write(padded(token, Filling::Random)?.into())))
}

/// Replaces the value that `op` has read by its token.
pub(super) fn compact(op: &Op, completion: &mut Completion) {
    let Completion::Answered(Answer::Value(Some(value)), _) = completion else { return };
    if !op.key_str().starts_with(PREFIX) || (value.len() < BYTES_MIN && !value.contains('+')) {
        return;
    }
    let token: String = value.chars().take(BYTES_MIN).take_while(|letter| *letter != ' ').collect();
    let expected = padded(&token, Filling::Random).unwrap_or_default();
    if expected == value.as_str() || padded(&token, Filling::Repeated).as_deref() == Some(value.as_str()) {
        *value = token.into();
        return;
    }
    let same = expected.bytes().zip(value.bytes()).take_while(|(one, other)| one == other).count();
    *value = format!("{token} (corrupt: {} bytes, which differ at offset {same})", value.len()).into();
}

fn padded(token: &str, filling: Filling) -> Option<String> {
    let bytes = token.split_once('+')?.1.parse().ok().filter(|it| (BYTES_MIN..=BYTES_MAX).contains(it))?;
    let seed = token.bytes().fold(0u64, |seed, byte| seed.wrapping_mul(31).wrapping_add(byte.into()));
    let mut rng = Pcg64Mcg::seed_from_u64(seed);
    let letters: &str = match filling {
        Filling::Random => &LETTERS[rng.random_range(0..BYTES_MAX - BLOCK_BYTES)..],
        Filling::Repeated => &String::from_iter((0..BLOCK_BYTES).map(|_| rng.random_range('a'..='z'))),
    };
    let mut value = format!("{token} ");
    let mut start = 0;
    while value.len() < bytes {
        // Each block starts with its offset, so that blocks cannot be swapped unnoticed.
        value += &value.len().to_string();
        value += &letters[start..start + BLOCK_BYTES];
        start = (start + BLOCK_BYTES) % letters.len();
    }
    value.truncate(bytes);
    Some(value)
}

#[cfg(test)]
mod tests {
    use ordeal_history::Claim;

    use super::*;

    #[test]
    fn only_the_exact_bytes_are_recorded_as_the_token() {
        let sent = expand(&Op::of_call(&key(0), Call::Write("c1-2+70000".into()))).unwrap();
        let bytes = sent.value.as_str().unwrap();
        assert_eq!(bytes.len(), 70_000);
        let recorded = |value: &str| {
            let mut completion = Completion::Answered(Answer::Value(Some(value.into())), Claim::default());
            compact(&Op::of_call(&key(0), Call::Read), &mut completion);
            let Completion::Answered(Answer::Value(Some(value)), _) = completion else { unreachable!() };
            value.to_string()
        };
        assert_eq!((recorded(bytes).as_str(), recorded("c1-3").as_str()), ("c1-2+70000", "c1-3"));
        assert_eq!(recorded(&padded("c1-2+70000", Filling::Repeated).unwrap()), "c1-2+70000");
        let pieces = std::collections::HashSet::<_>::from_iter(bytes.as_bytes().windows(8));
        assert!(pieces.len() > 69_000, "a compressor finds no repetitions");
        for corrupt in [&bytes[..65_536], &bytes[..10], &format!("{}!", &bytes[..69_999]), &"é".repeat(9_999)]
        {
            assert!(recorded(corrupt).contains("corrupt") && recorded(corrupt).len() < 200);
        }
    }
}
