//! `ordeal node inspect wal`: prints a node's WAL as text or JSON lines. It is read-only and takes no lock.
//! On a running node, it shows at least everything acknowledged when it started.

mod describe;
mod findings;
mod json;
mod removals;
pub(crate) mod salvage;
mod text;

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use ordeal_client::wire::GroupId;

use findings::{Findings, InspectError};

/// Corruption was found, even if a redundant copy repairs it.
const EXIT_DAMAGED: u8 = 10;
/// The argument is not a readable WAL.
const EXIT_NO_LOG: u8 = 3;

/// Examples for the help of this command and its parent.
pub const EXAMPLES: &str = "\
Examples:
  ordeal node inspect wal data/1                    # segments, groups, damage
  ordeal node inspect wal data/1 --last 5           # the last frames, in words
  ordeal node inspect wal data/1/wal --group g1     # of one group
  ordeal node inspect wal data/1 --verify --json    # every copy of everything

The node may be running. DIR may be the log's own directory. Each line of JSON has \"v\":1.

Exit codes: 0 intact (a torn tail is not damage: it was never acknowledged), 2 usage, 3 no log there, or one of a newer build,
10 damage found, even if a second copy repairs it.";

/// Flags of `ordeal node inspect wal`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct WalArgs {
    /// A node's data directory, its `wal` subdirectory, or a directory of `ordeal cluster up` such as
    /// ordeal-cluster/n1.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Only this group, such as g1.
    #[arg(long, value_name = "GROUP")]
    group: Option<GroupId>,
    /// Also show the last N frames (of --group, if given) and their entries. A frame is one commit.
    #[arg(long, value_name = "N", default_value_t = 0)]
    last: usize,
    /// Also check the redundant copies and decode every entry, which a normal start does not.
    #[arg(long)]
    verify: bool,
    /// Print JSON lines.
    #[arg(long)]
    json: bool,
}

/// Executes the command.
pub fn run(args: &WalArgs) -> ExitCode {
    let findings = match Findings::of(args) {
        Ok(findings) => findings,
        Err(error) => return fail(&error),
    };
    let mut out = BufWriter::new(io::stdout().lock());
    let shown = if args.json { json::show(&findings, &mut out) } else { text::show(&findings, &mut out) };
    match shown.and_then(|()| out.flush()) {
        // A closed pipe is not an error.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            eprintln!("error: standard output: {error}\nhint: check for a full disk");
            ExitCode::FAILURE
        }
        Ok(()) | Err(_) if findings.is_damaged() => ExitCode::from(EXIT_DAMAGED),
        Ok(()) | Err(_) => ExitCode::SUCCESS,
    }
}

fn fail(error: &InspectError) -> ExitCode {
    eprintln!("error: {error}\nhint: {}", error.hint());
    ExitCode::from(if error.is_damage() { EXIT_DAMAGED } else { EXIT_NO_LOG })
}
