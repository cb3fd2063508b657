//! `ordeal report`.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail};
use clap::Args;
use ordeal_history::Budget;
use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_output::progress::say;
use ordeal_report::page::{file_page, html_around};
use ordeal_report::{GENERATOR, repeat, shrunk};
use ordeal_results::artifacts::{LATEST, RunDir, RunState, RunsDir};
use ordeal_results::verdict::{Concluded, RunFacts, conclude, packets_around, reload};

use super::input::{HistoryArgs, is_history, stream};
use super::outfile::{is_stdout, write_atomically};
use super::output::print;
use super::{CommandResult, input_error, night, set_up_error, time, usage_error};

/// The [`GENERATOR`] tag occurs within this many bytes of the start of a report.
const HEAD_BYTES: u64 = 512;

/// Flags of `ordeal report`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal report\n      \
        print the path of the newest run's report.html\n  \
    ordeal report latest --open\n      \
        open it in a browser\n  \
    ordeal report history.edn -o timeline.html\n      \
        check and draw a history file; without -o, as report.html next to it\n\n\
    Exit codes: 0 the report exists (whatever its verdict), 3 the run or file is missing or damaged, 2 the output already exists.")]
pub struct ReportArgs {
    /// The name or path of a run, a crash test or the results of nights, or a history file of any format
    #[arg(value_name = "RUN|FILE", default_value = LATEST)]
    run: String,
    /// Output for a history file, or `-` for standard output. Replaces an older report, but no other file
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Open the report in a browser
    #[arg(long)]
    open: bool,
    /// Take the run itself, even if it has been shrunk
    #[arg(long)]
    original: bool,
    /// Regenerate the report even if it exists
    #[arg(long)]
    again: bool,
    /// Show the recorded packets or messages around this time of the run, e.g. 12.55s
    #[arg(long, value_name = "TIME", value_parser = time::moment, requires = "again")]
    around: Option<u64>,
    #[command(flatten)]
    history: HistoryArgs,
}

pub(super) fn execute(args: &ReportArgs) -> CommandResult {
    if let Some(run) = run_around(Path::new(&args.run))
        && run.history().file_name() == Path::new(&args.run).file_name()
        && args.output.is_none()
        && !args.history.is_custom()
    {
        return execute_run(args, &run, true);
    }
    if is_history(&args.run) || args.history.is_custom() {
        return execute_file(args);
    }
    let store = &args.history.store.store;
    let test = super::crash_test::stored(store, &args.run);
    if let Some(test) = &test
        && args.output.is_none()
    {
        return present(args, &test.report(args.again).map_err(input_error)?);
    }
    let night = night::find(&args.run, store);
    if let Some(dir) = &night
        && args.output.is_none()
    {
        return present(args, &night::page(dir, args.again)?);
    }
    let run = RunsDir::at(store).find(&args.run).map_err(input_error);
    if let Some(output) = &args.output
        && (run.is_ok() || test.is_some() || night.is_some())
    {
        return Err(usage_error(anyhow::anyhow!(
            "-o {}: {} is not a history file, and the report of a run stays in its directory\nhint: leave -o out",
            output.display(),
            args.run
        )));
    }
    execute_run(args, &run?, args.original)
}

/// Presents the report of a run, or that of its shrunk run unless `is_original`.
fn execute_run(args: &ReportArgs, original: &RunDir, is_original: bool) -> CommandResult {
    let run = match original.shrunk_run() {
        Some(shrunk) if !is_original => {
            say("note: this is the report of the shrunk run; --original takes that of the run itself");
            shrunk.dir
        }
        _ => original.clone(),
    };
    if args.again || !run.report().exists() {
        make(&run, args.around).map_err(input_error)?;
    } else {
        // The run may have been moved. A report that cannot be changed can still be read.
        let _ = repeat::relocate(run.path(), run.path());
    }
    // A report that was drawn again has lost its link. It can be read without one.
    let _ = shrunk::link_reports(original);
    present(args, &run.report())
}

