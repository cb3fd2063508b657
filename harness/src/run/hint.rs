//! Rewrites the hints of `ordeal run` for the commands that start runs but have other flags.

use regex_lite::{Captures, Regex};

/// A command whose runs have a fixed length suggests this multiple of it in place of `--time auto`.
pub(crate) const AUTO_FACTOR: u64 = 4;

/// Replaces each flag that follows `try` on a line of `text` with `translate(name, value)`. Anything in backticks
/// names its own command, and stays.
pub(crate) fn rewrite(text: &str, translate: impl Fn(&str, Option<&str>) -> String) -> String {
    // A flag may be followed by prose. Only `--first` has a value that looks like a word. What is said about
    // `auto` is not true of its replacement.
    let pattern = r"`[^`]*`|--(first) ([\w-]+(?:,[\w-]+)*)|--([a-z][a-z-]*)(?: (auto)\b(?:, which.*)?| (\w*\d(?:\.?\w)*))?";
    let flags = Regex::new(pattern).expect("the pattern is valid");
    let rewrite_line = |line: &str| {
        let (start, hint) = line.split_at(line.find(" try ").unwrap_or(line.len()));
        let hint = flags.replace_all(hint, |found: &Captures<'_>| {
            let mut parts = found.iter().skip(1).flatten().map(|part| part.as_str());
            let Some(name) = parts.next() else { return found[0].to_owned() };
            let is_followed = found.get(0).is_some_and(|all| hint[all.end()..].starts_with(" --"));
            translate(name, parts.next()) + if is_followed { " and" } else { "" }
        });
        format!("{start}{hint}")
    };
    text.split_inclusive('\n').map(rewrite_line).collect()
}
