//! The names by which users and nights refer to a failure.

use ordeal_output::problem::signature::symptom_of;

/// A short name for a signature (FNV-1a). Configuration files refer to it, so it must never change.
pub fn group_id(signature: &str) -> String {
    let hash = signature
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("{hash:08x}")
}

/// Returns whether `text` is the id of a signature, or all of it.
pub fn is_name_of(text: &str, signature: &str) -> bool {
    let text = text.trim();
    text == signature || text == symptom_of(signature) || text.eq_ignore_ascii_case(&group_id(signature))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_ids_are_fnv_1a() {
        assert_eq!(group_id("foobar"), "bf9cf968");
    }
}
