//! Installs the replacement clocks in a program before its first instruction.
//!
//! The harness makes the stopped program perform a few system calls by setting its registers, then restores them and
//! detaches. The new mapping holds, in this order:
//!
//! ```text
//!   header, code │ vDSO copy │ trampolines of patched calls │ page shared with the harness
//! ```

use std::os::unix::ffi::OsStrExt;

use anyhow::{Context, bail, ensure};
use nix::errno::Errno;
use nix::libc::{self, user_regs_struct};
use nix::sys::ptrace;
use nix::sys::wait::Id;
use nix::unistd::Pid;

use super::code::{Addresses, assemble};
use super::vdso::Vdso;
use crate::clocks::Page;
use crate::clocks::page::PAGE_BYTES;
use crate::seccomp::{Answer, Listener, Notification};
use crate::tracer::tracee::{self, Memory, Stop};

/// The filter knows the hook by this range. Linkers put programs above it, and sanitizers leave it to the application.
pub(super) const BASE: u32 = 0x10_0000;
pub(super) const BYTES_MAX: u32 = 0x10_0000;
/// The address of the hook, which is the first code after the [`Header`].
pub(super) const HOOK: u64 = BASE as u64 + HEADER_BYTES;
/// The size of each area for trampolines.
pub(super) const AREA_BYTES: u64 = 4 * PAGE_BYTES;

const HEADER_BYTES: u64 = 64;
const CODE_BYTES: u64 = 3 * PAGE_BYTES;
const MAGIC: u64 = u64::from_le_bytes(*b"ordealck");
/// The code segment of a 64-bit program.
const CS_64_BIT: u64 = 0x33;
const READ_WRITE: i32 = libc::PROT_READ | libc::PROT_WRITE;
const READ_EXECUTE: i32 = libc::PROT_READ | libc::PROT_EXEC;

/// The facts that `patch` needs. They are kept in the process, so that `fork` copies them.
pub(super) struct Header {
    pub(super) vdso: std::ops::Range<u64>,
    /// A jump reaches only 2 GiB, so there is an area near a program with a fixed address, one near a program
    /// without, and one near the libraries.
    pub(super) areas: [u64; 3],
}

impl Header {
    /// Returns `None` for a process without fast clocks.
    pub(super) fn read(memory: &Memory) -> Option<Header> {
        let [MAGIC, start, end, a, b, c, ..] = memory.words(BASE.into()).ok()?[..] else { return None };
        Some(Header { vdso: start..end, areas: [a, b, c] })
    }

    fn bytes(&self) -> Vec<u8> {
        let header = [MAGIC, self.vdso.start, self.vdso.end];
        header.iter().chain(&self.areas).flat_map(|word| word.to_le_bytes()).collect()
    }
}

/// Waits for a traced child of this thread to call `execve`, installs the clocks of `page`, and detaches. A child that
/// exits first is left for the caller to reap.
///
/// # Errors
/// If the clocks cannot be installed. The child is then stopped and must be killed.
pub fn install(child: Pid, page: &Page) -> anyhow::Result<()> {
    if tracee::wait(Id::Pid(child)).is_err() {
        return Ok(());
    }
    ptrace::setoptions(child, ptrace::Options::PTRACE_O_TRACESYSGOOD).context("trace it")?;
    let program = Program::new(child)?;
    program.map_page(page, program.map_clocks(page)?)?;
    program.restore()?;
    ptrace::detach(child, None).context("detach from it")
}

/// Lets a call of `execve` proceed, and installs the clocks of `page` if it succeeds.
pub(super) fn follow_exec(listener: &Listener, call: &Notification, page: &Page) -> anyhow::Result<()> {
    let Some(caller) = tracee::seize_caller(listener, call)? else { return Ok(()) };
    // In a container, the program could not open the page. After a call that failed, the descriptor is still there.
    if page.descriptor_in(caller).is_none() {
        let _ = listener.add_descriptor(call, page.file());
    }
    // The interrupt stops the thread if the call fails. If calls are held it must come first, or the thread might already
    // be held in its next call. Otherwise it must come second, or it would cancel this call.
    if listener.holds_calls {
        let _ = ptrace::interrupt(caller);
        listener.answer(call, Answer::Continue);
    } else {
        listener.answer(call, Answer::Continue);
        let _ = ptrace::interrupt(caller);
    }
    let Ok((pid, stop)) = tracee::wait(Id::All) else { return Ok(()) };
    if stop != Stop::Exec {
        tracee::release(pid, stop);
        return Ok(());
    }
    let installed = run_to_call(pid).and_then(|()| Program::new(pid)).and_then(|program| {
        // A process that is out of descriptors misses only the faults.
        let mapped = program.map_clocks(page).map(|page_at| _ = program.map_page(page, page_at));
        program.restore().and(mapped)
    });
    // A program that was killed, or is out of memory, will not run.
    let is_harmless = |error: &anyhow::Error| {
        ptrace::getregs(pid).is_err() || error.downcast_ref::<Errno>() == Some(&Errno::ENOMEM)
    };
    let result = match installed {
        Err(error) if !is_harmless(&error) => Err(error.context(tracee::name(pid))),
        _ => Ok(()),
    };
    tracee::release(pid, Stop::Call);
    result
}

