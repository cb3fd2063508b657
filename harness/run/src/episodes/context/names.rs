//! The names of the episodes and phases that the code treats specially.

/// The episode of an action is named by this and the action's name.
pub(crate) const ACTION_PREFIX: &str = "action-";
pub(crate) const INTERRUPT: &str = "interrupt";
pub(crate) const WALK: &str = "walk";
pub(crate) const GROW: &str = "grow";
pub(crate) const SLOW_CLOCK: &str = "slow-clock";
pub(crate) const LAGGING_FOLLOWER: &str = "lagging-follower";
pub(crate) const LONG_OUTAGE: &str = "long-outage";
pub(crate) const CUT_ROLES: &str = "cut-roles";
/// The episodes that can have explicit steps, and the one that can name its files.
pub(crate) const CRASH_POINT: &str = "crash-point";
pub(crate) const COMPOSE: &str = "compose";
pub(crate) const CORRUPT_REPLICA: &str = "corrupt-replica";
/// The phases that are no episode: a cluster without faults, and a node that recovers from a crash.
pub(crate) const STEADY: &str = "steady";
pub(crate) const RESTART: &str = "restart";
/// Those of crash points only: a follower that lags, writes that only a bare quorum has, and a new leader whose quorum
/// needs a follower that lags.
pub(crate) const CATCH_UP: &str = "catch-up";
pub(crate) const BARE_QUORUM: &str = "bare-quorum";
pub(crate) const TAKEOVER: &str = "takeover";
/// A bare quorum whose members change after each strike.
pub(crate) const ROTATING_QUORUM: &str = "rotating-quorum";
