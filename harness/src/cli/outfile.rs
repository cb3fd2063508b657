//! Writes output files atomically.
//!
//! An existing file stays in place until the new one is complete, so a command can replace its own input. If
//! the output is a pipe, the reader may close it early.

use std::fs::{File, OpenOptions, remove_file, rename};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::thread;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::Failure;
use crate::exit::Cause;

/// Calls `write` with a temporary path, then moves the result to `output`.
pub(super) fn write_atomically<T>(
    output: &Path,
    write: impl FnOnce(&Path) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let not_written = |error: io::Error| {
        let error = anyhow::anyhow!("{}: {error}\nhint: check the path", output.display());
        Failure { cause: Cause::SetUp, error }
    };
    let destination = Destination::of(output).map_err(not_written)?;
    let part = destination.part();
    remove_on_signal(&part).map_err(not_written)?;
    let written = write(&part).and_then(|done| destination.commit(&part).map(|()| done).map_err(not_written));
    if written.is_err() {
        // Leave no partial file behind.
        let _ = remove_file(&part);
    }
    written
}

/// Removes the partial file on SIGINT or SIGTERM.
fn remove_on_signal(part: &Path) -> io::Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    let part = part.to_owned();
    let wait = move || {
        if signals.forever().next().is_some() {
            let _ = remove_file(part);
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
    fn part(&self) -> PathBuf {
        let (dir, name) = match self {
            Destination::File(path) => (path.parent().map(Path::to_owned), path.file_name()),
            Destination::Stream(_) | Destination::Stdout => (Some(std::env::temp_dir()), None),
        };
        let name = name.unwrap_or("ordeal".as_ref()).to_string_lossy();
        dir.unwrap_or_default().join(format!(".{name}.{}.part", std::process::id()))
    }

    fn commit(&self, part: &Path) -> io::Result<()> {
        let mut stream: Box<dyn Write> = match self {
            Destination::File(path) => return rename(part, path),
            Destination::Stream(path) => Box::new(OpenOptions::new().write(true).open(path)?),
            Destination::Stdout => Box::new(io::stdout().lock()),
        };
        match io::copy(&mut File::open(part)?, &mut stream).and_then(|_| stream.flush()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            Ok(()) | Err(_) => remove_file(part),
        }
    }
}