/// Runs a new program until it enters or leaves a system call. It has no signal handlers yet, so signals can be
/// delivered on the way.
fn run_to_call(pid: Pid) -> anyhow::Result<()> {
    let mut signal = None;
    loop {
        ptrace::syscall(pid, signal.take()).context("run a system call in it")?;
        match tracee::wait(Id::Pid(pid))?.1 {
            Stop::Call => return Ok(()),
            Stop::Signal(received) => signal = Some(received),
            Stop::Exec | Stop::Interrupt => {}
        }
    }
}

/// A program that is stopped at its entry point.
struct Program {
    pid: Pid,
    memory: Memory,
    /// Its registers at its entry.
    entry: user_regs_struct,
    /// The location of the `AT_SYSINFO_EHDR` value on the stack.
    auxv_entry_at: u64,
    /// An address near the start of the executable.
    headers_at: u64,
    /// The address of the vDSO.
    vdso: u64,
    /// The vDSO's bytes, to the end of its last page.
    image: Vec<u8>,
    /// The address of a `syscall` instruction in the vDSO.
    syscall: u64,
}

impl Program {
    fn new(pid: Pid) -> anyhow::Result<Program> {
        let (memory, entry) = (Memory::open(pid)?, ptrace::getregs(pid).context("read its registers")?);
        ensure!(entry.cs == CS_64_BIT, "it is not a 64-bit program");
        let [(auxv_entry_at, vdso), (_, headers_at)] =
            find_in_auxv(&memory, entry.rsp, [libc::AT_SYSINFO_EHDR, libc::AT_PHDR])?;
        let range = tracee::find_mapping(pid, |range, line| range.start == vdso && line.ends_with("[vdso]"));
        let image = memory.read(vdso, range.context("it has no vDSO")?.end - vdso)?;
        // 0f 05 is `syscall`, which the vDSO uses as its fallback.
        let syscall = memchr::memmem::find(&image, &[0x0f, 0x05]).context("its vDSO makes no system call")?;
        Ok(Program {
            pid,
            memory,
            entry,
            auxv_entry_at,
            headers_at,
            vdso,
            image,
            syscall: vdso + syscall as u64,
        })
    }

    /// Maps the code and the patched vDSO copy. Returns the address of the page, which shows no fault yet.
    fn map_clocks(&self, page: &Page) -> anyhow::Result<u64> {
        let (speed, vdso) = (page.speed(), Vdso::parse(&self.image, self.vdso)?);
        let area_offset = CODE_BYTES + self.image.len() as u64 + PAGE_BYTES;
        let page_offset = area_offset + AREA_BYTES;
        let base = self.map_private(BASE.into(), page_offset + PAGE_BYTES, READ_WRITE)?;
        ensure!(!speed.is_fast() || base == u64::from(BASE), "the address {BASE:#x} is not free in it");
        let addresses = Addresses {
            code: base + HEADER_BYTES,
            page: base + page_offset,
            clock_gettime: vdso.address_of("clock_gettime")?,
            gettimeofday: vdso.address_of("gettimeofday")?,
        };
        let code = assemble(addresses, speed)?;
        assert!(HEADER_BYTES + code.bytes.len() as u64 <= CODE_BYTES, "the code fits into its pages");
        self.memory.write(base + HEADER_BYTES, &code.bytes)?;
        self.memory.write(base + CODE_BYTES, &vdso.patched(&code)?)?;
        if speed.is_fast() {
            let below_program = (self.headers_at & !(PAGE_BYTES - 1)).saturating_sub(BYTES_MAX.into());
            let [near_program, near_libraries] =
                [below_program, 0].map(|hint| self.map_private(hint, AREA_BYTES, READ_EXECUTE));
            let areas = [base + area_offset, near_program?, near_libraries?];
            let header = Header { vdso: self.vdso..self.vdso + self.image.len() as u64, areas };
            self.memory.write(base, &header.bytes())?;
        }
        self.call(libc::SYS_mprotect, [base, page_offset, word(READ_EXECUTE), 0, 0, 0])?;
        self.memory.write(self.auxv_entry_at, &(base + CODE_BYTES).to_le_bytes())?;
        Ok(base + page_offset)
    }

