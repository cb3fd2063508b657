//! Installs the replacement clocks in a program before its first instruction.
//!
//! The program stops after `execve` because of `PTRACE_TRACEME`. The harness makes it perform a few system
//! calls and clock readings by setting its registers, then restores them and detaches.

use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::time::SystemTime;

use anyhow::{Context, bail, ensure};
use nix::libc::{self, user_regs_struct};
use nix::sys::ptrace;
use nix::sys::signal::Signal;
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid};
use nix::time::ClockId;
use nix::unistd::Pid;

use super::page::PAGE_BYTES;
use super::vdso::{self, Patched};
use super::{ClockFault, Page};

/// The jump that tests the replacement clocks.
const HOUR_MS: i64 = 3_600_000;

/// Waits for a traced child of this thread to call `execve`, installs and tests the clocks of `page`, and
/// detaches. A child that exits first is left for the caller to reap.
///
/// # Errors
/// If the clocks cannot be installed or have no effect. The child is then stopped and must be killed.
pub fn install(child: Pid, page: &Page) -> anyhow::Result<()> {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WSTOPPED | WaitPidFlag::WNOWAIT;
    let first = waitid(Id::Pid(child), flags).context("wait for the program")?;
    if !matches!(first, WaitStatus::Stopped(..) | WaitStatus::PtraceEvent(..)) {
        return Ok(());
    }
    wait_for_trap(child)?;
    let program = Program::new(child)?;
    let clocks = program.map_clocks(page)?;
    // Only the replacement clocks can be an hour ahead.
    page.set(Some(ClockFault::Jump { ms: HOUR_MS }))?;
    page.request(ClockId::CLOCK_REALTIME)?;
    program.check_clocks(&clocks)?;
    page.answer(ClockId::CLOCK_REALTIME)?.context("it did not report a clock reading")?;
    page.set(None)?;
    ptrace::setregs(child, program.entry).context("restore its registers")?;
    ptrace::detach(child, None).context("detach from it")
}

/// Waits until the process stops at a trap.
fn wait_for_trap(pid: Pid) -> anyhow::Result<()> {
    match waitpid(pid, None).context("wait until it stops")? {
        WaitStatus::Stopped(_, Signal::SIGTRAP) => Ok(()),
        other => bail!("it should have stopped at a trap: {other:?}"),
    }
}

/// A program that is stopped at its entry point.
struct Program {
    pid: Pid,
    memory: File,
    /// Its registers at its entry.
    entry: user_regs_struct,
    /// The location of the `AT_SYSINFO_EHDR` value on the stack.
    auxv_entry_at: u64,
    /// The address of the vDSO.
    vdso: u64,
    /// The vDSO's bytes, to the end of its last page.
    image: Vec<u8>,
    /// The address of a `syscall` instruction in the vDSO.
    syscall: u64,
}

