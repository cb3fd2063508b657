//! Stalls one thread of an unmodified program at the entry of a function, to widen the windows of races.
//!
//! `table` lists the functions of an executable or a library, with `golang` for Go and `unwind` for the rest, and
//! `names` matches them against patterns. `program` finds them in a process, and writes breakpoints. A `session` of the
//! node's tracer holds the threads that hit one, and `waits` keeps it from prolonging their timeouts. `policy` chooses the
//! functions and the lengths. In CPython a held thread would keep the global interpreter lock, so `python` makes its
//! threads switch more often instead. A [`Staller`] does all this for one node.
//!
//! A breakpoint kills a thread that is not traced. So none is written until every thread of its process is traced, and
//! all are removed before the session ends.
//!
//! A program can notice the tracing. Each breakpoint delays its thread by about a millisecond, even without a
//! stall. If a thread blocks SIGTRAP and hits a breakpoint, the kernel resets the handler of that signal.
//! Except in Go, a program that handles or ignores SIGTRAP is therefore stalled only with a pattern.

mod golang;
mod names;
mod policy;
mod program;
mod python;
mod session;
mod staller;
mod table;
mod threads;
mod unwind;
mod waits;

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::unistd::Pid;

pub use self::names::exact_pattern;
pub use self::policy::{Budget, Calm};
pub use self::staller::{Findings, Staller};
pub use self::table::Tables;
use super::sandbox::command::this_program;
use super::tracer::{Tracer, tracee};

/// Variables for programs in Go, unless they are set. A held thread keeps its share of the scheduler, and blocks a
/// garbage collection, either of which could stop all other threads too.
pub const GO_VARIABLES: [(&str, &str); 2] = [("GOMAXPROCS", "8"), ("GOGC", "800")];

/// A thread that was held.
#[derive(Debug, Clone)]
pub struct Held {
    pub thread: i32,
    pub function: String,
    pub since: Instant,
    pub length: Duration,
}

/// Attaches to a test program, and fails with the reason if this machine cannot stall threads.
///
/// # Errors
/// On another processor than x86-64, or without `ptrace`.
pub fn prove_stalls() -> anyhow::Result<()> {
    ensure!(cfg!(target_arch = "x86_64"), "breakpoints are implemented only for x86-64");
    let mut command = this_program();
    command.args(["lab-exec", "timed-wait", "10000"]).stdin(Stdio::null()).stdout(Stdio::null());
    let mut child = command.spawn().context("start a test program")?;
    let pid = Pid::from_raw(child.id().cast_signed());
    let traced = Tracer::default().run(|| {
        tracee::seize(pid).context("ptrace is not permitted")?;
        tracee::Memory::open(pid).map(drop)
    });
    child.kill().and_then(|()| child.wait()).context("end the test program")?;
    traced
}
