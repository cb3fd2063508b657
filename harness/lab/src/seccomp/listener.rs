//! The system calls of seccomp's user notifications.
//!
//! The crates that cover notifications need libseccomp, so the calls are made here. So is the one that reads how a
//! process has ended from its pidfd, which no safe crate has.

#![expect(unsafe_code, reason = "no safe crate without a C library covers notifications")]

use std::io::{IoSlice, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

use nix::errno::Errno;
use nix::libc::{self, seccomp_notif, seccomp_notif_addfd, seccomp_notif_resp, sock_fprog};
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};

use super::filter::{Rule, compile};

/// The kernel's internal `ERESTARTNOINTR`.
const RESTART: i32 = 513;

nix::ioctl_readwrite!(receive_notification, b'!', 0, seccomp_notif);
nix::ioctl_readwrite!(send_response, b'!', 1, seccomp_notif_resp);
nix::ioctl_write_ptr!(check_id, b'!', 2, u64);
nix::ioctl_write_ptr!(add_descriptor, b'!', 3, seccomp_notif_addfd);
nix::ioctl_readwrite!(get_process_info, 0xFF, 11, libc::pidfd_info);

/// Returns the wait status of a process that has been reaped, if the kernel keeps that.
pub(crate) fn wait_status(pidfd: BorrowedFd<'_>) -> Option<i32> {
    let wanted = u64::from(libc::PIDFD_INFO_EXIT);
    // SAFETY: The struct has only integers.
    let mut info: libc::pidfd_info = unsafe { std::mem::zeroed() };
    info.mask = wanted;
    // SAFETY: The request has the size of `info`, and the kernel writes no more than that.
    unsafe { get_process_info(pidfd.as_raw_fd(), &raw mut info) }.ok()?;
    if info.mask & wanted == 0 { None } else { Some(info.exit_code) }
}

/// Receives the calls of a process and its descendants.
#[derive(Debug)]
pub struct Listener {
    file: OwnedFd,
    /// Whether a call that has been received waits for its answer in spite of signals and tracers.
    pub(crate) holds_calls: bool,
}

/// A call that waits for its answer.
#[derive(Debug, Clone, Copy)]
pub struct Notification {
    id: u64,
    pub(crate) thread: u32,
    pub(crate) number: libc::c_long,
    pub(crate) arguments: [u64; 6],
    /// The address after the calling instruction.
    pub(crate) return_address: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The kernel performs the call.
    Continue,
    Return(Result<(), Errno>),
    /// The thread makes the call again. It must have been interrupted by its tracer.
    Restart,
}

impl Listener {
    /// Filters the calling process, which needs `CAP_SYS_ADMIN` in its user namespace, or `no_new_privs`.
    pub(crate) fn install(rules: &[Rule]) -> Result<Listener, Errno> {
        let mut filter = compile(rules);
        let program =
            sock_fprog { len: filter.len().try_into().expect("a short filter"), filter: filter.as_mut_ptr() };
        let install = |more: libc::c_ulong| {
            let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW | more;
            // SAFETY: `program` describes `filter`, and both outlive the call, which only reads them.
            Errno::result(unsafe {
                libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program)
            })
        };
        // A real sync is not interrupted by signals. The flag needs Linux 5.19.
        let holding = install(libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV);
        let descriptor = holding.or_else(|_| install(0))?;
        // SAFETY: the kernel has just created the descriptor, and nothing else owns it.
        let file = unsafe { OwnedFd::from_raw_fd(descriptor.try_into().expect("a descriptor")) };
        Ok(Listener { file, holds_calls: holding.is_ok() })
    }

    /// Passes the listener to another process.
    pub(crate) fn send(self, socket: &UnixStream) -> Result<(), Errno> {
        let descriptors = [self.file.as_raw_fd()];
        let rights = [ControlMessage::ScmRights(&descriptors)];
        sendmsg::<()>(
            socket.as_raw_fd(),
            &[IoSlice::new(&[self.holds_calls.into()])],
            &rights,
            MsgFlags::empty(),
            None,
        )
        .map(drop)
    }

    /// Receives a listener, unless the other process has closed the socket without sending one.
    pub(super) fn receive(socket: &UnixStream) -> Option<Listener> {
        let (mut byte, mut space) = ([0], nix::cmsg_space!(RawFd));
        let mut buffers = [IoSliceMut::new(&mut byte)];
        let message =
            recvmsg::<()>(socket.as_raw_fd(), &mut buffers, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC);
        let ControlMessageOwned::ScmRights(descriptors) = message.ok()?.cmsgs().ok()?.next()? else {
            return None;
        };
        // SAFETY: the kernel has just added the descriptor to this process, and nothing else owns it.
        let file = unsafe { OwnedFd::from_raw_fd(*descriptors.first()?) };
        Some(Listener { file, holds_calls: byte == [1] })
    }

    /// Takes the next call. It fails if the caller has died meanwhile.
    pub(super) fn next(&self) -> Result<Notification, Errno> {
        let data = libc::seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
        let mut raw = seccomp_notif { id: 0, pid: 0, flags: 0, data };
        // SAFETY: the request's number holds the size of `raw`, and the kernel writes no more than that.
        unsafe { receive_notification(self.file.as_raw_fd(), &raw mut raw) }?;
        Ok(Notification {
            id: raw.id,
            thread: raw.pid,
            number: raw.data.nr.into(),
            arguments: raw.data.args,
            return_address: raw.data.instruction_pointer,
        })
    }

    /// Returns whether a call still waits. Until it stops waiting, the id of its thread cannot be another's.
    pub(crate) fn is_waiting(&self, call: &Notification) -> bool {
        // SAFETY: the kernel only reads the id, whose size the request's number holds.
        unsafe { check_id(self.file.as_raw_fd(), &raw const call.id) }.is_ok()
    }

    /// Gives the calling process a copy of a descriptor, which stays open across `exec`. It needs Linux 5.9.
    pub(crate) fn add_descriptor(&self, call: &Notification, file: BorrowedFd<'_>) -> Result<(), Errno> {
        let srcfd = file.as_raw_fd().cast_unsigned();
        let raw = seccomp_notif_addfd { id: call.id, flags: 0, srcfd, newfd: 0, newfd_flags: 0 };
        // SAFETY: the request's number holds the size of `raw`, and the kernel reads no more than that.
        unsafe { add_descriptor(self.file.as_raw_fd(), &raw const raw) }.map(drop)
    }

    /// Answers a call, unless it has stopped waiting.
    pub(crate) fn answer(&self, call: &Notification, answer: Answer) {
        let (flags, error) = match answer {
            Answer::Continue => (libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE, 0),
            Answer::Return(result) => (0, result.err().map_or(0, |error| error as i32)),
            Answer::Restart => (0, RESTART),
        };
        let mut raw = seccomp_notif_resp {
            id: call.id,
            val: 0,
            error: -error,
            flags: flags.try_into().expect("a flag"),
        };
        // SAFETY: the request's number holds the size of `raw`, and the kernel reads no more than that.
        let sent = unsafe { send_response(self.file.as_raw_fd(), &raw mut raw) };
        // Before Linux 5.5 a call cannot continue. Any other error means that the caller has died.
        if sent == Err(Errno::EINVAL) && answer == Answer::Continue {
            self.answer(call, Answer::Return(Err(Errno::ENOSYS)));
        }
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}