/// Checks a history file and writes its report.
fn execute_file(args: &ReportArgs) -> CommandResult {
    let file = Path::new(if stream(&args.run).is_some() { "" } else { &args.run });
    let output = args.output.clone().unwrap_or_else(|| file.with_file_name("report.html"));
    if run_around(&output).is_some_and(|run| run.report().file_name() == output.file_name()) {
        return Err(usage_error(anyhow::anyhow!(
            "{} is the report of a run, which has more than its history\nhint: name another file with -o",
            output.display()
        )));
    }
    if output.exists() && !args.again && args.output.is_none() {
        return Err(usage_error(anyhow::anyhow!(
            "{} already exists\nhint: replace it with --again, or name another file with -o",
            output.display()
        )));
    }
    if is_other_file(&output) {
        return Err(usage_error(anyhow::anyhow!(
            "{} already exists and is not a report\nhint: name another file with -o",
            output.display()
        )));
    }
    let subject = args.history.open(&args.run)?;
    let page = file_page(&subject.name, &subject.pipeline, &subject.check()?).map_err(input_error)?;
    if is_stdout(&output) {
        return print(&page, 0);
    }
    let hint = "hint: use -o FILE in an existing, writable directory";
    let write_error = |error| set_up_error(anyhow::anyhow!("{}: {error}\n{hint}", output.display()));
    write_atomically(&output, |part| std::fs::write(part, page).map_err(write_error))?;
    present(args, &output)
}

/// Returns the run whose directory has this file, which need not exist.
fn run_around(file: &Path) -> Option<RunDir> {
    let dir = file.parent()?;
    let run = RunDir::new(if dir.is_empty() { ".".into() } else { dir.to_owned() });
    run.read_plan().ok().map(|_| run)
}

/// Whether `output` is a file other than a report, such as the history itself.
fn is_other_file(output: &Path) -> bool {
    if is_stdout(output) || !output.is_file() {
        return false;
    }
    let mut begin = Vec::new();
    let read = File::open(output).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut begin));
    read.is_err() || !(begin.is_empty() || String::from_utf8_lossy(&begin).contains(GENERATOR))
}

fn make(run: &RunDir, around_ns: Option<u64>) -> anyhow::Result<()> {
    let mut concluded: Concluded = match run.state()? {
        RunState::Judged(result) => reload(*result)?,
        RunState::Interrupted => {
            let what = "the harness exited before the final check; this verdict covers what it had recorded";
            let problems = vec![Problem::of(Cause::Interrupted, what)];
            let facts = RunFacts { problems, system: "not recorded".to_owned(), ..RunFacts::default() };
            conclude(run, facts, &Budget::default(), &|_| {})?
        }
        RunState::Running => {
            bail!("run {} is still in progress\nhint: wait for it, or use `ordeal show`", run.name())
        }
    };
    if let Some(around_ns) = around_ns.filter(|_| !run.is_routed()) {
        let packets = packets_around(run, around_ns);
        concluded.packets = Some(packets.with_context(|| {
            format!(
                "no packets were recorded around {:.3} s\nhint: `ordeal run --pcap` records all packets",
                around_ns as f64 / 1e9
            )
        })?);
    }
    Ok(run.write_report(&html_around(&concluded, around_ns))?)
}

/// Prints the path of a report, after opening it in a browser if the flags ask for that.
fn present(args: &ReportArgs, report: &Path) -> CommandResult {
    if args.open {
        open(report).map_err(set_up_error)?;
    }
    print(&format!("{}\n", report.display()), 0)
}

fn open(report: &Path) -> anyhow::Result<()> {
    let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let hint = || format!("{opener} does not work here\nhint: open {} in a browser", report.display());
    let status = Command::new(opener).arg(report).stdout(Stdio::null()).stderr(Stdio::null()).status();
    if status.with_context(hint)?.success() { Ok(()) } else { Err(anyhow::anyhow!(hint())) }
}
