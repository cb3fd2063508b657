//! Replaces the clocks of unmodified programs, to inject clock faults and to make time run faster. It needs neither
//! root nor a permanent tracer, but it needs x86-64.
//!
//! Programs read the time through the vDSO, a library that the kernel maps into every process and whose address it
//! passes in `AT_SYSINFO_EHDR`. A seccomp filter reports each `execve` in a process tree. The harness then attaches for
//! a moment, and points that entry at a patched copy:
//!
//! ```text
//!   AT_SYSINFO_EHDR ──▶ vDSO copy ──▶ replacement code ──▶ real vDSO
//!                                           └──▶ page shared with the harness
//! ```
//!
//! The replacement code multiplies the time since the `epoch` by the [`Speed`], and applies the fault whose parameters
//! (`ClockFunction`) the harness has written to the [`Page`].
//!
//! At a higher speed, the filter also reports each call with a timeout. The harness redirects the calling code to a hook
//! that shortens the timeout, so that later calls from there need no harness. At speed 1, direct system calls and kernel
//! timers are unaffected: a wait for an absolute monotonic deadline then changes by the clock's offset, which is why
//! monotonic faults are small and are corrected afterwards.
//!
//! Where the kernel refuses the filter, [`spawn`] and [`install`](fn@install) replace the clocks of the first program
//! only, at speed 1.
//!
//! A higher speed has these limits:
//!
//! - It cannot work under another seccomp listener, which some container runtimes install. A 32-bit program,
//!   or one that a debugger traces, is a set-up error.
//! - Real time remains in TCP's timers, the timeouts of io_uring, `rdtsc`, processor time, file times,
//!   `/proc/uptime`, the start times of processes, `times()`, `sysinfo()`, `SO_TIMESTAMP` and under Valgrind.
//! - Timers on processor time, as profilers use them, expire sooner by the same factor.
//! - A signal that arrives just as a call is reported can make it fail with `EINTR`, unless its handler has
//!   `SA_RESTART`.

mod epoch;
mod fault;
mod function;
#[cfg_attr(not(target_arch = "x86_64"), expect(dead_code, reason = "the clocks need x86-64"))]
mod page;
mod speed;
mod start;
pub(crate) mod trial;

#[cfg_attr(target_arch = "x86_64", path = "x86/mod.rs")]
#[cfg_attr(not(target_arch = "x86_64"), path = "unsupported.rs")]
mod arch;

pub use self::arch::install;
pub use self::fault::ClockFault;
pub(crate) use self::function::ClockFunction;
pub use self::page::Page;
pub use self::speed::Speed;
pub(crate) use self::start::attach;
pub use self::start::{Clocks, Installation, spawn};
pub use self::trial::{follows_exec, prove_speed, refused};
