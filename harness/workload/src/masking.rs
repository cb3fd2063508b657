//! Masks the values of a history without changing its verdict.
//!
//! A checker compares values, and adds numbers. So a secret is replaced either everywhere or nowhere, and its first
//! appearance decides. One that a built-in workload sends first is only that workload's word, such as `append`, and stays.
//! One that a system or a generator brings is replaced, also where a later request repeats it. A value that is just a
//! small number always stays, because it may be a sum.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Mutex;

use ordeal_base::threads::Lock;
use ordeal_history::models::{OpResult, Test, TxnOp};
use ordeal_history::{Answer, Call, Value};
use ordeal_output::secrets::{self, Secret};

/// The source of each secret that has appeared. All histories of a process agree on it, since one may continue another.
static FIRST_SOURCES: Mutex<BTreeMap<Vec<u8>, Source>> = Mutex::new(BTreeMap::new());

/// The author of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Own,
    Foreign,
}

/// Takes a stored history that is to be continued. What it has in plain must stay so.
pub fn note_recorded(history: &str) {
    text(history, Source::Own);
}

pub(crate) fn text(text: &str, source: Source) -> Cow<'_, str> {
    secrets::mask_if(text, |secret| is_hidden(secret, text, source))
}

pub(crate) fn json(json: &str, source: Source) -> Cow<'_, str> {
    secrets::mask_json(json, |secret, value| is_hidden(secret, value, source))
}

pub(crate) fn call(call: &Call, source: Source) -> Call {
    let mut call = call.clone();
    match &mut call {
        Call::Read | Call::Delete => {}
        Call::Write(value) | Call::Append(value) => mask([value], source),
        Call::Cas { expected, new } => mask(expected.iter_mut().chain([new]), source),
        Call::Txn(txn) => {
            for compare in &mut txn.compares {
                mask([&mut compare.key], source);
                if let Test::Is(value) | Test::IsNot(value) = &mut compare.test {
                    mask(value, source);
                }
            }
            for op in txn.then.iter_mut().chain(&mut txn.or_else) {
                match op {
                    TxnOp::Get(key) | TxnOp::Delete(key) => mask([key], source),
                    TxnOp::Put(key, value) | TxnOp::Append(key, value) => mask([key, value], source),
                }
            }
        }
    }
    call
}

pub(crate) fn answer(answer: &mut Answer) {
    match answer {
        Answer::Value(value) | Answer::CasFailed(value) => mask(value, Source::Foreign),
        Answer::Txn(txn) => {
            for result in &mut txn.results {
                if let OpResult::Value(Some((value, _))) = result {
                    mask([value], Source::Foreign);
                }
            }
        }
        Answer::Done | Answer::CasDone | Answer::CasFailedAbsent => {}
    }
}

/// Masks a part of an operation outside a history.
pub fn masked(value: &serde_json::Value) -> serde_json::Value {
    serde_json::from_str(&json(&value.to_string(), Source::Foreign)).expect("masking keeps JSON valid")
}

pub(crate) fn restored(value: &serde_json::Value) -> serde_json::Value {
    match secrets::restore_json(&value.to_string()) {
        Cow::Borrowed(_) => value.clone(),
        Cow::Owned(json) => serde_json::from_str(&json).expect("restoring keeps JSON valid"),
    }
}

fn mask<'a>(values: impl IntoIterator<Item = &'a mut Value>, source: Source) {
    for value in values {
        if let Cow::Owned(masked) = text(value, source) {
            *value = masked.into();
        }
    }
}

fn is_hidden(secret: &Secret, value: &str, source: Source) -> bool {
    let may_be_computed = secret.is_small_number() && value.trim().parse::<f64>().is_ok();
    !may_be_computed
        && *FIRST_SOURCES.locked().entry(secret.value.clone()).or_insert(source) == Source::Foreign
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_replaced_everywhere_or_nowhere() {
        secrets::mark(|marks| {
            for value in ["c91-1709", "Hi5-returned", "7391", "73916482054"] {
                marks.secret("A", value);
            }
        });
        let is_plain = |value: &str, source| json(value, source) == value;
        assert!(is_plain(r#""c91-1709""#, Source::Own) && is_plain(r#"["c91-1709"]"#, Source::Foreign));
        assert!(
            !is_plain(r#""Hi5-returned""#, Source::Foreign) && !is_plain(r#""Hi5-returned""#, Source::Own)
        );
        assert!(is_plain(r#"[7391, "-7391", 173916482054]"#, Source::Foreign));
        assert!(!is_plain(r#""pin 7391""#, Source::Foreign));

        let value = serde_json::json!({"Hi5-returned": [73_916_482_054_u64, "is 73916482054"]});
        let masked = masked(&value);
        let (key, list) = masked.as_object().unwrap().iter().next().unwrap();
        assert!(key.starts_with("ORDEAL_SECRET_A_") && list[0].is_u64(), "{masked}");
        assert!(!masked.to_string().contains("73916482054"), "{masked}");
        assert_eq!(restored(&masked), value);
    }
}