impl Program {
    fn new(pid: Pid) -> anyhow::Result<Program> {
        let memory = File::options().read(true).write(true).open(format!("/proc/{pid}/mem"));
        let memory = memory.context("open its memory")?;
        let entry = ptrace::getregs(pid).context("read its registers")?;
        let (auxv_entry_at, vdso) = find_vdso(&memory, entry.rsp)?;
        let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).context("read its memory map")?;
        let line = maps.lines().find(|line| line.ends_with("[vdso]")).context("it has no vDSO")?;
        let range = line.split(' ').next().and_then(|range| range.split_once('-')).context("a range")?;
        let [from, to] = [range.0, range.1].map(|text| u64::from_str_radix(text, 16));
        ensure!(from == Ok(vdso), "its stack and its memory map disagree on the vDSO: {line}");
        let mut image = vec![0; usize::try_from(to? - vdso)?];
        memory.read_exact_at(&mut image, vdso).context("read its vDSO")?;
        // 0f 05 is `syscall`, which the vDSO uses as its fallback.
        let syscall = image.windows(2).position(|bytes| bytes == [0x0f, 0x05]);
        let syscall = vdso + syscall.context("its vDSO makes no system call")? as u64;
        Ok(Program { pid, memory, entry, auxv_entry_at, vdso, image, syscall })
    }

    /// Maps the patched vDSO copy, the code and the page.
    fn map_clocks(&self, page: &Page) -> anyhow::Result<Patched> {
        let size = self.image.len() as u64;
        let anonymous = [libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1];
        let base = self.map(0, size + 2 * PAGE_BYTES, libc::PROT_READ | libc::PROT_WRITE, anonymous)?;
        let page_at = base + size + PAGE_BYTES;
        let file = self.open(page, base)?;
        self.map(
            page_at,
            PAGE_BYTES,
            libc::PROT_READ | libc::PROT_WRITE,
            [libc::MAP_SHARED | libc::MAP_FIXED, file],
        )?;
        self.call(libc::SYS_close, [word(file), 0, 0, 0, 0, 0])?;

        let patched = vdso::patch(&self.image, self.vdso, base, page_at)?;
        self.write(base, &patched.bytes)?;
        let executable = word(libc::PROT_READ | libc::PROT_EXEC);
        self.call(libc::SYS_mprotect, [base, size + PAGE_BYTES, executable, 0, 0, 0])?;
        self.write(self.auxv_entry_at, &base.to_le_bytes())?;
        Ok(patched)
    }

    /// Returns the program's descriptor of `page`: an inherited one, or else one opened via memory at
    /// `scratch`.
    fn open(&self, page: &Page, scratch: u64) -> anyhow::Result<i32> {
        let identity = |path| std::fs::metadata(path).map(|meta| (meta.dev(), meta.ino()));
        let wanted = identity(page.path())?;
        let mut descriptors = std::fs::read_dir(format!("/proc/{}/fd", self.pid))?.flatten();
        if let Some(inherited) = descriptors.find(|entry| identity(entry.path()).ok() == Some(wanted)) {
            return Ok(inherited.file_name().to_string_lossy().parse()?);
        }
        self.write(scratch, &[page.path().as_os_str().as_bytes(), &[0]].concat())?;
        let flags = libc::O_RDWR | libc::O_CLOEXEC;
        let file = self.call(libc::SYS_openat, [word(libc::AT_FDCWD), scratch, word(flags), 0, 0, 0]);
        Ok(file.context("open the clock page")?.try_into()?)
    }

    /// Makes the program call each time function, and checks that the results are an hour ahead.
    fn check_clocks(&self, clocks: &Patched) -> anyhow::Result<()> {
        // Aligned before the return address is pushed. Each function stores its seconds here.
        let stack = (self.entry.rsp - 4096) & !15;
        for (name, rip, rdi, rsi) in [
            ("clock_gettime", clocks.clock_gettime, word(ClockId::CLOCK_REALTIME.as_raw()), stack),
            ("gettimeofday", clocks.gettimeofday, stack, 0),
            ("time", clocks.time, stack, 0),
        ] {
            self.write(stack - 8, [clocks.trap, 0].map(u64::to_le_bytes).as_flattened())?;
            let registers =
                user_regs_struct { rip, rsp: stack - 8, rdi, rsi, orig_rax: u64::MAX, ..self.entry };
            let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs().cast_signed();
            ptrace::setregs(self.pid, registers).context("set its registers")?;
            ptrace::cont(self.pid, None).with_context(|| format!("make it call {name}"))?;
            wait_for_trap(self.pid)?;
            let after = ptrace::getregs(self.pid).context("read its registers")?;
            ensure!(after.rip == clocks.trap + 1, "its {name} returned to {:#x}", after.rip);
            let mut seconds = [0; 8];
            self.memory.read_exact_at(&mut seconds, stack).context("read its stack")?;
            let ahead_ms = (i64::from_le_bytes(seconds) - now) * 1_000;
            // The margin allows for a step of the machine's own clock.
            ensure!(ahead_ms > HOUR_MS / 2, "its {name} is {ahead_ms} ms ahead instead of an hour");
        }
        Ok(())
    }

    /// Calls `mmap` in the program. `of` holds the flags and the descriptor.
    fn map(&self, at: u64, size: u64, access: i32, of: [i32; 2]) -> anyhow::Result<u64> {
        let arguments = [at, size, word(access), word(of[0]), word(of[1]), 0];
        self.call(libc::SYS_mmap, arguments).context("map memory into it")
    }

    /// Performs a system call in the program.
    fn call(&self, number: libc::c_long, arguments: [u64; 6]) -> anyhow::Result<u64> {
        let [rdi, rsi, rdx, r10, r8, r9] = arguments;
        let rax = number.cast_unsigned();
        let rip = self.syscall;
        let registers =
            user_regs_struct { rip, rax, orig_rax: u64::MAX, rdi, rsi, rdx, r10, r8, r9, ..self.entry };
        ptrace::setregs(self.pid, registers).context("set its registers")?;
        ptrace::step(self.pid, None).context("run a system call in it")?;
        wait_for_trap(self.pid)?;
        let after = ptrace::getregs(self.pid).context("read its registers")?;
        ensure!(after.rip == self.syscall + 2, "it made no system call, but went to {:#x}", after.rip);
        match after.rax.cast_signed() {
            error @ -4095..0 => Err(std::io::Error::from_raw_os_error(i32::try_from(-error)?).into()),
            _ => Ok(after.rax),
        }
    }

    fn write(&self, at: u64, bytes: &[u8]) -> anyhow::Result<()> {
        self.memory.write_all_at(bytes, at).context("write its memory")
    }
}

/// Sign-extends a number to a register.
fn word(number: i32) -> u64 {
    i64::from(number).cast_unsigned()
}

/// Returns the location and value of `AT_SYSINFO_EHDR`. The auxiliary vector follows the null-terminated
/// lists of arguments and environment variables.
fn find_vdso(memory: &File, stack: u64) -> anyhow::Result<(u64, u64)> {
    let mut at = stack;
    let mut next = || -> anyhow::Result<u64> {
        let mut bytes = [0; 8];
        memory.read_exact_at(&mut bytes, at).context("read its stack")?;
        at += 8;
        Ok(u64::from_le_bytes(bytes))
    };
    let _count_of_arguments = next()?;
    for _list in ["arguments", "variables"] {
        while next()? != 0 {}
    }
    loop {
        match (next()?, next()?) {
            (libc::AT_NULL, _) => bail!("its auxiliary vector has no vDSO"),
            (libc::AT_SYSINFO_EHDR, vdso) => return Ok((at - 8, vdso)),
            _ => {}
        }
    }
}
