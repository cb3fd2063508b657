//! `ordeal convert`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use ordeal_history::formats::{Conversion, Converted, FaultNote, Format, FormatError, edn_text};
use ordeal_output::progress::say;
use ordeal_results::artifacts::FaultSpan;
use serde::Serialize;

use super::input::{HistoryArgs, Subject, warn};
use super::outfile::{is_stdout, write_atomically};
use super::output::{print, print_json};
use super::{CommandResult, Failure, input_error, set_up_error, usage_error};

/// Flags of `ordeal convert`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ordeal convert latest history.edn
      write the newest run's history and faults for Jepsen, Knossos or Elle
  ordeal convert latest history.json --key k1
      write one register for elle-cli
  ordeal convert jepsen.log history.jsonl
      turn a Jepsen log into Ordeal's JSON lines
  ordeal convert history.edn history.bin --to binary --force
      write the compact format, replacing an older file
  ordeal convert latest - --to jepsen
      write to standard output

Formats (docs/formats.md): ordeal (.jsonl), binary (.ohb), jepsen (.edn), jepsen-text (.txt), elle (.json). \
Read only: jepsen-log, jepsen-versions, porcupine-kv, etcd, csv, records.

Exit codes: 0 converted, 3 the input is missing or damaged, 2 a flag is wrong or a key does not occur, 13 the \
output cannot be written.")]
#[command(mut_arg("checker", |checker| checker.hide(true)))]
pub struct ConvertArgs {
    /// A history file, or a run by its name or path
    #[arg(value_name = "IN")]
    input: String,
    /// The file to write, or `-` for standard output
    #[arg(value_name = "OUT")]
    output: PathBuf,
    /// The format of the output [default: from its extension]
    #[arg(long, value_name = "FORMAT")]
    to: Option<Format>,
    /// Replace the output if it exists
    #[arg(long)]
    force: bool,
    /// Print the totals as one line of JSON; not with `-`
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    history: HistoryArgs,
}

#[derive(Serialize)]
struct ConversionSummary {
    version: u32,
    file: String,
    from: &'static str,
    to: &'static str,
    operations: usize,
    returns: usize,
    faults: usize,
    warnings: Vec<String>,
}

pub(super) fn execute(args: &ConvertArgs) -> CommandResult {
    let to = target(args)?;
    if let Some((role, _)) = args.history.program() {
        let role = role.name();
        return Err(usage_error(anyhow::anyhow!(
            "converting does not run your own {role}\nhint: leave out --{role}"
        )));
    }
    // A conversion has no time limit.
    let subject = args.history.open_with(&args.input, &args.history.with, Duration::MAX)?;
    let from = subject.pipeline.input.detected_format().map_err(input_error)?;
    let totals = write_atomically(&args.output, |part| write(args, &subject, part, to))?;
    for line in subject.pipeline.input.mapping() {
        say(line);
    }
    print_summary(args, from, to, totals)
}

/// Validates the output flags and returns the format to write.
fn target(args: &ConvertArgs) -> Result<Format, Failure> {
    let shown = args.output.display();
    let to = args.to.or_else(|| Format::of_name(&args.output)).ok_or_else(|| {
        usage_error(anyhow::anyhow!(
            "{shown}: cannot infer the output format from the name\nhint: add --to, one of {}",
            writable()
        ))
    })?;
    if !to.can_be_written() {
        return Err(usage_error(anyhow::anyhow!(
            "{to} can be read, but not written\nhint: --to {}",
            writable()
        )));
    }
    if is_stdout(&args.output) && args.json {
        return Err(usage_error(anyhow::anyhow!(
            "--json: the history already goes to standard output\nhint: leave it out, or name a file"
        )));
    }
    if args.output.is_file() && !args.force {
        return Err(usage_error(anyhow::anyhow!(
            "{shown} already exists\nhint: choose another name, or add --force"
        )));
    }
    Ok(to)
}

fn writable() -> String {
    let names = Format::ALL.into_iter().filter(|format| format.can_be_written()).map(Format::name);
    names.collect::<Vec<_>>().join(", ")
}

/// Writes the converted history to the temporary file `part`.
fn write(args: &ConvertArgs, subject: &Subject, part: &Path, to: Format) -> Result<Converted, Failure> {
    let (output, keys) = (&args.output, &args.history.key);
    let failed = |error: FormatError| match error {
        // Name the output in the error: the user does not know the temporary file.
        FormatError::Io { path, source, .. } if path == part => set_up_error(anyhow::anyhow!(
            "{}: cannot be written: {source}\nhint: choose a writable directory with free space",
            output.display()
        )),
        FormatError::Unwritable { detail, .. } => {
            set_up_error(FormatError::Unwritable { path: output.clone(), detail })
        }
        error => input_error(error),
    };
    let faults: Vec<FaultNote> = subject.spans.iter().flat_map(notes).collect();
    let conversion =
        Conversion { model: args.history.built_in_model(), keys, faults: &faults, to, output: part };
    let mut converted = conversion
        .run_with_final_reads(&subject.pipeline.input, subject.pipeline.final_from_ns)
        .map_err(failed)?;
    if converted.operations == 0 && !keys.is_empty() {
        return Err(usage_error(anyhow::anyhow!(
            "{}: no operation on {}\nhint: `ordeal show` lists the keys",
            subject.name,
            keys.join(", ")
        )));
    }
    if to == Format::Ordeal {
        // Ordeal's JSON lines cannot hold faults. The conversion warns about that.
        converted.faults = 0;
    }
    Ok(converted)
}

/// Converts a fault to Jepsen nemesis entries: an invocation and a completion for its start and for its end.
fn notes(span: &FaultSpan) -> Vec<FaultNote> {
    let note = |time_ns: u64, what: &str, value: String| FaultNote {
        time_ns,
        process: ":nemesis".to_owned(),
        what: format!(":{what}-{}", span.kind.category()),
        value,
    };
    let name = edn_text(&span.name);
    let began =
        [note(span.asked_ns(), "start", "nil".to_owned()), note(span.verified_ns(), "start", name.clone())];
    let requested_ns = span.undone.iter().map(|evidence| evidence.asked_ns).min();
    let ended = requested_ns.zip(span.undone_ns()).map(|(asked_ns, undone_ns)| {
        [note(asked_ns, "stop", "nil".to_owned()), note(undone_ns, "stop", name)]
    });
    began.into_iter().chain(ended.into_iter().flatten()).collect()
}

fn print_summary(args: &ConvertArgs, from: Format, to: Format, totals: Converted) -> CommandResult {
    let Converted { operations, returns, faults, warnings } = totals;
    let file = args.output.display().to_string();
    if args.json {
        let (from, to) = (from.name(), to.name());
        let totals = ConversionSummary { version: 1, file, from, to, operations, returns, faults, warnings };
        return print_json(&totals, 0);
    }
    warn(&warnings);
    let open = operations - returns.min(operations);
    let text = format!(
        "{file}: {operations} operations ({open} without a return) and {faults} fault entries, {from} to {to}"
    );
    if is_stdout(&args.output) {
        say(&text);
        return print("", 0);
    }
    print(&format!("{text}\n"), 0)
}
