//! `ordeal serve`.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, anyhow};
use clap::Args;
use ordeal_client::audience::Audience;
use ordeal_output::progress::say;

use super::output::print;
use super::{CommandResult, StoreArgs, input_error, set_up_error};

const PORT: u16 = 7780;

/// Flags of `ordeal serve`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ordeal serve
      browse the runs and crash tests in ./ordeal-runs, and follow those in progress
  ordeal serve --store ordeal-nightly --port 0
      browse the nights, on any free port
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
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) fn execute(args: &ServeArgs) -> CommandResult {
    let store = &args.store.store;
    let dir = store.canonicalize().ok().filter(|dir| dir.is_dir()).ok_or_else(|| {
        input_error(anyhow!(
            "{} is not a directory\nhint: `ordeal run` creates it, and --store DIR names another",
            store.display()
        ))
    })?;
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = args.port.map_or_else(|| bind(PORT).or_else(|_| bind(0)), bind);
    let listener = listener
        .with_context(|| {
            format!("listen on port {}\nhint: --port 0 takes any free port", args.port.unwrap_or(0))
        })
        .map_err(set_up_error)?;
    let address = listener.local_addr().map_err(set_up_error)?;
    print(&format!("http://{address}/\n"), 0)?;
    say(&format!("serving {}; Ctrl-C ends it", dir.display()));
    crate::serve::run(&listener, Audience::of(address, args.share), dir)
}
