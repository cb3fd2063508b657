//! The moment from which fast clocks diverge from real ones. It is the same for every process that this harness starts,
//! so their clocks agree, and continue across restarts.

use std::sync::LazyLock;

use nix::time::{ClockId, clock_gettime};

use super::Speed;

/// The wall clocks. At a higher speed they all show the first, because the steps of a coarse clock would grow.
pub(super) const WALL: [ClockId; 4] = [
    ClockId::CLOCK_REALTIME,
    ClockId::CLOCK_REALTIME_COARSE,
    ClockId::CLOCK_REALTIME_ALARM,
    ClockId::CLOCK_TAI,
];
/// The monotonic clocks. At a higher speed they too show the first, so a deadline is on one of only two clocks.
pub(super) const MONOTONIC: [ClockId; 5] = [
    ClockId::CLOCK_MONOTONIC,
    ClockId::CLOCK_MONOTONIC_RAW,
    ClockId::CLOCK_MONOTONIC_COARSE,
    ClockId::CLOCK_BOOTTIME,
    ClockId::CLOCK_BOOTTIME_ALARM,
];

/// The epoch on the wall clock and on the monotonic clock, in nanoseconds.
pub(super) static EPOCH: LazyLock<[i64; 2]> =
    LazyLock::new(|| [WALL[0], MONOTONIC[0]].map(|clock| read(clock).expect("every kernel has this clock")));

/// Returns the time on a correct clock that runs at this speed, in nanoseconds.
pub(super) fn now(clock: ClockId, speed: Speed) -> nix::Result<i64> {
    if !speed.is_fast() {
        return read(clock);
    }
    let (source, epoch) = if WALL.contains(&clock) { (WALL[0], EPOCH[0]) } else { (MONOTONIC[0], EPOCH[1]) };
    Ok(epoch + (read(source)? - epoch) * i64::from(speed.factor()))
}

fn read(clock: ClockId) -> nix::Result<i64> {
    clock_gettime(clock).map(|now| now.tv_sec() * 1_000_000_000 + now.tv_nsec())
}
