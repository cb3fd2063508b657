//! The encoding of message bodies. Only this file names bincode, so that it is easy to replace. It is pinned
//! to 2.0.1, because 3.0.0 is an empty tombstone.
//!
//! Decoding treats input as untrusted: it never panics, allocates at most 32 times [`DECODE_BYTES_MAX`],
//! and rejects trailing bytes.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::frame::FRAME_BYTES_MAX;

/// The limit on the strings and numbers of a decoded value, equal to the largest frame. Numbers, lengths and
/// enum tags count at their full width. The memory of lists and maps is not counted.
///
/// It still bounds that memory. A list grows only as its elements are decoded, and no element of the protocol's
/// types takes more than 16 times what it counts towards this limit. Spare capacity can double that.
pub const DECODE_BYTES_MAX: usize = FRAME_BYTES_MAX;

/// A body that does not decode to the type that its kind names.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end early, hold an unknown variant, or break a limit.
    #[error("body of {bytes} bytes does not decode: {reason}")]
    Malformed {
        /// Length of the body.
        bytes: usize,
        /// The decoder's message.
        reason: String,
    },
    /// A value decoded, but bytes follow it.
    #[error("{left} bytes left over after a body of {bytes} bytes")]
    LeftOver {
        /// Length of the body.
        bytes: usize,
        /// How many bytes follow the value.
        left: usize,
    },
}

/// Encodes a body.
///
/// # Panics
/// If the type is unsupported, such as a map of unknown length. The protocol's types never are.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, config()).expect("our message types always encode")
}

/// Like [`encode`], appending to `bytes`.
///
/// # Panics
/// As [`encode`].
pub fn encode_into<T: Serialize + ?Sized>(value: &T, bytes: &mut Vec<u8>) {
    bincode::serde::encode_into_std_write(value, bytes, config()).expect("our message types always encode");
}

/// Decodes a body, all of it.
///
/// # Errors
/// [`DecodeError`] when the bytes are not exactly one value of the type.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_all(bytes)
}

fn decode_all<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    match decode_front(bytes)? {
        (value, []) => Ok(value),
        (_, rest) => Err(DecodeError::LeftOver { bytes: bytes.len(), left: rest.len() }),
    }
}

/// Decodes a value from the front of `bytes`, possibly borrowing, and returns the rest.
///
/// # Errors
/// [`DecodeError::Malformed`] if the value is invalid.
pub fn decode_front<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), DecodeError> {
    let (value, used) = bincode::serde::borrow_decode_from_slice(bytes, config())
        .map_err(|error| DecodeError::Malformed { bytes: bytes.len(), reason: error.to_string() })?;
    Ok((value, &bytes[used..]))
}

/// Appends a length-prefixed record: `length u32 | value`, little-endian.
///
/// # Panics
/// As [`encode`], and if the value takes 4 GiB or more.
pub fn encode_record_into<T: Serialize + ?Sized>(value: &T, bytes: &mut Vec<u8>) {
    let start = bytes.len();
    bytes.extend_from_slice(&[0; 4]);
    encode_into(value, bytes);
    let length = u32::try_from(bytes.len() - start - 4).expect("a record's length fits 32 bits");
    bytes[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// Decodes a record written by [`encode_record_into`] and returns the rest, or `None` if it is truncated.
///
/// # Errors
/// As [`decode`].
pub fn decode_record_front<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<Option<(T, &'a [u8])>, DecodeError> {
    let Some((length, rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
    match rest.split_at_checked(u32::from_le_bytes(*length) as usize) {
        Some((record, rest)) => Ok(Some((decode_all(record)?, rest))),
        None => Ok(None),
    }
}

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<DECODE_BYTES_MAX>()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The memory of the longest list of `element` that decodes.
    fn densest<T: Serialize + DeserializeOwned>(element: &T) -> usize {
        let element = encode(element);
        let list = |count: usize| [encode(&count), element.repeat(count)].concat();
        let mut counts = (10..=22).rev().map(|power| (1 << power) + 1);
        let decoded: Vec<T> =
            counts.find_map(|count| decode(&list(count)).ok()).expect("a short list decodes");
        decoded.capacity() * size_of::<T>()
    }

    #[test]
    fn lists_of_empty_elements_exceed_the_decode_limit_but_not_the_allocation_bound() {
        use crate::wire::txn::{TxnOp, TxnResult};
        for bytes in [densest(&TxnOp::Get { key: Vec::new() }), densest(&TxnResult::Value(None))] {
            assert!(DECODE_BYTES_MAX < bytes && bytes <= 32 * DECODE_BYTES_MAX, "{bytes}");
        }
    }

    #[test]
    fn values_round_trip() {
        let value = (7u64, Some(vec![1u8, 2, 3]), "text".to_owned());
        assert_eq!(decode(&encode(&value)), Ok(value));
    }

    #[test]
    fn encoding_appends_to_the_buffer() {
        let (value, mut bytes) = ((1u8, "text".to_owned()), vec![7, 8]);
        encode_into(&value, &mut bytes);
        assert_eq!(bytes, [&[7, 8], encode(&value).as_slice()].concat());
    }

    #[test]
    fn records_decode_in_sequence_and_a_truncated_one_is_incomplete() {
        let mut bytes = Vec::new();
        ["one", "two"].iter().for_each(|value| encode_record_into(value, &mut bytes));
        let (one, rest) = decode_record_front::<String>(&bytes).expect("it decodes").expect("it is whole");
        assert_eq!((one.as_str(), rest.len()), ("one", bytes.len() / 2));
        for cut in 0..rest.len() {
            assert_eq!(decode_record_front::<String>(&rest[..cut]), Ok(None), "cut at {cut}");
        }
        assert!(decode_record_front::<(String, u8)>(rest).is_err());
    }

    #[test]
    fn truncated_and_trailing_bytes_are_errors() {
        let bytes = encode(&(7u64, Some(vec![1u8, 2, 3]), "text".to_owned()));
        for cut in 0..bytes.len() {
            assert!(decode::<(u64, Option<Vec<u8>>, String)>(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        let mut longer = bytes;
        longer.push(0);
        assert!(matches!(
            decode::<(u64, Option<Vec<u8>>, String)>(&longer),
            Err(DecodeError::LeftOver { left: 1, .. })
        ));
    }

    #[test]
    fn a_huge_length_allocates_nothing() {
        let huge = encode(&u64::MAX);
        assert!(decode::<Vec<u8>>(&huge).is_err());
    }
}
