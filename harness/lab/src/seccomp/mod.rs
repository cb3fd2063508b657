//! Passes chosen system calls of a process tree to the harness, through seccomp's user notifications (see
//! `seccomp_unotify(2)`).
//!
//! Before `lab-exec` starts a program, it installs a `filter` and sends its `Listener` to a `Server`. Children
//! inherit the filter. A process can have only one listener, so its disk and its clocks share that.

#[cfg_attr(not(target_arch = "x86_64"), expect(dead_code, reason = "the clocks need x86-64"))]
mod filter;
#[cfg_attr(not(target_arch = "x86_64"), expect(dead_code, reason = "the clocks need x86-64"))]
mod listener;
mod server;

pub(crate) use self::filter::{Condition, Rule};
pub(crate) use self::listener::{Answer, Listener, Notification, wait_status};
pub(crate) use self::server::{Handler, Server, connect};
