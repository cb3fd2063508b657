//! The request for a shrink, apart from its run.

use std::time::Duration;

use clap::{Args, Command};
use ordeal_lab::NetChoice;
use ordeal_plan::{FaultSelection, fields, flags};

// A doc comment would become the help of the command.
#[derive(Debug, Args)]
pub struct ShrinkRequest {
    /// Time limit for all replays
    #[arg(long, value_name = "TIME", default_value = "20m", value_parser = ordeal_client::duration::parse)]
    pub budget: Duration,
    /// Replays to run at once [default: as many as the idle cores allow, up to 8]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub jobs: Option<u16>,
    /// Network backend
    #[arg(long, value_enum, default_value_t = NetChoice::Auto)]
    pub net: NetChoice,
    /// The fault kinds that the replays may inject, if the run's cluster was already running
    #[arg(long, value_name = "FAULTS", allow_hyphen_values = true)]
    pub faults: Option<FaultSelection>,
    /// Test the run's copy of the system file, in place of the file as it is today
    #[arg(long)]
    pub stored: bool,
    /// Look for the problem with this signature of `ordeal nightly`
    #[arg(long, hide = true)]
    pub signature: Option<String>,
}

impl ShrinkRequest {
    /// Returns the flags that ask for it.
    pub fn flags(&self) -> Vec<String> {
        let ShrinkRequest { budget, jobs, net, faults, stored, signature } = self;
        flags::write(
            &ShrinkRequest::augment_args(Command::new("shrink")),
            fields![budget, jobs, net, faults, stored, signature],
        )
    }
}
