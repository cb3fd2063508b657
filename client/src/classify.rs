//! The reply classifier shared by the blocking client and the pipeline.
//!
//! It decides whether a reply ends an operation, and whether a write is still known not to have happened. It
//! updates the routing table and the retry state, and performs no I/O.

use crate::mutant::mutant;
use crate::retry::{Next, RetryState, Stop};
use crate::router::Router;
use crate::wire::{GroupId, NodeId, Owner, ReadLevel, RefusalReason, Reply, RequestBody, WriteOp};

/// The driver's next step after a reply.
#[derive(Debug)]
pub(crate) enum Disposition {
    /// The reply answers the request.
    Answer(Reply),
    /// Try again.
    Retry(Next),
    /// Try again on a new connection, whose handshake refreshes the shard map.
    Reconnect(Next),
    /// Retrying the same request cannot succeed.
    Stop(Stop),
}

/// Classifies `node`'s reply to `request`. `group` is the group addressed, or `None` if any node would do.
pub(crate) fn classify(
    router: &mut Router,
    retry: &mut RetryState,
    group: Option<GroupId>,
    request: &RequestBody,
    node: NodeId,
    reply: Reply,
) -> Disposition {
    match reply {
        Reply::Refused(reason) => {
            retry.may_be_received &= !mutant("last-refusal-reported");
            retry.note(node, &reason.to_string());
            classify_refusal(router, group, node, reason)
        }
        Reply::Unknown
            if mutant("unknown-write-resubmitted") && matches!(request, RequestBody::Write { .. }) =>
        {
            Disposition::Stop(Stop::SessionLost { node, reason: RefusalReason::SessionUnknown })
        }
        Reply::Unknown => {
            retry.note(node, "accepted the request but does not know its outcome");
            retry.may_be_received = true;
            Disposition::Retry(Next::Pause)
        }
        reply if is_reply_to(&reply, request) => {
            if let Some(group) = group.filter(|_| is_for_leader(request)) {
                router.set_leader(group, node);
            }
            Disposition::Answer(reply)
        }
        _ => {
            retry.note(node, "protocol error: the reply does not fit the request");
            retry.may_be_received = true;
            Disposition::Reconnect(Next::Pause)
        }
    }
}

fn classify_refusal(
    router: &mut Router,
    addressed: Option<GroupId>,
    node: NodeId,
    reason: RefusalReason,
) -> Disposition {
    let follow_or_pause = |redirected| if redirected { Next::Follow } else { Next::Pause };
    match reason {
        RefusalReason::NotLeader { group, leader } => {
            let next = follow_or_pause(router.hinted(node, group, leader.as_ref()));
            // A node that names another group has a different shard map.
            if addressed.is_some_and(|addressed| addressed != group) {
                Disposition::Reconnect(next)
            } else {
                Disposition::Retry(next)
            }
        }
        RefusalReason::Busy
        | RefusalReason::DiskFull
        | RefusalReason::WindowFull { .. }
        | RefusalReason::MembersBusy
        | RefusalReason::Frozen { .. } => Disposition::Retry(Next::Pause),
        RefusalReason::Moved { shard, epoch, group } => {
            Disposition::Retry(follow_or_pause(router.moved(shard, Owner { group, epoch })))
        }
        RefusalReason::WrongGroup { .. } | RefusalReason::Stopping => {
            router.forget_leader(addressed.unwrap_or(GroupId(0)));
            Disposition::Reconnect(Next::Pause)
        }
        RefusalReason::SessionUnknown | RefusalReason::SequencePast => {
            Disposition::Stop(Stop::SessionLost { node, reason })
        }
        RefusalReason::TooLong { .. } | RefusalReason::Unfit(_) | RefusalReason::Compacted { .. } => {
            Disposition::Stop(Stop::Refused { node, reason })
        }
    }
}

/// Whether only a leader can answer the request.
fn is_for_leader(body: &RequestBody) -> bool {
    !matches!(body, RequestBody::Read { level: ReadLevel::Follower | ReadLevel::Stale, .. })
}

/// Whether `reply` has the type that the request expects.
fn is_reply_to(reply: &Reply, request: &RequestBody) -> bool {
    match reply {
        Reply::Status(_) => matches!(request, RequestBody::Status),
        Reply::SessionOpened(_) => matches!(request, RequestBody::OpenSession { .. }),
        Reply::Value(_) => matches!(request, RequestBody::Read { .. }),
        Reply::Written { .. } => {
            matches!(request, RequestBody::Write { op, .. } if !matches!(op, WriteOp::Txn(_)))
        }
        Reply::CasFailed { .. } => matches!(request, RequestBody::Write { op: WriteOp::Cas { .. }, .. }),
        Reply::Txn { .. } => matches!(request, RequestBody::Write { op: WriteOp::Txn(_), .. }),
        Reply::Members { .. } => matches!(request, RequestBody::ChangeMembers { .. }),
        Reply::Transferring { .. } => matches!(request, RequestBody::Transfer { .. }),
        Reply::Configuration(_) => {
            matches!(request, RequestBody::Configuration { .. } | RequestBody::Watch { .. })
        }
        Reply::Changes { .. } => matches!(request, RequestBody::Changes { .. }),
        Reply::Page(_) => matches!(request, RequestBody::Scan(_)),
        Reply::Usage(_) => matches!(request, RequestBody::Usage),
        Reply::Decided(_) => matches!(request, RequestBody::Admin { .. }),
        Reply::Refused(_) | Reply::Unknown => false,
    }
}
