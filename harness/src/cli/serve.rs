//! `ordeal serve`.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use ordeal_client::audience::Audience;
use ordeal_output::progress::say;

use super::output::print_part;
use super::{CommandResult, DEFAULT_RUNS, input_error, set_up_error};
use ordeal_night::serve::Root;
use ordeal_night::store::DEFAULT_STORE;

const PORT: u16 = 7780;

/// Flags of `ordeal serve`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ordeal serve
      browse the runs, crash tests and nights, and follow those in progress
  ordeal serve --store ordeal-nightly --port 0
      browse only the nights, on any free port
  ordeal serve --store jepsen/store
      browse the tests of Jepsen

It only reads, and listens on 127.0.0.1. From another machine, use `ssh -L 7780:127.0.0.1:7780 HOST`.

Exit codes: 3 the directory is missing, 13 the port is taken.")]
pub struct ServeArgs {
    /// The port, or 0 for any [default: 7780, or any if that is taken]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Answer every user of this machine, and not only you and root.
    #[arg(long)]
    share: bool,
    /// The directory to serve [default: both ordeal-runs and ordeal-nightly]
    #[arg(long, value_name = "DIR", env = "ORDEAL_STORE")]
    store: Option<PathBuf>,
}

pub(super) fn execute(args: &ServeArgs) -> CommandResult {
    let root = root(args.store.as_deref()).map_err(input_error)?;
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = args.port.map_or_else(|| bind(PORT).or_else(|_| bind(0)), bind);
    let listener = listener
        .with_context(|| {
            format!("listen on port {}\nhint: --port 0 takes any free port", args.port.unwrap_or(0))
        })
        .map_err(set_up_error)?;
    let address = listener.local_addr().map_err(set_up_error)?;
    print_part(&format!("http://{address}/\n"))?;
    let dirs = Vec::from_iter(root.dirs().map(|dir| dir.display().to_string()));
    say(&format!("serving {}; Ctrl-C ends it", dirs.join(" and ")));
    ordeal_night::serve::run(&listener, Audience::of(address, args.share), root)
}

fn root(store: Option<&Path>) -> anyhow::Result<Root> {
    if let Some(store) = store {
        ensure!(
            store.is_dir(),
            "{} is not a directory\nhint: `ordeal run` creates it, and --store DIR names another",
            store.display()
        );
        return Ok(Root::new(store.canonicalize()?, None));
    }
    // One of the two may be created later.
    let here = Path::new(".").canonicalize()?;
    let [runs, nights] = [DEFAULT_RUNS, DEFAULT_STORE]
        .map(|name| here.join(name).canonicalize().unwrap_or_else(|_| here.join(name)));
    ensure!(
        runs.is_dir() || nights.is_dir(),
        "neither {DEFAULT_RUNS} nor {DEFAULT_STORE} is a directory\n\
         hint: `ordeal run` and `ordeal nightly` create them, and --store DIR names another"
    );
    Ok(Root::new(runs, Some(nights)))
}
