//! Per-process clock faults that need neither root nor a permanent tracer.
//!
//! Programs read the time through the vDSO, a library that the kernel maps into every process and whose
//! address it passes in `AT_SYSINFO_EHDR`. [`spawn`] and [`install`](fn@install) point that entry at a
//! patched copy:
//!
//! ```text
//!   AT_SYSINFO_EHDR ──▶ vDSO copy ──▶ replacement code ──▶ real vDSO
//!                                           └──▶ page shared with the harness
//! ```
//!
//! The harness writes each clock's parameters ([`ClockFunction`]) to the [`Page`] while the process runs.
//!
//! Direct system calls and kernel timers are unaffected, so sleeps and `epoll` timeouts keep their length. A
//! wait for an absolute monotonic deadline changes by the clock's offset; monotonic faults are therefore
//! small and are corrected afterwards. The patch survives `fork` but not `exec`, and needs x86-64.

mod fault;
mod function;
mod page;
mod speed;
mod start;

#[cfg(target_arch = "x86_64")]
#[path = "x86/code.rs"]
mod code;
#[cfg(target_arch = "x86_64")]
#[path = "x86/install.rs"]
mod install;
#[cfg(target_arch = "x86_64")]
#[path = "x86/vdso.rs"]
mod vdso;

pub use fault::ClockFault;
pub use function::ClockFunction;
#[cfg(target_arch = "x86_64")]
pub use install::install;
pub use page::{ClockReading, Page};
pub use speed::Speed;
pub use start::{refused, spawn};

#[doc(hidden)]
pub use crate::compat::clocks::*;

/// Clock faults are not supported on this architecture.
///
/// # Errors
/// Always.
#[cfg(not(target_arch = "x86_64"))]
pub fn install(_pid: nix::unistd::Pid, _page: &Page) -> anyhow::Result<()> {
    anyhow::bail!("clock faults need x86-64")
}
