//! The sections that all bug reports have. Text from a test is redacted, and then escaped or put in a code block.

use ordeal_base::text::head;
use ordeal_output::escape::{markdown, markdown_block};

use super::bundle::{Bundle, REPRODUCE};
use super::check::SetUp;
use super::redact::Redactor;

const LINE_CHARS_MAX: usize = 300;

pub(super) fn title(system: &str, kind: &str, redactor: &Redactor) -> String {
    format!("# {}: {}", text(without_path(system), redactor), text(kind, redactor))
}

/// Explains how to run an export. `outcome` says what to expect.
pub(super) fn instructions(
    bundle: &Bundle,
    command: &str,
    outcome: &str,
    set_up: &SetUp,
    redactor: &Redactor,
) -> String {
    let install = bundle.declared("install").map(|hint| format!("To install the system: {hint}"));
    let check = match set_up {
        SetUp::Works => "The system started from a copy of this export.",
        SetUp::Broken(_) => "The system did not start from a copy of this export, which is incomplete.",
        SetUp::Unchecked(_) => "The system could not be started when this export was written.",
        SetUp::OfRunningCluster => {
            "The run tested a cluster that was already running, so this export was not tried. If the system file lists \
             `nodes`, put in your own, and name the kinds of its faults as for `ordeal run --faults`."
        }
    };
    let notes = install.iter().chain(&bundle.notes).map(String::as_str).chain([check]);
    join(&[
        "## Reproducing it".to_owned(),
        format!(
            "On Linux, with `ordeal` on the `PATH`, run `./{REPRODUCE}`. It runs this command in its own directory:"
        ),
        block(&[command.to_owned()], redactor),
        outcome.to_owned(),
        notes.map(|note| format!("- {}\n", text(note, redactor))).collect(),
    ])
}

/// Lists the versions, the rows in `more`, and the system's settings.
pub(super) fn settings(
    system: &str,
    more: Vec<(&str, String)>,
    disk_model: Option<String>,
    bundle: &Bundle,
    redactor: &Redactor,
) -> String {
    let mut all =
        vec![("system", without_path(system).to_owned()), ("ordeal", env!("CARGO_PKG_VERSION").to_owned())];
    all.extend(more);
    all.extend(disk_model.or(bundle.declared("disk").map(str::to_owned)).map(|model| ("disk model", model)));
    let parameters = bundle.table.iter().filter_map(|table| table.get("parameters")?.as_table()).flatten();
    // A list of choices has the one in effect first.
    let current = |value: &toml::Value| value.get(0).unwrap_or(value).to_string();
    all.extend(parameters.map(|(name, value)| ("parameter", format!("{name} = {}", current(value)))));
    all.extend(bundle.schedule.options.node_args.iter().map(|argument| ("argument", argument.clone())));
    join(&["## Versions and settings".to_owned(), block(&rows(all), redactor)])
}

pub(super) fn rows(rows: Vec<(&str, String)>) -> Vec<String> {
    rows.into_iter().map(|(label, value)| format!("{label:<12} {value}")).collect()
}

pub(super) fn text(text: &str, redactor: &Redactor) -> String {
    markdown(&redactor.text(text))
}

pub(super) fn block(lines: &[String], redactor: &Redactor) -> String {
    markdown_block(lines.iter().map(|it| head(&redactor.log_line(it), LINE_CHARS_MAX)))
}

/// Joins the blocks that are not empty.
pub(super) fn join(blocks: &[String]) -> String {
    Vec::from_iter(blocks.iter().map(|block| block.trim_end()).filter(|block| !block.is_empty())).join("\n\n")
        + "\n"
}

/// A system's name may end with the path of its executable, which means nothing on another machine.
fn without_path(system: &str) -> &str {
    system.split_once(" (/").filter(|(_, path)| !path.contains(' ')).map_or(system, |(name, _)| name)
}
