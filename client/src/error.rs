//! Client errors, which distinguish a definite failure from an unknown outcome.

use std::fmt;
use std::io;
use std::time::Duration;

use crate::wire::txn::TxnError;
use crate::wire::{ClusterId, DecodeError, FrameError, HandshakeRefusal, NodeId, RefusalReason};

/// Why an operation has no result. Check [`ClientError::may_have_happened`] first.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The configuration is invalid. Nothing was sent.
    #[error("{0}")]
    Config(String),
    /// A key, a value or the result of an append is too long, or the data has reached the quota. The
    /// operation had no effect.
    #[error("{what} of {bytes} bytes, the limit is {limit}")]
    TooLong {
        /// `key` or `value`.
        what: String,
        /// How long it is or would be.
        bytes: u64,
        /// The limit.
        limit: u64,
    },
    /// A node refused permanently. The operation had no effect.
    #[error("{node} refuses: {reason}")]
    Refused {
        /// The refusing node.
        node: NodeId,
        /// The reason.
        reason: RefusalReason,
    },
    /// The transaction is invalid. Nothing was sent.
    #[error(transparent)]
    Txn(#[from] TxnError),
    /// Every endpoint belongs to another cluster or protocol, or rejects our certificate or user. The
    /// operation had no effect.
    #[error("no endpoint is usable; the last one, {0}")]
    Strangers(String),
    /// No node accepted the operation before the deadline. It had no effect.
    #[error("not done: {0}")]
    Unavailable(Tries),
    /// A node may have received the operation, but no result arrived. It may take effect at any time, or
    /// never.
    #[error("outcome unknown, it may have happened: {0}")]
    Unknown(Tries),
    /// The node gave no valid reply to [`status`](crate::status) or [`welcome`](crate::welcome).
    #[error("{address}: {reason}")]
    Node {
        /// The node's address.
        address: String,
        /// The cause.
        reason: LinkError,
    },
}

/// The reason that a quarantined node gives for refusing a client.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Quarantined(pub(crate) String);

impl ClientError {
    /// Whether a node refused [`status`](crate::status) or [`welcome`](crate::welcome) because its data directory is a
    /// copy that its peers have not accepted.
    #[must_use]
    pub fn is_quarantined(&self) -> bool {
        let ClientError::Node { reason: LinkError::Connect(error), .. } = self else { return false };
        error.get_ref().is_some_and(|cause| cause.is::<Quarantined>())
    }

    /// Whether a write was refused because the data has reached the quota.
    #[must_use]
    pub fn is_over_quota(&self) -> bool {
        matches!(self, ClientError::TooLong { what, .. } if what == crate::wire::usage::QUOTA_EXCEEDED)
    }

    /// Whether the operation may have taken effect or still may. False guarantees that it never will.
    #[must_use]
    pub fn may_have_happened(&self) -> bool {
        match self {
            ClientError::Unknown(_) => true,
            ClientError::Config(_)
            | ClientError::TooLong { .. }
            | ClientError::Refused { .. }
            | ClientError::Txn(_)
            | ClientError::Strangers(_)
            | ClientError::Unavailable(_)
            | ClientError::Node { .. } => false,
        }
    }
}

/// A summary of an operation's attempts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tries {
    /// How many attempts were begun.
    pub attempts: u32,
    /// How long it took.
    pub after: Duration,
    /// The last attempt's node and error; `None` if there was no time for an attempt.
    pub last: Option<String>,
}

impl fmt::Display for Tries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.attempts == 1 { "attempt" } else { "attempts" };
        write!(f, "{} {plural} in {} ms", self.attempts, self.after.as_millis())?;
        self.last.iter().try_for_each(|last| write!(f, "; last: {last}"))
    }
}

/// Why a connection to a node could not be made or used.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The name does not resolve, or the address is refused or unreachable.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// An open connection failed.
    #[error("connection failed: {0}")]
    Io(io::Error),
    /// The node ended the connection.
    #[error("connection closed by the node")]
    Closed,
    /// No answer in time.
    #[error("no answer within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// The node sent an invalid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The node sent an undecodable message.
    #[error(transparent)]
    Body(#[from] DecodeError),
    /// The node rejected the handshake.
    #[error("the node {0}")]
    Refused(HandshakeRefusal),
    /// The node belongs to another cluster.
    #[error("belongs to cluster {found}, expected {expected}")]
    WrongCluster {
        /// The node's cluster.
        found: ClusterId,
        /// The expected cluster.
        expected: ClusterId,
    },
    /// A different node answered.
    #[error("is {found}, expected {expected}")]
    WrongNode {
        /// The node that answered.
        found: NodeId,
        /// The expected node.
        expected: NodeId,
    },
    /// An unexpected message.
    #[error("protocol error: {0}")]
    Protocol(String),
}

impl LinkError {
    /// Whether the endpoint is permanently incompatible.
    pub(crate) fn is_foreign(&self) -> bool {
        match self {
            LinkError::WrongCluster { .. } => true,
            LinkError::Refused(refusal) => match refusal {
                HandshakeRefusal::Version { .. }
                | HandshakeRefusal::Cluster { .. }
                | HandshakeRefusal::Layout { .. }
                | HandshakeRefusal::InitialMembers { .. }
                | HandshakeRefusal::Directory { .. }
                | HandshakeRefusal::OtherUser => true,
                HandshakeRefusal::Node { .. } | HandshakeRefusal::Full => false,
            },
            LinkError::Io(error) => crate::tls::is_rejection(error),
            LinkError::Connect(_)
            | LinkError::Closed
            | LinkError::Timeout(_)
            | LinkError::Frame(_)
            | LinkError::Body(_)
            | LinkError::WrongNode { .. }
            | LinkError::Protocol(_) => false,
        }
    }
}
