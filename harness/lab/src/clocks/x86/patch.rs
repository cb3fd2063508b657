//! Sends a reported call to the hook, and patches the code that made it so that its next calls get there on their own.
//!
//! A notification cannot change registers, so the harness attaches to the thread. Code that cannot be patched takes
//! this way every time, which is slow but correct.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::libc::user_regs_struct;
use nix::sys::ptrace;
use nix::sys::wait::Id;
use nix::unistd::Pid;
use ordeal_base::threads::Lock;

use super::install::{AREA_BYTES, HOOK, Header};
use super::site::{Site, TRAMPOLINE_BYTES, WINDOW_BYTES};
use crate::procfs::status_field;
use crate::seccomp::{Answer, Listener, Notification};
use crate::tracer::tracee::{self, Memory, POLL_INTERVAL, Stop};

/// The kernel's internal results of a call that is about to be made again: `ERESTARTSYS` and `ERESTARTNOINTR`.
const RESTARTS: [i64; 2] = [-512, -513];
/// A thread stops as soon as it gets a processor. If one has not by then, the patch is left for the next call.
const STOP_TIME_MAX: Duration = Duration::from_millis(200);
/// The bytes before a call by which it is recognized, since processes may have different code at one address.
const FINGERPRINT_BYTES: u64 = 16;

/// The state that the jobs of different processes share.
#[derive(Debug, Default)]
pub(super) struct Sites {
    /// The calls that cannot be patched, so that each is decoded only once.
    unpatchable: Mutex<BTreeSet<(u64, Option<Vec<u8>>)>>,
    /// Held while code is written, because two processes can share their memory, as after `vfork`.
    writing: Mutex<()>,
}

impl Sites {
    /// Makes a call go through the hook, if its process has one.
    pub(super) fn redirect(&self, listener: &Listener, call: &Notification) -> anyhow::Result<()> {
        let (after, memory) = (call.return_address, Memory::open(Pid::from_raw(call.thread.cast_signed())));
        let Some((header, memory)) = memory.ok().and_then(|it| Some((Header::read(&it)?, it))) else {
            return Ok(());
        };
        // On a machine without a suitable clock source, the real vDSO asks the kernel for the real time.
        if header.vdso.contains(&after) {
            return Ok(());
        }
        let Some(thread) = tracee::seize_caller(listener, call)? else { return Ok(()) };
        if ptrace::interrupt(thread).is_err() {
            return Ok(());
        }
        listener.answer(call, Answer::Restart);
        let Ok((_, stop)) = tracee::wait(Id::Pid(thread)) else { return Ok(()) };
        // A signal may have taken the thread elsewhere. It then makes the call again.
        let is_at_call = |registers: &user_regs_struct| {
            (registers.rip, registers.orig_rax.cast_signed()) == (after, call.number)
                && RESTARTS.contains(&registers.rax.cast_signed())
        };
        if let Some(registers) = ptrace::getregs(thread).ok().filter(is_at_call) {
            let key = (after, memory.read(after - FINGERPRINT_BYTES, FINGERPRINT_BYTES).ok());
            if !self.unpatchable.locked().contains(&key) {
                match plan(thread, &memory, &header, after) {
                    Some(writes) => _ = self.write_while_stopped(thread, &memory, &writes),
                    None => _ = self.unpatchable.locked().insert(key),
                }
            }
            let rax = registers.orig_rax;
            let entry = user_regs_struct { rip: HOOK, rcx: after, rax, orig_rax: u64::MAX, ..registers };
            // It may have been killed.
            let _ = ptrace::setregs(thread, entry);
        }
        tracee::release(thread, stop);
        Ok(())
    }

    /// Changes the code of a process while none of its threads runs. `caller` is stopped already.
    fn write_while_stopped(
        &self,
        caller: Pid,
        memory: &Memory,
        writes: &[(u64, Vec<u8>)],
    ) -> anyhow::Result<()> {
        let mut others = BTreeMap::new();
        let written = stop_others(caller, &mut others).and_then(|()| self.write(memory, writes));
        for (thread, stop) in others {
            let Some(stop) = stop.or_else(|| tracee::try_wait(thread).ok()?) else { continue };
            tracee::hide_interruption(thread);
            tracee::release(thread, stop);
        }
        written
    }

    /// Writes a patch, whose first part is its trampoline, unless another patch has taken that slot since it was planned.
    fn write(&self, memory: &Memory, writes: &[(u64, Vec<u8>)]) -> anyhow::Result<()> {
        let _writing = self.writing.locked();
        let (trampoline, _) = writes[0];
        let slot = memory.read(trampoline, TRAMPOLINE_BYTES as u64)?;
        ensure!(slot.iter().all(|&byte| byte == 0), "the trampoline's slot is taken");
        for (at, bytes) in writes {
            memory.write(*at, bytes)?;
        }
        Ok(())
    }
}

/// Returns the writes that patch the call that ends at `after`.
fn plan(thread: Pid, memory: &Memory, header: &Header, after: u64) -> Option<Vec<(u64, Vec<u8>)>> {
    // Writable or shared code belongs to a compiler, which may move it.
    let mapping =
        tracee::find_mapping(thread, |range, line| range.contains(&after) && line.contains(" r-xp "))?;
    let (start, end) = (mapping.start.max(after - WINDOW_BYTES), mapping.end.min(after + WINDOW_BYTES));
    let site = Site::find(&memory.read(start, end - start).ok()?, start, after)?;
    header.areas.iter().find_map(|&area| {
        let slots = memory.read(area, AREA_BYTES).ok()?;
        let free = slots.chunks(TRAMPOLINE_BYTES).position(|slot| slot.iter().all(|&byte| byte == 0))?;
        site.writes(area + (free * TRAMPOLINE_BYTES) as u64, HOOK)
    })
}

/// Interrupts all other threads, and notes how each has stopped.
fn stop_others(caller: Pid, others: &mut BTreeMap<Pid, Option<Stop>>) -> anyhow::Result<()> {
    let deadline = Instant::now() + STOP_TIME_MAX;
    loop {
        // A thread in an uninterruptible wait, as on a stalled disk, stops before it runs any code.
        let mut is_done = true;
        for (&thread, stop) in others.iter_mut().filter(|(_, stop)| stop.is_none()) {
            let Ok(now) = tracee::try_wait(thread) else { continue };
            *stop = now;
            is_done &= now.is_some()
                || status_field(thread, "State").is_none_or(|state| state.starts_with(['D', 'Z', 'X']));
        }
        // One that ran until now may have started another.
        let entries = fs::read_dir(format!("/proc/{caller}/task"))?.flatten();
        for thread in entries.filter_map(|it| it.file_name().to_str()?.parse().ok().map(Pid::from_raw)) {
            if thread != caller && !others.contains_key(&thread) {
                match tracee::seize(thread).and_then(|()| ptrace::interrupt(thread)) {
                    Ok(()) => (is_done, _) = (false, others.insert(thread, None)),
                    Err(_) if tracee::is_ending(thread) => {}
                    Err(error) => return Err(error).context("attach to a thread"),
                }
            }
        }
        if is_done {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "a thread has not stopped");
        std::thread::sleep(POLL_INTERVAL);
    }
}
