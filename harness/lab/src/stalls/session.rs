//! One turn of a node's tracer, in which it holds the threads that hit a breakpoint.
//!
//! All signals are passed on, and exits are left to the real parent. Whatever else needs care ends the session, since
//! the kernel then does the right thing by itself: a pause, a real-time signal, or the exit of a child of the harness.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::ensure;
use nix::errno::Errno;
use nix::libc;
use nix::sys::ptrace::{self, Options};
use nix::sys::signal::Signal;
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus};
use nix::unistd::{Pid, getpid};
use ordeal_base::threads::Lock;

use super::Held;
use super::policy::Policy;
use super::program::{Module, Program};
use super::threads::{self, Activity};
use super::waits::Waits;
use crate::procfs::has_signal;
use crate::tracer::tracee::{self, Memory, POLL_INTERVAL};

/// The longest wait between two looks for stopped threads, and the interval at which functions are armed again.
const TICK: Duration = Duration::from_millis(1);
/// The interval at which new processes are attached.
const ATTACH_INTERVAL: Duration = Duration::from_millis(20);
/// How long a running thread may take to stop. It only needs a processor.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a thread that a signal has woken may run before it reports that. One that runs longer was not woken by it.
const SIGNAL_PROCESSOR_TIME_MAX: Duration = Duration::from_millis(10);
/// The same in real time, on a kernel that does not count the time of threads.
const SIGNAL_TIME_MAX: Duration = Duration::from_millis(100);
const OPTIONS: Options = Options::PTRACE_O_TRACECLONE
    .union(Options::PTRACE_O_TRACEFORK)
    .union(Options::PTRACE_O_TRACEVFORK)
    .union(Options::PTRACE_O_TRACEVFORKDONE)
    .union(Options::PTRACE_O_TRACEEXEC)
    .union(Options::PTRACE_O_TRACESYSGOOD);

pub(super) struct Session<'a, 'b> {
    policy: &'a mut Policy<'b>,
    waits: &'a mut Waits,
    log: &'a Mutex<Vec<Held>>,
    processes: BTreeMap<Pid, Process>,
    threads: BTreeMap<Pid, Thread>,
    holds: BTreeMap<Pid, Held>,
    /// Whether the breakpoints are gone, and threads that stop are detached.
    is_ending: bool,
    failure: Option<anyhow::Error>,
}

struct Process {
    /// Its modules are all those that may have breakpoints.
    program: Program,
    /// The modules that have been given their breakpoints. A child of a fork only has copies at first.
    planted: Vec<Module>,
    /// The process that created it under this session, and whose memory it may share.
    parent: Option<Pid>,
}

struct Thread {
    process: Pid,
    /// Whether all its future children will be traced. A `clone` that began before it was attached escapes.
    is_settled: bool,
    /// Whether it waits for a child of `vfork` that is already known.
    is_in_vfork: bool,
}

impl<'a, 'b> Session<'a, 'b> {
    pub(super) fn new(policy: &'a mut Policy<'b>, waits: &'a mut Waits, log: &'a Mutex<Vec<Held>>) -> Self {
        waits.forget_all();
        let (processes, threads, holds) = Default::default();
        Session { policy, waits, log, processes, threads, holds, is_ending: false, failure: None }
    }

    /// Stalls the threads of `programs` until `must_end` holds, or something else ends the session.
    pub(super) fn run(&mut self, programs: &Mutex<Vec<Program>>, must_end: &dyn Fn() -> bool) {
        let mut next_attach = Instant::now();
        let mut next_rearm = next_attach;
        let mut pause = POLL_INTERVAL;
        while !must_end() && self.failure.is_none() {
            let now = Instant::now();
            if now >= next_attach {
                let programs = programs.locked().clone();
                programs.iter().for_each(|program| self.attach(program));
                next_attach = Instant::now() + ATTACH_INTERVAL;
            }
            if now >= next_rearm {
                self.rearm(now);
                next_rearm = now + TICK;
            }
            self.end_holds(now);
            self.waits.sample(self.threads.keys().copied(), now);
            for id in self.waits.take_overdue(now) {
                let _ = ptrace::interrupt(id);
            }
            match tracee::status(Id::All, WaitPidFlag::WNOHANG).map(|status| (status, self.handle(status))) {
                Ok((WaitStatus::StillAlive, _)) => {
                    std::thread::sleep(pause);
                    pause = TICK.min(2 * pause);
                }
                Ok((_, Continue(()))) => pause = POLL_INTERVAL,
                // Nothing is traced, or a thread has received a signal that nix cannot name.
                Ok((_, Break(()))) | Err(_) => return,
            }
        }
    }

