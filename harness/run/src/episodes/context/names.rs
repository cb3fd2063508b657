//! The names of the episodes and phases that the code treats specially.

use ordeal_plan::KILL_POINT;

/// The episode of an action is named by this and the action's name.
pub const ACTION_PREFIX: &str = "action-";
pub const INTERRUPT: &str = "interrupt";
pub const WALK: &str = "walk";
pub const GROW: &str = "grow";
pub const SLOW_CLOCK: &str = "slow-clock";
pub const LAGGING_FOLLOWER: &str = "lagging-follower";
pub const LONG_OUTAGE: &str = "long-outage";
pub const CUT_ROLES: &str = "cut-roles";
pub const FLAKY_LINKS: &str = "flaky-links";
pub const ROLLING_RESTART: &str = "rolling-restart";
/// The episodes that can have explicit steps, and the one that can name its files.
pub const CRASH_POINT: &str = "crash-point";
pub const COMPOSE: &str = "compose";
pub const CORRUPT_REPLICA: &str = "corrupt-replica";
/// The phases that are no episode: a cluster without faults, and a node that recovers from a crash.
pub(crate) const STEADY: &str = "steady";
pub const RESTART: &str = "restart";
/// Those of crash points only: a follower that lags, writes that only a bare quorum has, and a new leader whose quorum
/// needs a follower that lags.
pub const CATCH_UP: &str = "catch-up";
pub const BARE_QUORUM: &str = "bare-quorum";
pub const TAKEOVER: &str = "takeover";
/// A bare quorum whose members change after each strike.
pub const ROTATING_QUORUM: &str = "rotating-quorum";

/// Returns whether an episode strikes at file-system calls.
pub fn strikes_calls(name: &str) -> bool {
    [CRASH_POINT, KILL_POINT].contains(&name)
}
