//! Reports the system calls that FUSE never sees, through seccomp's user notifications (see `seccomp_unotify(2)`).
//!
//! The crates that cover notifications need libseccomp, so the calls are made here.

#![expect(unsafe_code, reason = "no safe crate without a C library covers notifications")]

use std::io::{IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

use nix::errno::Errno;
use nix::libc::{self, seccomp_notif, seccomp_notif_resp, sock_filter, sock_fprog};
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};

/// `AUDIT_ARCH_X86_64` or `AUDIT_ARCH_AARCH64`. On any other architecture the filter matches nothing.
const ARCHITECTURE: u32 = if cfg!(target_arch = "aarch64") { 0xC000_00B7 } else { 0xC000_003E };
const FS_IOC_FIEMAP: u32 = 0xC020_660B;
const RANGE_MODES: u32 = (libc::FALLOC_FL_COLLAPSE_RANGE | libc::FALLOC_FL_INSERT_RANGE).cast_unsigned();
/// Offsets in `seccomp_data`.
const NUMBER: u32 = 0;
const ARCH: u32 = 4;
const SECOND_ARGUMENT: u32 = 24;

nix::ioctl_readwrite!(receive_notification, b'!', 0, seccomp_notif);
nix::ioctl_readwrite!(send_response, b'!', 1, seccomp_notif_resp);

/// Receives the calls of a process and its descendants.
#[derive(Debug)]
pub(in crate::lab) struct Listener(pub(in crate::lab) OwnedFd);

/// A call that waits for its answer.
pub(in crate::lab) struct Notification {
    id: u64,
    pub(in crate::lab) thread: u32,
    pub(in crate::lab) call: Call,
    /// The descriptor that the call is about, if any.
    pub(in crate::lab) descriptor: Option<u64>,
}

pub(in crate::lab) enum Call {
    /// `sync` or `syncfs`.
    SyncAll,
    /// One that ext4 supports and FUSE refuses.
    Unsupported(&'static str),
}

impl Listener {
    /// Filters the calling process, which needs `CAP_SYS_ADMIN` in its user namespace.
    pub(in crate::lab) fn install() -> Result<Listener, Errno> {
        let step = |code: u32, k: u32, jt: u8, jf: u8| sock_filter {
            code: code.try_into().expect("an opcode"),
            jt,
            jf,
            k,
        };
        let load = |offset| step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0, 0);
        let equals = |value, yes, no| step(libc::BPF_JMP | libc::BPF_JEQ, value, yes, no);
        let is_call =
            |number: libc::c_long, yes, no| equals(number.try_into().expect("a call number"), yes, no);
        // A jump gives the number of steps to skip.
        let mut filter = [
            load(ARCH),
            equals(ARCHITECTURE, 0, 10),
            load(NUMBER),
            is_call(libc::SYS_sync, 7, 0),
            is_call(libc::SYS_syncfs, 6, 0),
            is_call(libc::SYS_fallocate, 0, 2),
            load(SECOND_ARGUMENT),
            step(libc::BPF_JMP | libc::BPF_JSET, RANGE_MODES, 3, 4),
            is_call(libc::SYS_ioctl, 0, 3),
            load(SECOND_ARGUMENT),
            equals(FS_IOC_FIEMAP, 0, 1),
            step(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0, 0),
            step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0, 0),
        ];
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
        let descriptor = install(libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV).or_else(|_| install(0))?;
        // SAFETY: the kernel has just created the descriptor, and nothing else owns it.
        Ok(Listener(unsafe { OwnedFd::from_raw_fd(descriptor.try_into().expect("a descriptor")) }))
    }

    /// Passes the listener to another process.
    pub(in crate::lab) fn send(self, socket: &UnixStream) -> Result<(), Errno> {
        let descriptors = [self.0.as_raw_fd()];
        let rights = [ControlMessage::ScmRights(&descriptors)];
        sendmsg::<()>(socket.as_raw_fd(), &[IoSlice::new(&[0])], &rights, MsgFlags::empty(), None).map(drop)
    }

    /// Receives a listener, unless the other process has closed the socket without sending one.
    pub(in crate::lab) fn receive(socket: &UnixStream) -> Option<Listener> {
        let (mut byte, mut space) = ([0], nix::cmsg_space!(RawFd));
        let mut buffers = [IoSliceMut::new(&mut byte)];
        let message =
            recvmsg::<()>(socket.as_raw_fd(), &mut buffers, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC);
        let ControlMessageOwned::ScmRights(descriptors) = message.ok()?.cmsgs().ok()?.next()? else {
            return None;
        };
        // SAFETY: the kernel has just added the descriptor to this process, and nothing else owns it.
        Some(Listener(unsafe { OwnedFd::from_raw_fd(*descriptors.first()?) }))
    }

    /// Takes the next call. It fails if the caller has died meanwhile.
    pub(in crate::lab) fn next(&self) -> Result<Notification, Errno> {
        let data = libc::seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
        let mut raw = seccomp_notif { id: 0, pid: 0, flags: 0, data };
        // SAFETY: the request's number holds the size of `raw`, and the kernel writes no more than that.
        unsafe { receive_notification(self.0.as_raw_fd(), &raw mut raw) }?;
        let number = libc::c_long::from(raw.data.nr);
        let call = match number {
            libc::SYS_fallocate => Call::Unsupported("fallocate with COLLAPSE_RANGE or INSERT_RANGE"),
            libc::SYS_ioctl => Call::Unsupported("the ioctl FIEMAP"),
            _ => Call::SyncAll,
        };
        let descriptor = (number != libc::SYS_sync).then_some(raw.data.args[0]);
        Ok(Notification { id: raw.id, thread: raw.pid, call, descriptor })
    }

    /// Gives a call its result, or with `None` lets the kernel perform it.
    pub(in crate::lab) fn answer(&self, call: &Notification, result: Option<Result<(), Errno>>) {
        let flags = if result.is_none() { libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE } else { 0 };
        let error = result.and_then(Result::err).map_or(0, |error| -(error as i32));
        let mut raw =
            seccomp_notif_resp { id: call.id, val: 0, error, flags: flags.try_into().expect("a flag") };
        // SAFETY: the request's number holds the size of `raw`, and the kernel reads no more than that.
        let sent = unsafe { send_response(self.0.as_raw_fd(), &raw mut raw) };
        // Before Linux 5.5 a call cannot continue. Any other error means that the caller has died.
        if sent == Err(Errno::EINVAL) && result.is_none() {
            self.answer(call, Some(Err(Errno::ENOSYS)));
        }
    }
}
