//! Shell completions and man pages, generated from the command line's definition.

use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;

const EXIT_SET_UP: u8 = 13;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ordeal completions bash > ~/.local/share/bash-completion/completions/ordeal
  ordeal completions fish > ~/.config/fish/completions/ordeal.fish")]
pub struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ordeal man ~/.local/share/man/man1   # then: man ordeal-run
  ordeal man pages")]
pub struct ManArgs {
    /// The directory for the pages, created if missing
    dir: PathBuf,
}

pub fn completions(args: &CompletionsArgs, mut command: Command) -> ExitCode {
    // The generator panics if it cannot write, so it gets a buffer.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "ordeal", &mut script);
    finish(io::stdout().write_all(&script), "standard output")
}

pub fn man(args: &ManArgs, command: Command) -> ExitCode {
    let written =
        std::fs::create_dir_all(&args.dir).and_then(|()| clap_mangen::generate_to(command, &args.dir));
    finish(written, &format!("{:?}", args.dir))
}

fn finish(written: io::Result<()>, target: &str) -> ExitCode {
    match written {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            let _closed =
                writeln!(io::stderr(), "error: {target}: {error}\nhint: choose a place where you may write");
            ExitCode::from(EXIT_SET_UP)
        }
        _ => ExitCode::SUCCESS,
    }
}
