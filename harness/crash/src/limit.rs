//! Failures that may be due to a call which ext4 supports and the simulated disk does not.

use std::collections::BTreeSet;

use ordeal_output::exit::Explanation;

pub(super) const KIND: &str = "unsupported-call";
pub(super) const HINT: &str = "this is a limit of Ordeal; switch the call off in the program if you can";

/// The error of a program that has made unsupported calls. It makes the verdict `unknown`.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct Limit {
    pub(super) reason: String,
}

/// Turns an error into a [`Limit`] if there were unsupported calls.
pub(super) fn blame(error: anyhow::Error, calls: BTreeSet<&str>) -> anyhow::Error {
    if calls.is_empty() {
        return error;
    }
    let description = Explanation::of(&error).description;
    let lines = Vec::from_iter(description.lines());
    Limit { reason: format!("{}: {}", reason(calls), lines.join("\n          ")) }.into()
}

pub(super) fn reason<'a>(calls: impl IntoIterator<Item = &'a str>) -> String {
    format!(
        "the simulated disk does not support {}, and the program then failed",
        Vec::from_iter(calls).join(" or ")
    )
}
