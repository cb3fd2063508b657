//! Storage errors, each with a hint for the operator.

use std::io;
use std::path::{Path, PathBuf};

use ordeal_client::wire::{GroupId, NodeId};
use ordeal_wal::{Shortage, WalError};

use super::{Identity, InitialState};

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The directory belongs to another node or cluster. Nothing was modified.
    #[error("data directory {} belongs to {found}, not to {expected}", dir.display())]
    Foreign {
        /// The directory.
        dir: PathBuf,
        /// The stored identity.
        found: Identity,
        /// The requested identity.
        expected: Identity,
    },
    /// The directory was created with a different layout of groups and shards. Nothing was modified.
    #[error(
        "data directory {} was created with {}, not with {}",
        dir.display(), found.layout, expected.layout
    )]
    Layout {
        /// The directory.
        dir: PathBuf,
        /// The stored identity.
        found: Identity,
        /// The requested identity.
        expected: Identity,
    },
    /// The directory is neither empty nor a data directory. Nothing was modified.
    #[error("directory {} holds {found} and is not a node's data directory", dir.display())]
    NotOurs {
        /// The directory.
        dir: PathBuf,
        /// The name of a file in it.
        found: String,
    },
    /// Another process holds the directory's lock.
    #[error("data directory {} is in use by process {holder}", dir.display())]
    Locked {
        /// The directory.
        dir: PathBuf,
        /// That process's id.
        holder: String,
    },
    /// Too little space to start with.
    #[error("data directory {}: {free_bytes} bytes free on its disk, a node needs {needed_bytes}", dir.display())]
    NoSpace {
        /// The directory.
        dir: PathBuf,
        /// Free space.
        free_bytes: u64,
        /// Required space.
        needed_bytes: u64,
    },
    /// The directory was written by a newer build. Nothing was modified.
    #[error("data directory {} has format {found}, this build reads format {expected}", dir.display())]
    Format {
        /// The directory.
        dir: PathBuf,
        /// Its format.
        found: u32,
        /// The supported format.
        expected: u32,
    },
    /// A file that was durable is damaged or gone. Nothing was modified.
    #[error("{}: {what}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The problem.
        what: String,
    },
    /// An essential file is unreadable: a snapshot, or the header of the newest WAL segment.
    #[error("{}: {what}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The problem.
        what: String,
    },
    /// Durable entries are lost along with their terms, so they cannot be repaired. Nothing was removed.
    #[error(
        "log in {}: {group}: {} damaged or gone, though durable", dir.display(), slots(*first, *last, *term)
    )]
    LostEntries {
        /// The directory of the log.
        dir: PathBuf,
        /// The group.
        group: GroupId,
        /// The first lost index.
        first: u64,
        /// The last index of that contiguous range.
        last: u64,
        /// Their term, if it is known.
        term: Option<u64>,
    },
    /// A durable part of the WAL is unreadable and may have held state of this group.
    #[error(
        "log in {}: {group} may have forgotten {}", dir.display(), if *vote { "a vote" } else { "its last entries" }
    )]
    Forgot {
        /// The directory of the log.
        dir: PathBuf,
        /// The group.
        group: GroupId,
        /// Whether it may have been a vote.
        vote: bool,
    },
    /// A durable part of the WAL is unreadable, and entire groups may be lost.
    #[error("log in {}: a part that was durable cannot be read", dir.display())]
    Holes {
        /// The directory of the log.
        dir: PathBuf,
    },
    /// The WAL is readable but inconsistent.
    #[error("log in {}: {group}: {what}", dir.display())]
    Inconsistent {
        /// The directory of the log.
        dir: PathBuf,
        /// The group.
        group: GroupId,
        /// The problem.
        what: String,
    },
    /// The log failed.
    #[error("{}", before_hint(source))]
    Log {
        /// The cause.
        #[from]
        source: WalError,
    },
    /// An I/O error.
    #[error("{what} {}: {source}", path.display())]
    Io {
        /// The failed operation, such as `write`.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// An operator's mistake with a data directory. It is the source of a [`StorageError::Io`], because callers match
/// that enum exhaustively.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OperatorError {
    #[error("it was moved, deleted or replaced while the node ran")]
    Gone,
    #[error("it went back in time: {by} has seen a later state of it")]
    Outdated { by: NodeId },
    #[error("it went back in time: its log once reached {segment}")]
    LogBehind { segment: String },
    #[error("it {ours}, but {by} {theirs}")]
    InitialState { ours: InitialState, by: NodeId, theirs: InitialState },
}

impl OperatorError {
    pub(crate) fn at(self, path: &Path) -> StorageError {
        io_error("cannot use", path)(io::Error::other(self))
    }

    fn hint(&self) -> &'static str {
        match self {
            OperatorError::Gone => {
                "if the directory was only renamed, start the node with the new --dir. A copy that was taken \
                 while the node ran may lack acknowledged writes: replace the node, unless it is the only one"
            }
            OperatorError::Outdated { .. } | OperatorError::LogBehind { .. } => {
                "start it with its latest files; if a majority has lost them, rescue the data with `ordeal node \
                 backup`"
            }
            OperatorError::InitialState { .. } => {
                "run `ordeal node restore` for every member, with the same backup, an empty --dir and a new \
                 --cluster"
            }
        }
    }
}

