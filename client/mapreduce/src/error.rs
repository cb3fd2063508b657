//! The errors that end a command, and their exit codes.

use std::io;
use std::path::{Path, PathBuf};

use ordeal_client::ClientError;

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the job failed: {0}\nhint: fix the cause and run the job again; no output was written")]
    JobFailed(String),
    #[error("another job has replaced the one in {}\nhint: restart this command to join it", .0.display())]
    Replaced(PathBuf),
    #[error("{0}")]
    Usage(String),
    #[error("{} already exists, and output is never overwritten\nhint: remove it or choose another --output", .0.display())]
    OutputExists(PathBuf),
    #[error("{} holds an unfinished job {reason}\nhint: to resume it, repeat its command; to discard it: rm -r {}", .output.display(), quote(.output))]
    OtherJob { output: PathBuf, reason: &'static str },
    #[error("{} has changed since the unfinished job in {} was submitted\nhint: its results so far are out of date; to start again: rm -r {}", .path.display(), .output.display(), quote(.output))]
    Changed { output: PathBuf, path: PathBuf },
    #[error("the variable {name} has another value than when the unfinished job in {} was submitted\nhint: to resume the job with the old value, unset it; to start again: rm -r {}", .output.display(), quote(.output))]
    ChangedVariable { output: PathBuf, name: String },
    #[error("cannot read the job's environment in {}: {source}\nhint: all processes of a job must run as the user who submitted it", .path.display())]
    Environment { path: PathBuf, source: io::Error },
    #[error("cannot read the input {}: {source}\nhint: --input takes regular files, directories of them, or patterns", .path.display())]
    Input { path: PathBuf, source: io::Error },
    #[error("no job writes to {}\nhint: use the --output and --endpoints of `ordeal mr coordinator`", .0.display())]
    NoJob(PathBuf),
    #[error("cannot use {what}: {reason}\nhint: all processes of a job must run the same version of Ordeal")]
    Format { what: &'static str, reason: String },
    #[error("cannot use the store: {0}\nhint: check --endpoints; repeat this command to resume the job")]
    Store(#[from] ClientError),
    #[error("the job in {} is not running\nhint: repeat its `ordeal mr run` command to resume it", .0.display())]
    Interrupted(PathBuf),
    #[error(
        "the embedded store did not start: {0}\nhint: check that no other `ordeal mr run` has this --output"
    )]
    Embedded(String),
    #[error("{}: {source}\nhint: check the path, its permissions and the free space", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl Error {
    pub fn exit_code(&self) -> u8 {
        match self {
            Error::JobFailed(_) | Error::Replaced(_) => 1,
            Error::Usage(_)
            | Error::OutputExists(_)
            | Error::OtherJob { .. }
            | Error::Changed { .. }
            | Error::ChangedVariable { .. }
            | Error::Store(ClientError::Config(_)) => 2,
            Error::Input { .. } | Error::NoJob(_) | Error::Format { .. } => 3,
            Error::Store(_) | Error::Interrupted(_) => 5,
            Error::Embedded(_) | Error::Environment { .. } | Error::Io { .. } => 13,
        }
    }

    /// Returns a function that attaches `path` to an I/O error.
    pub fn at(path: &Path) -> impl Fn(io::Error) -> Error {
        move |source| Error::Io { path: path.to_owned(), source }
    }
}

/// Returns a function that prefixes an I/O error with its subject.
pub(crate) fn about(subject: impl std::fmt::Display) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{subject}: {error}"))
}

fn quote(path: &Path) -> String {
    shlex::try_quote(&path.to_string_lossy()).unwrap_or_default().into_owned()
}
