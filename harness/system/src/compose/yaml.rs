//! Parses the YAML of a compose file, within limits on what its aliases expand to.

use anyhow::{anyhow, bail};
use ordeal_base::text::printable;
use serde_json::Value;
use serde_saphyr::Error;

use super::values::TEXT_BYTES_MAX;

/// The limit on keys and values, in which those of an anchor count once for each alias.
const NODES_MAX: usize = 100_000;

pub(super) enum Parsed {
    Document(Value),
    /// The file has something that only Docker's merging of files gives a meaning, and this is its name.
    NeedsMerge(String),
}

pub(super) fn parse(text: &str) -> anyhow::Result<Parsed> {
    // Docker reads YAML 1.2, in which `no` and `on` are text.
    let options = serde_saphyr::options! {
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        reject_unsupported_tags: true,
        with_snippet: false,
        budget: serde_saphyr::budget! {
            enforce_alias_anchor_ratio: false,
            max_aliases: NODES_MAX,
            max_anchors: NODES_MAX,
            max_merge_keys: NODES_MAX,
            max_nodes: NODES_MAX,
            max_total_scalar_bytes: TEXT_BYTES_MAX,
        },
    };
    let error = match serde_saphyr::from_str_with_options(text, options) {
        Ok(document) => return Ok(Parsed::Document(document)),
        Err(error) => error,
    };
    match error.original_error() {
        Error::MultipleDocuments { .. } => Ok(Parsed::NeedsMerge("a second YAML document".to_owned())),
        Error::UnsupportedTag { tag, .. } if tag == "!reset" || tag == "!override" => {
            Ok(Parsed::NeedsMerge(format!("`{tag}`")))
        }
        Error::Budget { .. } => bail!(
            "with its aliases expanded, the file has over {NODES_MAX} keys and values, {} MiB of text, or 64 levels",
            TEXT_BYTES_MAX >> 20
        ),
        _ => Err(anyhow!("{}", printable(&error.to_string()))),
    }
}
