//! Reads the entries of functions from the unwinder's tables, which survive stripping.
//!
//! Only the encoding that linkers use on x86-64 is known: a signed 32-bit offset.

use std::collections::BTreeSet;

/// The version and the encodings with which linkers begin `.eh_frame_hdr`.
const INDEX_FORMAT: [u8; 4] = [1, 0x1b, 3, 0x3b];
/// `DW_EH_PE_pcrel | DW_EH_PE_sdata4`: an offset from the field's own address.
const RELATIVE_OFFSET: u8 = 0x1b;

/// Reads `.eh_frame_hdr`. After a header, it has two offsets from its own start for each function.
pub(super) fn from_index(section: &[u8], address: u64) -> Option<Vec<u64>> {
    let (words, _) = section.strip_prefix(&INDEX_FORMAT)?.as_chunks();
    let [_frames, count, pairs @ ..] = words else { return None };
    let offsets = pairs.iter().step_by(2).take(u32::from_le_bytes(*count) as usize);
    Some(offsets.map(|offset| address.wrapping_add_signed(i32::from_le_bytes(*offset).into())).collect())
}

/// Reads `.eh_frame`. Each record has a length, and then either 0, if it is a *common information entry* (CIE), or the
/// distance back to its CIE and the address of its function.
pub(super) fn from_frames(section: &[u8], address: u64) -> Option<Vec<u64>> {
    let word = |at: usize| section.get(at..)?.first_chunk().copied();
    let mut plain_cies = BTreeSet::new();
    let mut entries = Vec::new();
    let mut at = 0;
    while let Some(length) = word(at).map(u32::from_le_bytes).filter(|length| *length != 0) {
        let body = section.get(at + 4..at + 4 + length as usize)?;
        let distance = u32::from_le_bytes(*body.first_chunk()?) as usize;
        if distance == 0 {
            if is_plain(&body[4..]) {
                plain_cies.insert(at);
            }
        } else if plain_cies.contains(&(at + 4).checked_sub(distance)?) {
            let field = address.wrapping_add(at as u64 + 8);
            entries.push(field.wrapping_add_signed(i32::from_le_bytes(word(at + 8)?).into()));
        }
        at += 4 + body.len();
    }
    if entries.is_empty() { None } else { Some(entries) }
}

/// Returns whether a CIE is that of ordinary functions with the known encoding. The record of a signal's trampoline,
/// whose letters end in `S`, begins a byte before its code.
fn is_plain(cie: &[u8]) -> bool {
    let Some(letters) = cie.get(1..).and_then(|rest| rest.split(|byte| *byte == 0).next()) else {
        return false;
    };
    // After the version and the letters come two alignments and a register, each in one byte, and the letters' data.
    let Some([length, data @ ..]) = cie.get(1 + letters.len() + 1 + 3..) else { return false };
    let encoding = data.get(..usize::from(*length)).and_then(<[u8]>::last);
    letters.starts_with(b"z") && letters.ends_with(b"R") && encoding == Some(&RELATIVE_OFFSET)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(distance: u32, rest: &[u8]) -> Vec<u8> {
        let length = u32::try_from(4 + rest.len()).unwrap();
        [&length.to_le_bytes()[..], &distance.to_le_bytes(), rest].concat()
    }

    #[test]
    fn frames_give_their_functions_but_not_a_signal_trampoline() {
        let mut section = Vec::new();
        for (cie, offset) in
            [(&b"\x01zR\0\x01\x78\x10\x01\x1b"[..], -100), (b"\x01zRS\0\x01\x78\x10\x01\x1b", -50)]
        {
            let cie = record(0, cie);
            let distance = u32::try_from(cie.len() + 4).unwrap();
            section.extend([cie, record(distance, &i32::to_le_bytes(offset))].concat());
        }
        assert_eq!(from_frames(&section, 1_000), Some(vec![1_000 + 17 + 8 - 100]));
        for length in 0..29 {
            assert_eq!(from_frames(&section[..length], 1_000), None);
        }
    }
}
