//! The system calls that wait for a time, set a timer or read a clock. The filter and the hook are both built from this
//! table, so the hook handles every call that the filter reports.

use nix::libc::{self, c_long};

use crate::seccomp::Condition::{self, NotNull, Positive};

/// A call, and the conditions under which it involves time.
pub(super) struct TimedCall {
    pub(super) number: c_long,
    pub(super) conditions: &'static [Condition],
    pub(super) kind: Kind,
}

/// Where a call has its times. Arguments count from 0.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// An argument points to a duration.
    Timeout(u8, Unit),
    /// The same, and the kernel replaces it with the time that is left.
    UpdatedTimeout(u8, Unit),
    /// An argument points to a deadline, on the clock in another argument or else on the wall clock.
    Deadline(u8, Option<u8>),
    /// After the call, an argument points to this many durations.
    Reports(u8, Unit, i32),
    /// `timer_settime` and `timerfd_settime`.
    SetTimer,
    SetIntervalTimer,
    Alarm,
    Sleep,
    ClockSleep,
    Futex,
    /// These have milliseconds, which are too coarse once divided, so the hook makes a call with nanoseconds instead.
    Poll,
    Epoll {
        has_mask: bool,
    },
    /// These have the arguments of a function in the vDSO.
    ClockGetTime,
    GetTimeOfDay,
    Time,
}

/// The unit of the fraction in a `timespec` or a `timeval`, in nanoseconds.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    Nanos = 1,
    Micros = 1_000,
}

const SYS_IO_PGETEVENTS: c_long = 333;
const SYS_FUTEX_WAIT: c_long = 455;

/// The first argument is a wall clock or a monotonic one, and not one of processor time.
const IS_CLOCK: Condition = one_of(0, &[0, 1, 4, 5, 6, 7, 8, 9, 11]);
/// `FUTEX_WAIT`, `FUTEX_LOCK_PI`, `FUTEX_WAIT_BITSET`, `FUTEX_WAIT_REQUEUE_PI` and `FUTEX_LOCK_PI2`.
const IS_FUTEX_WAIT: Condition = Condition::OneOf { argument: 1, mask: 127, values: &[0, 6, 9, 11, 13] };
/// `SO_RCVTIMEO` and `SO_SNDTIMEO` of `SOL_SOCKET`, by their old and their new numbers.
const IS_SOCKET_TIMEOUT: &[Condition] = &[one_of(1, &[1]), one_of(2, &[20, 21, 66, 67]), NotNull(3)];
/// `ITIMER_REAL`.
const IS_REAL_TIMER: &[Condition] = &[one_of(0, &[0]), NotNull(1)];

/// The most frequent calls come first.
pub(super) const CALLS: &[TimedCall] = &[
    call(libc::SYS_futex, &[IS_FUTEX_WAIT, NotNull(3)], Kind::Futex),
    call(libc::SYS_epoll_pwait, &[Positive(3)], Kind::Epoll { has_mask: true }),
    call(libc::SYS_epoll_wait, &[Positive(3)], Kind::Epoll { has_mask: false }),
    call(libc::SYS_epoll_pwait2, &[NotNull(3)], Kind::Timeout(3, Unit::Nanos)),
    call(libc::SYS_nanosleep, &[NotNull(0)], Kind::Sleep),
    call(libc::SYS_clock_nanosleep, &[IS_CLOCK, NotNull(2)], Kind::ClockSleep),
    call(libc::SYS_poll, &[Positive(2)], Kind::Poll),
    call(libc::SYS_ppoll, &[NotNull(2)], Kind::UpdatedTimeout(2, Unit::Nanos)),
    call(libc::SYS_select, &[NotNull(4)], Kind::UpdatedTimeout(4, Unit::Micros)),
    call(libc::SYS_pselect6, &[NotNull(4)], Kind::UpdatedTimeout(4, Unit::Nanos)),
    call(libc::SYS_recvmmsg, &[NotNull(4)], Kind::UpdatedTimeout(4, Unit::Nanos)),
    call(libc::SYS_semtimedop, &[NotNull(3)], Kind::Timeout(3, Unit::Nanos)),
    call(libc::SYS_rt_sigtimedwait, &[NotNull(2)], Kind::Timeout(2, Unit::Nanos)),
    call(libc::SYS_io_getevents, &[NotNull(4)], Kind::Timeout(4, Unit::Nanos)),
    call(SYS_IO_PGETEVENTS, &[NotNull(4)], Kind::Timeout(4, Unit::Nanos)),
    call(libc::SYS_futex_waitv, &[NotNull(3), one_of(4, &[0, 1])], Kind::Deadline(3, Some(4))),
    call(SYS_FUTEX_WAIT, &[NotNull(4), one_of(5, &[0, 1])], Kind::Deadline(4, Some(5))),
    call(libc::SYS_mq_timedsend, &[NotNull(4)], Kind::Deadline(4, None)),
    call(libc::SYS_mq_timedreceive, &[NotNull(4)], Kind::Deadline(4, None)),
    call(libc::SYS_timerfd_settime, &[NotNull(2)], Kind::SetTimer),
    call(libc::SYS_timer_settime, &[NotNull(2)], Kind::SetTimer),
    call(libc::SYS_setitimer, IS_REAL_TIMER, Kind::SetIntervalTimer),
    call(libc::SYS_alarm, &[], Kind::Alarm),
    call(libc::SYS_timerfd_gettime, &[NotNull(1)], Kind::Reports(1, Unit::Nanos, 2)),
    call(libc::SYS_timer_gettime, &[NotNull(1)], Kind::Reports(1, Unit::Nanos, 2)),
    call(libc::SYS_getitimer, IS_REAL_TIMER, Kind::Reports(1, Unit::Micros, 2)),
    call(libc::SYS_setsockopt, IS_SOCKET_TIMEOUT, Kind::Timeout(3, Unit::Micros)),
    call(libc::SYS_getsockopt, IS_SOCKET_TIMEOUT, Kind::Reports(3, Unit::Micros, 1)),
    call(libc::SYS_clock_gettime, &[IS_CLOCK, NotNull(1)], Kind::ClockGetTime),
    call(libc::SYS_gettimeofday, &[NotNull(0)], Kind::GetTimeOfDay),
    call(libc::SYS_time, &[], Kind::Time),
];

const fn call(number: c_long, conditions: &'static [Condition], kind: Kind) -> TimedCall {
    TimedCall { number, conditions, kind }
}

const fn one_of(argument: u8, values: &'static [u32]) -> Condition {
    Condition::OneOf { argument, mask: u32::MAX, values }
}
