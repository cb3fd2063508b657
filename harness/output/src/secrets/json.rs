//! Masks and restores the strings and numbers of a JSON text. The rest keeps its order and its digits.

use std::borrow::Cow;
use std::sync::LazyLock;

use ordeal_base::threads::Lock;
use regex_lite::{Captures, Regex};

use super::placeholder::ID_DIGITS;
use super::{REGISTRY, Secret, mask_if, matcher, names_in, restore};

/// A number must stay one, so its placeholder is this digit and the id.
const NUMBER_PREFIX: &str = "9";

static SCALAR: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#""(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*"#).expect("the pattern is valid"));

/// Masks the secrets that `hides` selects, given the string or the number that has them. All of a number must be a secret.
pub fn mask_json(json: &str, mut hides: impl FnMut(&Secret, &str) -> bool) -> Cow<'_, str> {
    if matcher().find(json.as_bytes()).is_empty() {
        return Cow::Borrowed(json);
    }
    change_scalars(json, |scalar, is_string| {
        let masked = mask_if(scalar, |secret| {
            (is_string || secret.value == scalar.as_bytes()) && hides(secret, scalar)
        });
        if is_string || masked == scalar {
            return masked.into_owned();
        }
        format!("{NUMBER_PREFIX}{}", &masked[masked.len() - ID_DIGITS..])
    })
}

/// Undoes [`mask_json`], for a program that computes with the values.
pub fn restore_json(json: &str) -> Cow<'_, str> {
    let has_id = REGISTRY.locked().replaced.keys().any(|id| json.contains(id));
    if !has_id && names_in(json.as_bytes()).is_empty() {
        return Cow::Borrowed(json);
    }
    change_scalars(json, |scalar, is_string| {
        if !is_string
            && let Some(id) = scalar.strip_prefix(NUMBER_PREFIX)
            && let Some(digits) = REGISTRY.locked().replaced.get(id)
            && digits.iter().all(u8::is_ascii_digit)
        {
            return String::from_utf8_lossy(digits).into_owned();
        }
        restore(scalar).into_owned()
    })
}

fn change_scalars(json: &str, mut change: impl FnMut(&str, bool) -> String) -> Cow<'_, str> {
    SCALAR.replace_all(json, |found: &Captures<'_>| match serde_json::from_str::<String>(&found[0]) {
        Ok(text) => match change(&text, true) {
            changed if changed == text => found[0].to_owned(),
            changed => serde_json::Value::from(changed).to_string(),
        },
        Err(_) => change(&found[0], false),
    })
}
