//! Says so when a command whose result depends on speed runs from a development build.

use clap::ArgMatches;

/// Prints a note if this is a development build, and the command measures the store or tests for a whole night.
pub(crate) fn print_note(matches: &ArgMatches) {
    if !cfg!(debug_assertions) {
        return;
    }
    let consequence = match matches.subcommand() {
        Some(("kv", kv)) if kv.subcommand_name() == Some("bench") => "its figures are too low",
        Some(("nightly", nightly)) if nightly.subcommand().is_none() && !nightly.get_flag("dry_run") => {
            "the night tests less"
        }
        _ => return,
    };
    eprintln!(
        "note: this is a development build, so {consequence}; `cargo install --locked --path .` optimizes it"
    );
}
