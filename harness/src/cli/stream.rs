//! Copies an input that can be read only once, such as a pipe, to an unnamed file. A history is read more than once.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::IntoRawFd;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use ordeal_history::display::printable;
use ordeal_output::exit::Cause;

use super::{Failure, input_error};

/// The bytes that are copied between two looks at the clock.
const CHUNK_BYTES: u64 = 1 << 20;

/// Returns the path of the copy. The stream must end within `limit` of `started`.
pub(super) fn buffered(
    name: &str,
    stream: &Path,
    started: Instant,
    limit: Duration,
) -> Result<PathBuf, Failure> {
    let (sender, receiver) = channel();
    let stream = stream.to_owned();
    // Opening and reading a silent pipe block forever, so another thread does both.
    std::thread::spawn(move || sender.send(copy(&stream, started, limit)));
    let copied = receiver.recv_timeout(limit.saturating_sub(started.elapsed())).unwrap_or(Ok(None));
    match copied.with_context(|| format!("read `{name}`")).map_err(input_error)? {
        Some(file) => Ok(PathBuf::from(format!("/proc/self/fd/{}", file.into_raw_fd()))),
        None => Err(Failure {
            cause: Cause::Undecided,
            error: anyhow!(
                "{}: the input did not end within {limit:?}\nhint: raise --timeout",
                printable(name)
            ),
        }),
    }
}

/// Returns `None` if the time is up, so that an endless stream does not fill the disk.
fn copy(stream: &Path, started: Instant, limit: Duration) -> io::Result<Option<File>> {
    let mut file = tempfile::tempfile()?;
    let stream = File::open(stream)?;
    while io::copy(&mut (&stream).take(CHUNK_BYTES), &mut file)? == CHUNK_BYTES {
        if started.elapsed() > limit {
            return Ok(None);
        }
    }
    Ok(Some(file))
}
