//! Writes a failure as a directory for the maintainers of the tested system.
//!
//! `run` and `crash` export the two kinds of failure. Each writes a `bundle`, for which `files` and `paths` find and
//! relocate what the system needs, and has `check` start it elsewhere. All text passes through `redact`,
//! and `left_out` lists the secrets that the reader must supply.

mod bundle;
mod check;
mod commands;
mod crash;
mod data;
mod files;
mod left_out;
mod logged;
mod markdown;
mod paths;
mod redact;
mod run;

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;

use anyhow::Context;

pub use self::check::SetUp;
pub use self::crash::CrashExport;
pub use self::run::{RunExport, SCHEDULE};

/// The result of an export.
pub struct Written {
    /// Notes on the files that a reader must supply, and on changes.
    pub notes: Vec<String>,
    pub set_up: SetUp,
}

fn copy_lines(from: &Path, to: &Path, filter: impl Fn(&str) -> String) -> anyhow::Result<()> {
    let original = File::open(from).with_context(|| from.display().to_string())?;
    let mut copy = BufWriter::new(File::create(to)?);
    BufReader::new(original).lines().try_for_each(|line| writeln!(copy, "{}", filter(&line?)))?;
    Ok(copy.flush()?)
}