    /// Removes all breakpoints, and waits until no thread can still report one. The calling thread must then exit.
    pub(super) fn end(mut self) -> anyhow::Result<()> {
        self.is_ending = true;
        self.processes.values().for_each(|process| disarm(&process.program));
        self.end_holds(Instant::now());
        let deadline = Instant::now() + RELEASE_TIME_MAX;
        loop {
            for thread in Vec::from_iter(self.threads.keys().copied()) {
                self.release(thread);
            }
            // A signal may have woken a thread that was already forgotten.
            while let Ok(status @ (WaitStatus::PtraceEvent(..) | WaitStatus::PtraceSyscall(_))) =
                tracee::status(Id::All, WaitPidFlag::WNOHANG)
                && Instant::now() < deadline
            {
                let _ = self.handle(status);
            }
            let Some(&thread) = self.threads.keys().next() else { return self.failure.map_or(Ok(()), Err) };
            ensure!(Instant::now() < deadline, "a thread of {} has not stopped", tracee::name(thread));
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Takes one step towards tracing all threads of a program. Once it does, it writes the breakpoints.
    fn attach(&mut self, program: &Program) {
        let pid = program.pid;
        let planted = self.processes.get(&pid).map_or(&[][..], |process| &process.planted);
        let new =
            Vec::from_iter(program.modules.iter().filter(|it| !planted.iter().any(|old| old.is_same(it))));
        // While the program is current, its id is not that of another process.
        if new.is_empty()
            || !program.is_current()
            || threads::is_paused(threads::living(pid))
            || !self.seize_all(pid)
        {
            return;
        }
        if !program.is_current() {
            return;
        }
        for module in &new {
            self.expect_breakpoints(pid, module);
        }
        let Some(process) = self.processes.get_mut(&pid) else { return };
        process.program.memory = Arc::clone(&program.memory);
        for module in new {
            let armed = self.policy.armed(&module.table, Instant::now());
            process.program.set_all(module, &|index| armed[index].is_some());
            process.planted.push(module.clone());
        }
    }

    /// Notes that a module of a process gets breakpoints. A child of `vfork` runs in the same memory, and meets them too.
    fn expect_breakpoints(&mut self, pid: Pid, module: &Module) {
        let mut family = BTreeSet::from([pid]);
        let mut pending = vec![pid];
        while let Some(member) = pending.pop() {
            for (&id, process) in &mut self.processes {
                if id == member && !process.program.modules.iter().any(|old| old.is_same(module)) {
                    process.program.modules.push(module.clone());
                }
                if process.parent == Some(member) && family.insert(id) {
                    pending.push(id);
                }
            }
        }
    }

    /// Returns whether all threads of a process are traced, and all future ones will be.
    fn seize_all(&mut self, pid: Pid) -> bool {
        let mut is_complete = true;
        for (&id, thread) in self.threads.iter_mut().filter(|(_, it)| it.process == pid && !it.is_settled) {
            thread.is_settled = threads::activity(id) == Activity::Blocked;
            if !thread.is_settled {
                is_complete = false;
                let _ = ptrace::interrupt(id);
            }
        }
        for id in threads::of(pid) {
            if self.threads.contains_key(&id) || tracee::is_ending(id) {
                continue;
            }
            is_complete = false;
            // A new thread is traced already, and will report itself.
            if !threads::is_traced(id) && tracee::seize_with(id, OPTIONS).is_ok() {
                self.add(id, false);
            }
        }
        is_complete
    }

    /// Records a thread that is traced. A new process may have copies of its parent's breakpoints.
    fn add(&mut self, id: Pid, is_born_traced: bool) {
        if self.threads.contains_key(&id) || !threads::is_traced(id) {
            return;
        }
        let Some(pid) = threads::process(id) else { return };
        self.threads.insert(id, Thread { process: pid, is_settled: is_born_traced, is_in_vfork: false });
        if self.processes.contains_key(&pid) {
            return;
        }
        let parent = if is_born_traced { threads::parent(id) } else { None };
        let modules = match parent.and_then(|parent| self.processes.get(&parent)) {
            _ if !is_born_traced => Vec::new(),
            Some(parent) => parent.program.modules.clone(),
            None => self.processes.values().flat_map(|process| process.program.modules.clone()).collect(),
        };
        match Memory::open(id) {
            Ok(memory) => {
                let program = Program { pid, memory: Arc::new(memory), modules };
                if self.is_ending {
                    disarm(&program);
                }
                self.processes.insert(pid, Process { program, planted: Vec::new(), parent });
            }
            // A process that was killed loses its memory before it becomes a zombie.
            Err(_) if modules.is_empty() || std::fs::read_link(format!("/proc/{id}/exe")).is_err() => {}
            Err(error) => self.failure = Some(error.context(tracee::name(id))),
        }
    }

    fn handle(&mut self, status: WaitStatus) -> ControlFlow<()> {
        match status {
            WaitStatus::PtraceEvent(id, signal, event) => {
                self.add(id, true);
                self.handle_stop(id, signal, event)
            }
            WaitStatus::PtraceSyscall(id) => {
                self.add(id, true);
                self.handle_call(id);
                Continue(())
            }
            WaitStatus::Exited(id, _) | WaitStatus::Signaled(id, ..) => {
                self.forget(id);
                // Collecting the exit of the harness's own child would take it from the node's supervisor.
                if threads::process(id) == Some(id) && threads::parent(id) == Some(getpid()) {
                    return Break(());
                }
                tracee::collect(id, WaitPidFlag::WEXITED);
                Continue(())
            }
            _ => Continue(()),
        }
    }

    fn handle_stop(&mut self, id: Pid, signal: Signal, event: i32) -> ControlFlow<()> {
        if let Some(thread) = self.threads.get_mut(&id) {
            thread.is_settled = true;
            thread.is_in_vfork = event == libc::PTRACE_EVENT_VFORK;
        }
        match event {
            0 if signal == Signal::SIGTRAP && self.handle_breakpoint(id) => {}
            0 => {
                if has_signal(id, "SigCgt", signal) {
                    self.waits.forget(id);
                } else {
                    // Even a signal that the program ignores wakes a thread that is traced.
                    self.waits.hide_interruption(id);
                }
                self.resume(id, Some(signal));
            }
            libc::PTRACE_EVENT_STOP if signal != Signal::SIGTRAP && !self.is_ending => return Break(()),
            libc::PTRACE_EVENT_STOP => {
                self.waits.hide_interruption(id);
                self.resume(id, None);
            }
            libc::PTRACE_EVENT_EXEC => {
                tracee::collect(id, WaitPidFlag::WSTOPPED);
                let _ = ptrace::detach(id, None);
                self.threads.retain(|_, thread| thread.process != id);
                self.forget(id);
            }
            libc::PTRACE_EVENT_VFORK_DONE => self.resume(id, None),
            _ => {
                if let Some(child) = ptrace::getevent(id).ok().and_then(|child| child.try_into().ok()) {
                    self.add(Pid::from_raw(child), true);
                }
                self.resume(id, None);
            }
        }
        Continue(())
    }

    /// Follows a restarted wait into its system call and out of it.
    fn handle_call(&mut self, id: Pid) {
        if tracee::has_result(id) {
            self.waits.forget(id);
            self.resume(id, None);
        } else if self.is_ending || self.waits.is_woken(id) || tracee::interrupted_timeout(id).is_some() {
            // This stop may have taken the place of an interrupt, and a call can be restarted or ended only at one.
            let _ = ptrace::interrupt(id);
            let _ = ptrace::cont(id, None);
        } else {
            let _ = ptrace::syscall(id, None);
        }
    }

    /// Holds or resumes a thread that has hit one of our breakpoints. Returns `false` if the trap is the program's own.
    fn handle_breakpoint(&mut self, id: Pid) -> bool {
        let process = self.threads.get(&id).and_then(|thread| self.processes.get(&thread.process));
        let Some((process, address)) = process.zip(tracee::breakpoint_address(id)) else { return false };
        let Some((Module { table, .. }, index)) = process.program.function_at(address) else { return false };
        // Other processes must be able to overtake this one, and a parent must not pass the breakpoint on to each child.
        self.processes.values().for_each(|other| other.program.set_one(&table, index, false));
        tracee::jump(id, address);
        let since = Instant::now();
        let length = if self.is_ending { None } else { self.policy.hit(&table, index, since) };
        let Some(length) = length else {
            self.resume(id, None);
            return true;
        };
        tracee::collect(id, WaitPidFlag::WSTOPPED);
        let function = table.functions[index].name.clone();
        self.holds.insert(id, Held { thread: id.as_raw(), function, since, length });
        true
    }

    fn rearm(&mut self, now: Instant) {
        let Some((table, index)) = self.policy.rearm(now) else { return };
        for process in self.processes.values().filter(|process| !process.planted.is_empty()) {
            process.program.set_one(&table, index, true);
        }
    }

    fn end_holds(&mut self, now: Instant) {
        let due = self.holds.iter().filter(|(_, held)| self.is_ending || now >= held.since + held.length);
        for id in Vec::from_iter(due.map(|(id, _)| *id)) {
            self.log_hold(id);
            self.resume(id, None);
        }
    }

    fn log_hold(&mut self, id: Pid) {
        let Some(held) = self.holds.remove(&id) else { return };
        let length = held.since.elapsed();
        self.policy.refund(held.length.saturating_sub(length));
        self.log.locked().push(Held { length, ..held });
    }

    /// Lets a stopped thread go on. That fails only if it has been killed, which it then reports.
    fn resume(&mut self, id: Pid, signal: Option<Signal>) {
        await_signal_takers(id);
        if self.is_ending && !threads::has_pending_trap(id) {
            let _ = ptrace::detach(id, signal);
            self.threads.remove(&id);
        } else if self.waits.is_restarted(id) {
            let _ = ptrace::syscall(id, signal);
        } else {
            let _ = ptrace::cont(id, signal);
        }
    }

    /// Forgets a thread once it is certain to report neither a breakpoint nor a child that has some. One that waits is
    /// not stopped for this, since it may be waiting for the next job of the tracer.
    fn release(&mut self, id: Pid) {
        let Some(thread) = self.threads.get(&id) else { return };
        let is_harmless = match threads::activity(id) {
            // Its process has no breakpoints yet. It may wait in `vfork` for a child that is paused.
            _ if !thread.is_settled => true,
            // A first thread that has exited is reported only with the last one.
            _ if tracee::is_ending(id) => true,
            Activity::Blocked => !threads::has_pending_trap(id),
            Activity::Forking => thread.is_in_vfork,
            Activity::Running => false,
        };
        match tracee::status(Id::Pid(id), WaitPidFlag::WNOHANG) {
            Ok(WaitStatus::StillAlive) if !is_harmless => _ = ptrace::interrupt(id),
            Ok(WaitStatus::PtraceEvent(_, signal, event)) => _ = self.handle_stop(id, signal, event),
            Ok(WaitStatus::PtraceSyscall(_)) => self.handle_call(id),
            Err(Errno::EINTR) => {}
            Ok(_) | Err(_) => _ = self.threads.remove(&id),
        }
    }

    fn forget(&mut self, id: Pid) {
        self.log_hold(id);
        self.waits.forget(id);
        self.processes.remove(&id);
        // If the first thread had exited before the session, it is not traced and reports no exit.
        if let Some(Thread { process, .. }) = self.threads.remove(&id)
            && !self.threads.values().any(|thread| thread.process == process)
            && tracee::is_ending(threads::living(process))
        {
            self.processes.remove(&process);
        }
    }
}

fn disarm(program: &Program) {
    program.modules.iter().for_each(|module| program.set_all(module, &|_| false));
}

/// Waits until no other thread of a stopped thread's process is on its way to take a signal.
///
/// A signal for the whole process wakes one thread, but any may take it. If the stopped one did, the other would return
/// from its call early without a stop, so that nothing could hide that. On a busy machine the other may wait long for a
/// processor, so only the time in which it runs counts.
fn await_signal_takers(id: Pid) {
    let began = Instant::now();
    let mut first_times = BTreeMap::new();
    let mut may_report = |taker: Pid| match threads::processor_time(taker) {
        Some(time) => {
            time.saturating_sub(*first_times.entry(taker).or_insert(time)) < SIGNAL_PROCESSOR_TIME_MAX
        }
        None => began.elapsed() < SIGNAL_TIME_MAX,
    };
    while threads::signal_takers(id).into_iter().any(&mut may_report) && began.elapsed() < RELEASE_TIME_MAX {
        std::thread::sleep(POLL_INTERVAL);
    }
}
