//! Prints the whole command that settles a doubt about the input: the user's own, with further words.

use anyhow::anyhow;
use ordeal_history::check::CheckError;
use ordeal_history::display::shell_word;
use ordeal_history::formats::FormatError;

/// Adds the command that makes the likeliest assumptions, if the error is a doubt about a table.
pub(super) fn with_command(error: anyhow::Error) -> anyhow::Error {
    let format_error = match error.downcast_ref() {
        Some(CheckError::Format(error)) => Some(error),
        _ => error.downcast_ref(),
    };
    let Some(FormatError::Doubtful { doubts, .. }) = format_error else { return error };
    let command = extended(&["--columns", &doubts.assumptions()]);
    anyhow!("{error}\nhint: if that is right, run: {command}")
}

/// Returns the command of this process with further flags.
pub(super) fn extended(flags: &[&str]) -> String {
    let mut words = arguments();
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    words.splice(end..end, flags.iter().map(|flag| (*flag).to_owned()));
    quoted(&words)
}

/// Returns the command of this process, changed to read `files` as one history.
pub(super) fn joining(files: &[String]) -> String {
    let mut words = arguments();
    match words.windows(files.len()).position(|window| window == files) {
        Some(first) if !words.iter().any(|word| word == "--") => {
            words.insert(first + 1, "--with".to_owned());
            quoted(&words)
        }
        // A file that is named twice counts once.
        _ => extended(&[&format!("--with={}", files[0])]),
    }
}

fn arguments() -> Vec<String> {
    let given = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    std::iter::once("ordeal".to_owned()).chain(given).collect()
}

fn quoted(words: &[String]) -> String {
    Vec::from_iter(words.iter().map(|word| shell_word(word))).join(" ")
}
