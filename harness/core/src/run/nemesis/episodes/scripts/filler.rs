//! Fills the log with writes outside the history, for a system that keeps more entries than clients write in an episode.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ordeal_history::{Call, Outcome};

use super::super::context::{Context, Step};
use crate::run::recovery::client_setup;

const WRITERS: u32 = 24;
/// More writes would take the time of a whole run.
const WRITES_MAX: u64 = 20_000;
const TIME_MAX: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Writes until a follower that is away needs a snapshot. Returns whether that took any writes, and they succeeded.
pub(crate) fn fill_log(cx: &mut Context<'_>) -> Step<bool> {
    let needed = cx.capabilities.snapshot_lag;
    if needed > WRITES_MAX {
        cx.not_reached(format!(
            "a snapshot needs {needed} writes, and an episode sends at most {WRITES_MAX}"
        ));
    }
    // A trap would hold a call for all that time, and other fault kinds come first.
    let is_busy = cx.trap.is_some() || cx.allowance.waiting_kinds > 0;
    if !(1..=WRITES_MAX).contains(&needed) || !cx.capabilities.takes_probe_writes || is_busy {
        return Ok(false);
    }
    cx.allow(TIME_MAX);
    if cx.time_left() < TIME_MAX / 2 {
        return Ok(false);
    }
    let mut setup = client_setup(cx.cluster, cx.run.spec.settings(), cx.leader);
    setup.members.retain(|node, _| *node == cx.leader || cx.is_up(*node));
    let (system, stop, deadline) =
        (cx.cluster.system(), cx.run.session.stop, Instant::now() + cx.time_left());
    let written = AtomicU64::new(0);
    let write = || {
        let Ok(mut client) = system.client(setup.clone()) else { return };
        while written.load(Ordering::Relaxed) < needed && Instant::now() < deadline && !stop.is_set() {
            match client.call("probe-0", &Call::Write("probe".into())).0 {
                Outcome::Ok(..) => _ = written.fetch_add(1, Ordering::Relaxed),
                Outcome::Failed(_) | Outcome::Unknown(_) => _ = stop.wait(RETRY_PAUSE),
            }
        }
    };
    std::thread::scope(|scope| (0..WRITERS).for_each(|_| _ = scope.spawn(write)));
    let written = written.into_inner();
    cx.note(format!("writes to fill the log: {written}"));
    cx.renew();
    cx.wait(0.0).map(|()| written >= needed)
}
