//! A run, from its settings to its verdict.
//!
//! `setup` resolves the system under test, and [`replay`] runs a stored schedule again. `pool` runs several at
//! once, each in a `child` process.

pub(crate) mod child;
pub(crate) mod hint;
pub(crate) mod pool;
pub(crate) mod preflight;
pub mod replay;
pub(crate) mod setup;

pub use ordeal_harness_core::run::*;
// A path of the first release.
#[doc(hidden)]
pub use replay as again;

use crate::artifacts::Summary;
use crate::plan::Options;
use progress::Screen;
use replay::Entry;

/// How a run ended.
#[derive(Debug)]
pub enum Ended {
    /// It ran in a sandboxed process, which printed all output and exited with this code.
    Elsewhere(u8),
    /// It ran in this process.
    Here(Box<Summary>),
}

/// Executes a run.
///
/// # Errors
/// If the run cannot start, for lack of a network backend or a store. Later errors are in the summary.
pub fn execute(config: &RunConfig) -> anyhow::Result<Ended> {
    execute_with(config, &Options::default())
}

/// Like [`execute`], with non-default [`Options`].
///
/// # Errors
/// As [`execute`].
pub fn execute_with(config: &RunConfig, options: &Options) -> anyhow::Result<Ended> {
    match replay::enter_for(options, config.net)? {
        Entry::Elsewhere(code) => Ok(Ended::Elsewhere(code)),
        Entry::Here(choice) => {
            let system = setup::system(config, options)?;
            Ok(Ended::Here(Box::new(execute_here(config, options, choice, system, &Screen::new())?)))
        }
    }
}