impl StorageError {
    /// The operator's mistake behind this error, if any.
    pub(crate) fn operator_error(&self) -> Option<&OperatorError> {
        let StorageError::Io { source, .. } = self else { return None };
        source.get_ref()?.downcast_ref()
    }

    /// Whether space, descriptors or memory ran out. No data was harmed, and the operation may be retried.
    #[must_use]
    pub fn is_no_space(&self) -> bool {
        match self {
            StorageError::Log { source } => matches!(source, WalError::NoSpace { .. }),
            StorageError::Io { source, .. } => Shortage::behind(source).is_some(),
            _ => false,
        }
    }

    /// Whether the node may have lost votes or acknowledged entries, and so must never vote again under its
    /// id.
    #[must_use]
    pub fn forgot(&self) -> bool {
        matches!(
            self,
            StorageError::LostEntries { .. }
                | StorageError::Forgot { .. }
                | StorageError::Holes { .. }
                | StorageError::Unreadable { .. }
        ) || matches!(
            self.operator_error(),
            Some(OperatorError::Outdated { .. } | OperatorError::LogBehind { .. })
        )
    }

    /// A suggested remedy.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            StorageError::Foreign { .. } => {
                "give the directory of this node with --dir, or a new one".to_owned()
            }
            StorageError::Layout { found, .. } => {
                format!("a cluster's layout cannot change: {}", found.layout)
            }
            StorageError::NotOurs { .. } => "give an empty or a new directory with --dir".to_owned(),
            StorageError::Locked { dir, .. } => {
                format!("stop it first: fuser -v {}", shell_quoted(&dir.join("lock")))
            }
            StorageError::NoSpace { dir, .. } => {
                format!("make space on the disk: df -h {}", shell_quoted(dir))
            }
            StorageError::Format { .. } => "start it with the build that wrote it, or a newer one".to_owned(),
            StorageError::LostEntries { .. }
            | StorageError::Forgot { .. }
            | StorageError::Holes { .. }
            | StorageError::Damaged { .. }
            | StorageError::Unreadable { .. }
            | StorageError::Inconsistent { .. } => DAMAGED_HINT.to_owned(),
            StorageError::Log { source } => log_hint(source),
            StorageError::Io { path, source, .. } => self
                .operator_error()
                .map_or_else(|| io_hint(path, source), |operator_error| operator_error.hint().to_owned()),
        }
    }
}

fn io_hint(path: &Path, source: &io::Error) -> String {
    match source.kind() {
        io::ErrorKind::StorageFull => {
            format!("make space on the disk: df -h {}", shell_quoted(path.parent().unwrap_or(path)))
        }
        io::ErrorKind::DirectoryNotEmpty => "give an empty or a new directory with --dir".to_owned(),
        io::ErrorKind::PermissionDenied => format!("check its owner and mode: ls -ld {}", shell_quoted(path)),
        _ => format!(
            "check the file and its disk: ls -l {}; dmesg | tail; then restart the node to run recovery",
            shell_quoted(path)
        ),
    }
}

/// Wraps an I/O error, for use with `map_err`.
pub(super) fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StorageError {
    move |source| StorageError::Io { what, path: path.to_owned(), source }
}

/// Ignores a lack of space during housekeeping.
pub(super) fn unless_full(done: Result<(), StorageError>) -> Result<(), StorageError> {
    match done {
        Err(error) if !error.is_no_space() => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Quotes a path for a command in a hint.
pub(crate) fn shell_quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    // A leading dash would make it an option.
    let text = if text.starts_with('-') { format!("./{text}") } else { text.into_owned() };
    shlex::Quoter::new().allow_nul(true).quote(&text).map_or_else(|_| text.clone(), Into::into)
}

/// Such as `entries 5 to 7 of term 3 are`.
fn slots(first: u64, last: u64, term: Option<u64>) -> String {
    let term = term.map_or_else(|| "of an unknown term".to_owned(), |term| format!("of term {term}"));
    if first == last {
        format!("entry {first} {term} is")
    } else {
        format!("entries {first} to {last} {term} are")
    }
}

const DAMAGED_HINT: &str = "keep the directory for analysis; the disk has lost or corrupted durable data, \
                            and a member that lost data must not vote again under the same id";

/// Separates a WAL error from its hint.
const HINT: &str = "\nhint: ";

fn before_hint(error: &WalError) -> String {
    let text = error.to_string();
    text.split_once(HINT).map_or(text.clone(), |(before, _)| before.to_owned())
}

fn log_hint(error: &WalError) -> String {
    match error {
        WalError::Locked { path } => format!("stop it first: fuser -v {}", shell_quoted(path)),
        WalError::NoSpace { path, shortage: Shortage::Disk, .. } => {
            io_hint(path, &io::ErrorKind::StorageFull.into())
        }
        WalError::NoSpace { .. } => {
            error.to_string().split_once(HINT).map_or_else(String::new, |(_, hint)| hint.to_owned())
        }
        WalError::Foreign { .. } => "give the directory of this node with --dir, or a new one".to_owned(),
        WalError::Version { .. } | WalError::Flags { .. } => {
            "start it with the build that wrote it, or a newer one".to_owned()
        }
        // Found at run time. Recovery handles the corruption and repairs it from peers.
        WalError::Damaged { .. } | WalError::Poisoned { .. } | WalError::TooLarge { .. } => {
            "start the node again: it repairs damaged entries from its peers".to_owned()
        }
        WalError::Io { path, source, .. } => io_hint(path, source),
    }
}
