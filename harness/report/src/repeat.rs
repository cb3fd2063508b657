//! The parts of a report that depend on where it is: the command that repeats its run, and the link to its night.
//!
//! It names the run by its absolute path, so that it works in any directory and with any `--store`. When a run is
//! moved or exported, only this line of its report is replaced, since the history may be gone by then.

use std::path::Path;

use maud::{Html, html};
use ordeal_history::display::shell_word;
use ordeal_results::artifacts::withheld;
use ordeal_results::artifacts::{RunDir, SHRUNK_RUN, StoreError};

use super::markup::Text;

/// The marks by which the parts are found in a stored page. Text from a run is escaped, so it never contains these.
const OPEN: &str = "To repeat it: <code>";
const CLOSE: &str = "</code>";
const NIGHT_OPEN: &str = "<p id=night>";
const REPLAY: &str = "ordeal replay ";
/// Says why the failure of a canary is no finding.
pub const CANARY: &str = "This is the night's canary: the system was weakened on purpose, and must fail.";

/// The night that a run belongs to.
pub struct NightLink {
    /// The address of the night's page.
    pub address: String,
    pub is_canary: bool,
}

/// Returns the command that replays the run in `dir`.
#[must_use]
pub fn command(dir: &Path) -> String {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    format!("{REPLAY}{}", shell_word(&dir.display().to_string()))
}

/// Replaces the link from a page to the night that ran it, or removes it.
#[must_use]
pub fn with_night(page: &str, night: Option<&NightLink>) -> String {
    let Some((header, rest)) = page.split_once("</header>") else { return page.to_owned() };
    let old = rest.strip_prefix(NIGHT_OPEN).and_then(|rest| rest.split_once("</p>"));
    let mut link = String::new();
    if let Some(NightLink { address, is_canary }) = night {
        let content = html! {
            @if *is_canary { mark { (CANARY) } " " }
            a href=(Text(address)) { "← The night of this run" }
        };
        link = format!("{NIGHT_OPEN}{}</p>", content.into_string());
    }
    format!("{header}</header>{link}{}", old.map_or(rest, |(_, rest)| rest))
}

/// Gives a page the link to a night that an `earlier` page of its run had.
#[must_use]
pub fn with_night_of(page: &str, earlier: &str) -> String {
    let rest = earlier.split_once("</header>").and_then(|(_, rest)| rest.strip_prefix(NIGHT_OPEN));
    match rest.and_then(|rest| rest.split_once("</p>")) {
        Some((link, _)) => page.replacen("</header>", &format!("</header>{NIGHT_OPEN}{link}</p>"), 1),
        None => page.to_owned(),
    }
}

/// Replaces the command in a page, for another place. That of a scenario names no directory, and stays.
#[must_use]
pub fn with_command(page: &str, command: &str) -> String {
    let page = &with_night(page, None);
    let parts = page.split_once(&format!("{OPEN}{REPLAY}"));
    match parts.and_then(|(before, rest)| Some((before, rest.split_once(CLOSE)?.1))) {
        Some((before, after)) => format!("{before}{}{after}", line(command).into_string()),
        None => page.clone(),
    }
}

/// Makes the report of the run in `dir`, if it has one, name `destination` as the run's directory. Its shrunk run
/// moves along.
///
/// # Errors
/// If the report cannot be written.
pub fn relocate(dir: &Path, destination: &Path) -> Result<(), StoreError> {
    if dir.join(SHRUNK_RUN).symlink_metadata().is_ok_and(|metadata| metadata.is_dir()) {
        relocate(&dir.join(SHRUNK_RUN), &destination.join(SHRUNK_RUN))?;
    }
    withheld::relocate(dir, destination);
    let run = RunDir::new(dir.to_owned());
    let Ok(page) = std::fs::read_to_string(run.report()) else { return Ok(()) };
    let changed = with_command(&page, &command(destination));
    if changed == page { Ok(()) } else { run.write_report(&changed) }
}

/// Returns the command between [`OPEN`] and [`CLOSE`].
pub(super) fn line(command: &str) -> Html {
    html! { "To repeat it: " code { (Text(command)) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_command_of_a_replay_is_replaced() {
        let page = |command: &str| format!("<p>{}</p><code>x</code>", line(command).into_string());
        let moved = command(Path::new("/runs/a <b>"));
        assert_eq!(moved, "ordeal replay '/runs/a <b>'");
        assert_eq!(with_command(&page("ordeal replay old"), &moved), page(&moved));
        assert!(!page(&moved).contains("<b>"));
        let scenario = page("ordeal run --scenario backup --seed 1");
        assert_eq!(with_command(&scenario, &moved), scenario);
    }
}
