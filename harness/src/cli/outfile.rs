//! Writes output files atomically.
//!
//! An existing file stays in place until the new one is complete, so a command can replace its own input. If
//! the output is a pipe, the reader may close it early.

use std::fs::{File, OpenOptions, remove_file, rename};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::thread;

use anyhow::anyhow;
use ordeal_output::exit::Cause;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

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
    let temp_path = destination.temp_path();
    remove_on_signal(&temp_path).map_err(write_error)?;
    let written = write(&temp_path)
        .and_then(|value| destination.commit(&temp_path).map(|()| value).map_err(write_error));
    if written.is_err() {
        // Leave no partial file behind.
        let _ = remove_file(&temp_path);
    }
    written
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

    /// Returns the temporary path: next to a file, so that it can be renamed, and otherwise in the temporary
    /// directory.
    fn temp_path(&self) -> PathBuf {
        let (dir, name) = match self {
            Destination::File(path) => (path.parent().map(Path::to_owned), path.file_name()),
            Destination::Stream(_) | Destination::Stdout => (Some(std::env::temp_dir()), None),
        };
        let name = name.unwrap_or("ordeal".as_ref()).to_string_lossy();
        dir.unwrap_or_default().join(format!(".{name}.{}.part", std::process::id()))
    }

    fn commit(&self, temp_path: &Path) -> io::Result<()> {
        let mut stream: Box<dyn Write> = match self {
            Destination::File(path) => return rename(temp_path, path),
            Destination::Stream(path) => Box::new(OpenOptions::new().write(true).open(path)?),
            Destination::Stdout => Box::new(io::stdout().lock()),
        };
        ignore_closed_pipe(io::copy(&mut File::open(temp_path)?, &mut stream).and_then(|_| stream.flush()))?;
        remove_file(temp_path)
    }
}
