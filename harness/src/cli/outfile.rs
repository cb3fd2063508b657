//! Writes output files atomically.
//!
//! An existing file stays in place until the new one is complete, so a command can replace its own input. If
//! the output is a pipe, the reader may close it early.

use std::fs::{File, OpenOptions, remove_file};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::thread;

use anyhow::anyhow;
use ordeal_output::exit::Cause;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tempfile::TempPath;

use super::output::ignore_closed_pipe;
use super::{Failure, set_up_error};

/// Calls `write` with a temporary path, then moves the result to `output`.
pub(super) fn write_atomically<T>(
    output: &Path,
    write: impl FnOnce(&Path) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let write_error =
        |error: io::Error| set_up_error(anyhow!("{}: {error}\nhint: check the path", output.display()));
    let destination = Destination::of(output).map_err(write_error)?;
    // Dropping it after an error leaves no partial file behind.
    let partial = destination.create_partial().map_err(write_error)?;
    remove_on_signal(&partial).map_err(write_error)?;
    let value = write(&partial)?;
    destination.commit(partial).map_err(write_error)?;
    Ok(value)
}

/// Removes the partial file on SIGINT or SIGTERM.
fn remove_on_signal(temp_path: &Path) -> io::Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    let temp_path = temp_path.to_owned();
    let wait = move || {
        if signals.forever().next().is_some() {
            let _ = remove_file(temp_path);
            std::process::exit(i32::from(Cause::Interrupted.code()));
        }
    };
    thread::Builder::new().name("signals".to_owned()).spawn(wait).map(drop)
}

pub(super) fn is_stdout(output: &Path) -> bool {
    output == Path::new("-")
}

enum Destination {
    /// A regular file, with symbolic links resolved.
    File(PathBuf),
    /// A pipe or a device, which is written to and never replaced.
    Stream(PathBuf),
    Stdout,
}

impl Destination {
    fn of(output: &Path) -> io::Result<Destination> {
        if is_stdout(output) {
            return Ok(Destination::Stdout);
        }
        match output.metadata() {
            Ok(found) if found.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
            Ok(found) if found.is_file() => output.canonicalize().map(Destination::File),
            Ok(_) => Ok(Destination::Stream(output.to_owned())),
            // Any problem with the path is reported when the file is written.
            Err(_) => Ok(Destination::File(output.to_owned())),
        }
    }

    /// Reserves a temporary path: next to a file, so that it can be renamed, and otherwise in the temporary directory.
    fn create_partial(&self) -> io::Result<TempPath> {
        let dir = match self {
            Destination::File(path) => path.with_file_name(""),
            Destination::Stream(_) | Destination::Stdout => std::env::temp_dir(),
        };
        // The writers create their file themselves, and refuse one that exists.
        Ok(tempfile::Builder::new().suffix(".part").make_in(dir, |_| Ok(()))?.into_temp_path())
    }

    fn commit(&self, partial: TempPath) -> io::Result<()> {
        let mut stream: Box<dyn Write> = match self {
            Destination::File(path) => return Ok(partial.persist(path)?),
            Destination::Stream(path) => Box::new(OpenOptions::new().write(true).open(path)?),
            Destination::Stdout => Box::new(io::stdout().lock()),
        };
        ignore_closed_pipe(io::copy(&mut File::open(partial)?, &mut stream).and_then(|_| stream.flush()))
    }
}
