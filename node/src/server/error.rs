//! Fatal server errors, each with a hint for the operator.

use std::io;
use std::net::SocketAddr;

use ordeal_client::wire::NodeId;

use crate::engine::EngineError;
use crate::storage::StorageError;

/// Why a server cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The address cannot be listened on.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// A storage error.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The recovered state does not fit the flags.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A peer knows this node with a different data directory, so its votes and acknowledged entries are
    /// lost.
    #[error("{by} knows this node with another data directory: its votes and entries are lost")]
    Disowned {
        /// That peer.
        by: NodeId,
        /// The highest node id that the peers know.
        newest: NodeId,
    },
    /// The event loop itself failed.
    #[error("event loop: {what}: {source}")]
    Loop {
        /// The failed operation.
        what: &'static str,
        /// The I/O error.
        source: io::Error,
    },
}

impl ServerError {
    /// A suggested remedy.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            ServerError::Listen { address, source } => match source.kind() {
                io::ErrorKind::AddrInUse => {
                    format!(
                        "find the process that uses it: ss -ltnp 'sport = :{}'; port 0 takes any free one",
                        address.port()
                    )
                }
                io::ErrorKind::AddrNotAvailable => {
                    "this machine does not have that address: ip -brief address".to_owned()
                }
                io::ErrorKind::PermissionDenied => "use a port from 1024 on".to_owned(),
                _ => "choose another address".to_owned(),
            },
            ServerError::Storage(error) => error.hint(),
            ServerError::Engine(_) => {
                "start the node with the flags with which its directory was written".to_owned()
            }
            ServerError::Disowned { .. } => {
                "start it with its original directory, or a new node under an id that was never used"
                    .to_owned()
            }
            ServerError::Loop { .. } => "check the process limits: ulimit -a".to_owned(),
        }
    }
}

/// Wraps an I/O error, for use with `map_err`.
pub(super) fn loop_error(what: &'static str) -> impl FnOnce(io::Error) -> ServerError {
    move |source| ServerError::Loop { what, source }
}