    /// Maps the page, from the program's descriptor of it, or else from its path.
    fn map_page(&self, page: &Page, at: u64) -> anyhow::Result<()> {
        let open = || {
            let scratch = self.entry.rsp - PAGE_BYTES;
            self.memory.write(scratch, &[page.path().as_os_str().as_bytes(), &[0]].concat())?;
            let flags = libc::O_RDWR | libc::O_CLOEXEC;
            let file = self.call(libc::SYS_openat, [word(libc::AT_FDCWD), scratch, word(flags), 0, 0, 0]);
            file.context("open the clock page")
        };
        let file = page.descriptor_in(self.pid).map_or_else(open, Ok)?;
        let flags = word(libc::MAP_SHARED | libc::MAP_FIXED);
        let mapped = self.call(libc::SYS_mmap, [at, PAGE_BYTES, word(READ_WRITE), flags, file, 0]);
        self.call(libc::SYS_close, [file, 0, 0, 0, 0, 0])?;
        mapped.map(drop).context("map the clock page")
    }

    /// Maps new memory, at `hint` if that is free.
    fn map_private(&self, hint: u64, size: u64, access: i32) -> anyhow::Result<u64> {
        let flags = word(libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        self.call(libc::SYS_mmap, [hint, size, word(access), flags, word(-1), 0])
            .context("map memory into it")
    }

    /// Performs a system call in the program.
    fn call(&self, number: libc::c_long, arguments: [u64; 6]) -> anyhow::Result<u64> {
        let [rdi, rsi, rdx, r10, r8, r9] = arguments;
        let rax = number.cast_unsigned();
        let rip = self.syscall;
        let registers =
            user_regs_struct { rip, rax, orig_rax: u64::MAX, rdi, rsi, rdx, r10, r8, r9, ..self.entry };
        ptrace::setregs(self.pid, registers).context("set its registers")?;
        ["entry", "exit"].into_iter().try_for_each(|_| run_to_call(self.pid))?;
        let after = ptrace::getregs(self.pid).context("read its registers")?;
        ensure!(after.rip == self.syscall + 2, "it made no system call, but went to {:#x}", after.rip);
        match after.rax.cast_signed() {
            error @ -4095..0 => Err(Errno::from_raw(i32::try_from(-error)?).into()),
            _ => Ok(after.rax),
        }
    }

    fn restore(&self) -> anyhow::Result<()> {
        ptrace::setregs(self.pid, self.entry).context("restore its registers")
    }
}

/// Sign-extends a number to a register.
fn word(number: i32) -> u64 {
    i64::from(number).cast_unsigned()
}

/// Returns the location and the value of entries in the auxiliary vector. That follows the number of arguments and the
/// null-terminated lists of arguments and environment variables.
fn find_in_auxv(memory: &Memory, stack: u64, keys: [u64; 2]) -> anyhow::Result<[(u64, u64); 2]> {
    let (mut at, mut words) = (stack, Vec::new().into_iter());
    let mut next = || -> anyhow::Result<(u64, u64)> {
        if words.len() == 0 {
            words = memory.words(at)?.into_iter();
        }
        at += 8;
        Ok((at - 8, words.next().context("its stack is not aligned")?))
    };
    next()?;
    for _list in ["arguments", "variables"] {
        while next()?.1 != 0 {}
    }
    let mut found = [None; 2];
    loop {
        let (key, entry) = (next()?.1, next()?);
        keys.iter().position(|it| *it == key).into_iter().for_each(|index| found[index] = Some(entry));
        match found {
            [Some(first), Some(second)] => return Ok([first, second]),
            _ if key == libc::AT_NULL => bail!("its auxiliary vector has no vDSO"),
            _ => {}
        }
    }
}
