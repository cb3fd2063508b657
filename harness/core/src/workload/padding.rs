//! Large values that take little space in the history.
//!
//! The history holds a token such as `c3-17+65536`. The system gets 65,536 bytes that start with the token and
//! follow from it, and a read of exactly those bytes is recorded as the token again. Any other bytes are
//! recorded as a value that nobody wrote.

use ordeal_history::{Answer, Call};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::Context;
use crate::op::{Completion, Op};

const PREFIX: &str = "large";
/// Below the request limits of etcd, NATS and ZooKeeper, even in base64.
const BYTES_MAX: usize = 400 << 10;
/// Any token fits into this many bytes.
const BYTES_MIN: usize = 48;

/// Returns the name of a key whose values are padded.
pub(super) fn key(number: u64) -> String {
    format!("{PREFIX}{number}")
}

/// Returns the token of a value whose size has a uniform order of magnitude.
pub(super) fn token(value: &str, context: &mut Context<'_>) -> String {
    let bytes_max = BYTES_MAX >> context.below(12);
    format!("{value}+{}", context.rng.random_range(bytes_max / 2..=bytes_max))
}

/// Returns the operation to send in place of `op`, if that writes a token.
pub(super) fn expand(op: &Op) -> Option<Op> {
    let Call::Write(token) = op.call().filter(|_| op.key_str().starts_with(PREFIX))? else { return None };
    Some(Op::of_call(op.key_str(), Call::Write(padded(token)?.into())))
}

/// Replaces the value that `op` has read by its token.
pub(super) fn compact(op: &Op, completion: &mut Completion) {
    let Completion::Answered(Answer::Value(Some(value)), _) = completion else { return };
    if !op.key_str().starts_with(PREFIX) || (value.len() < BYTES_MIN && !value.contains('+')) {
        return;
    }
    let token: String = value.chars().take(BYTES_MIN).take_while(|letter| *letter != ' ').collect();
    let expected = padded(&token).unwrap_or_default();
    if expected == value.as_str() {
        *value = token.into();
        return;
    }
    let same = expected.bytes().zip(value.bytes()).take_while(|(one, other)| one == other).count();
    *value = format!("{token} (corrupt: {} bytes, which differ at offset {same})", value.len()).into();
}

fn padded(token: &str) -> Option<String> {
    let bytes = token.split_once('+')?.1.parse().ok().filter(|it| (BYTES_MIN..=BYTES_MAX).contains(it))?;
    let seed = token.bytes().fold(0u64, |seed, byte| seed.wrapping_mul(31).wrapping_add(byte.into()));
    let mut rng = Pcg64Mcg::seed_from_u64(seed);
    // Each block starts with its offset, so that blocks cannot be swapped unnoticed.
    let block: String = (0..1_009).map(|_| rng.random_range('a'..='z')).collect();
    let mut value = format!("{token} ");
    while value.len() < bytes {
        value += &format!("{}{block}", value.len());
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
        for corrupt in [&bytes[..65_536], &bytes[..10], &format!("{}!", &bytes[..69_999]), &"é".repeat(9_999)]
        {
            assert!(recorded(corrupt).contains("corrupt") && recorded(corrupt).len() < 200);
        }
    }
}
