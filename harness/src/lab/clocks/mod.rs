//! Per-process clock faults that need neither root nor a permanent tracer.
//!
//! Programs read the time through the vDSO, a library that the kernel maps into every process and whose
//! address it passes in `AT_SYSINFO_EHDR`. [`spawn`] and [`graft`](fn@graft) point that entry at a patched
//! copy:
//!
//! ```text
//!   AT_SYSINFO_EHDR ──▶ vDSO copy ──▶ replacement code ──▶ real vDSO
//!                                           └──▶ page shared with the harness
//! ```
//!
//! The harness writes each clock's parameters ([`Course`]) to the [`Page`] while the process runs.
//!
//! Direct system calls and kernel timers are unaffected, so sleeps and `epoll` timeouts keep their length. A
//! wait for an absolute monotonic deadline changes by the clock's offset; monotonic faults are therefore
//! small and are corrected afterwards. The patch survives `fork` but not `exec`, and needs x86-64.

mod course;
mod page;
mod start;
mod wrong;

#[cfg(target_arch = "x86_64")]
mod code;
#[cfg(target_arch = "x86_64")]
mod graft;

pub use course::Course;
#[cfg(target_arch = "x86_64")]
pub use graft::graft;
pub use page::{Page, Told};
pub use start::{refused, spawn};
pub use wrong::Wrong;

/// Clock faults are not supported on this architecture.
///
/// # Errors
/// Always.
#[cfg(not(target_arch = "x86_64"))]
pub fn graft(_pid: nix::unistd::Pid, _page: &Page) -> anyhow::Result<()> {
    anyhow::bail!("clocks of single processes can be set on x86-64 only")
}
