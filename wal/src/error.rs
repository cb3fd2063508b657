//! WAL errors, distinguished by how the caller can recover.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;

/// Why a WAL operation failed.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// Another process or another [`crate::Wal`] has the log open.
    #[error("{} is held by another process\nhint: fuser -v {}", path.display(), path.display())]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// The log belongs to another store. Nothing was modified.
    #[error("{} belongs to store {found:016x}, not to {expected:016x}", path.display())]
    Foreign {
        /// The offending segment.
        path: PathBuf,
        /// The store it belongs to.
        found: u64,
        /// The store of the caller's [`crate::Options`].
        expected: u64,
    },
    /// The format version is unsupported. Nothing was modified.
    #[error("{} has format version {found}, this build reads {}", path.display(), crate::VERSION)]
    Version {
        /// The offending segment.
        path: PathBuf,
        /// Its version.
        found: u16,
    },
    /// The log uses unsupported features. Nothing was modified.
    #[error("{} uses features that this build does not know: {flags:#x}", path.display())]
    Flags {
        /// The offending segment.
        path: PathBuf,
        /// Its incompatible flags.
        flags: u32,
    },
    /// Durable data is corrupt and its content is unknown.
    #[error("{}: {what} at {offset}", path.display())]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// The offset in the segment.
        offset: u64,
        /// The invalid field, such as `magic of header`.
        what: &'static str,
    },
    /// A resource ran out. The log is unchanged and the call may be retried. Batches without entries can
    /// still use the reserve.
    #[error("no {shortage} for {wanted} bytes in {}{}", path.display(), shortage.hint(path))]
    NoSpace {
        /// The file that did not fit, or the directory of the log.
        path: PathBuf,
        /// The size of the segment or read buffer that was needed.
        wanted: u64,
        /// The exhausted resource.
        shortage: Shortage,
    },
    /// An earlier call failed and left the disk in an unknown state. The log must be reopened.
    #[error("log is unusable after an earlier failure: {cause}")]
    Poisoned {
        /// The earlier error.
        cause: String,
    },
    /// The batch, or the data that recovery must rewrite, exceeds the maximum size. Nothing was written.
    #[error("batch of {bytes} bytes, the limit is {}", crate::FRAME_BYTES_MAX)]
    TooLarge {
        /// Bytes of its frame.
        bytes: usize,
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

/// A temporarily exhausted resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// The disk is full, or its quota used up.
    Disk,
    /// [`crate::Options::total_bytes_max`], given here, is reached.
    Limit(u64),
    /// No file descriptor is available.
    Descriptors,
    /// No more memory can be mapped.
    Memory,
}

impl Shortage {
    /// The shortage that caused an I/O error, if any.
    #[must_use]
    pub fn behind(error: &io::Error) -> Option<Shortage> {
        match (error.kind(), error.raw_os_error().map(Errno::from_raw)) {
            (io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded, _) => Some(Shortage::Disk),
            (_, Some(Errno::EMFILE | Errno::ENFILE)) => Some(Shortage::Descriptors),
            (_, Some(Errno::ENOMEM)) => Some(Shortage::Memory),
            _ => None,
        }
    }

    fn hint(self, path: &Path) -> String {
        match self {
            Shortage::Disk => format!("\nhint: df -h {}", path.parent().unwrap_or(path).display()),
            Shortage::Limit(limit) => {
                format!(": the log may hold {limit}\nhint: compact its groups, or allow more")
            }
            Shortage::Descriptors => "\nhint: ulimit -n".to_owned(),
            Shortage::Memory => "\nhint: ulimit -v; free -m".to_owned(),
        }
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Shortage::Disk | Shortage::Limit(_) => "space",
            Shortage::Descriptors => "descriptor left",
            Shortage::Memory => "memory",
        })
    }
}

/// Wraps an I/O error, for use with `map_err`.
pub(crate) fn io_error(what: &'static str, path: PathBuf) -> impl FnOnce(io::Error) -> WalError {
    move |source| WalError::Io { what, path, source }
}

/// Like [`io_error`], but maps resource exhaustion to [`WalError::NoSpace`].
pub(crate) fn space_error(
    what: &'static str,
    path: PathBuf,
    wanted: u64,
) -> impl FnOnce(io::Error) -> WalError {
    move |source| match Shortage::behind(&source) {
        Some(shortage) => WalError::NoSpace { path, wanted, shortage },
        None => WalError::Io { what, path, source },
    }
}
