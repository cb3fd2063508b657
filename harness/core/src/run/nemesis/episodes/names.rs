//! The names of the episodes and situations that the code treats specially.

use crate::plan::KILL_POINT;

/// The episode of an action is named by this and the action's name.
pub(super) const ACTION_PREFIX: &str = "action-";
pub(super) const INTERRUPT: &str = "interrupt";
pub(super) const SLOW_CLOCK: &str = "slow-clock";
pub(super) const LONG_OUTAGE: &str = "long-outage";
/// The episodes of a system with roles.
pub(super) const CUT_ROLES: &str = "cut-roles";
pub(super) const KILL_PROCESS: &str = "kill-process";
pub(super) const PAUSE_PROCESS: &str = "pause-process";
pub(super) const CUT_CLIENTS: &str = "cut-clients";
pub(super) const PAUSE_CLIENTS: &str = "pause-clients";
/// The episodes that can have explicit steps, and the one that can name its files.
pub(super) const CRASH_POINT: &str = "crash-point";
pub(super) const COMPOSE: &str = "compose";
pub(super) const CORRUPT_REPLICA: &str = "corrupt-replica";
/// The situations that are no episode: a cluster without faults, and a node that recovers from a crash.
pub(in crate::run) const STEADY: &str = "steady";
pub(super) const RESTART: &str = "restart";
/// Those of crash points only: a follower that lags, writes that only a bare quorum has, and a new leader whose quorum
/// needs a follower that lags.
pub(super) const CATCH_UP: &str = "catch-up";
pub(super) const BARE_QUORUM: &str = "bare-quorum";
pub(super) const TAKEOVER: &str = "takeover";

/// Returns whether an episode strikes at file-system calls.
pub(super) fn strikes_calls(name: &str) -> bool {
    [CRASH_POINT, KILL_POINT].contains(&name)
}
