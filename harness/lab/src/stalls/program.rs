//! The code of a running process: which tables are mapped where, and the breakpoints in them.
//!
//! A byte is changed only where memory has the fingerprint of the function. That leaves alone a library that was
//! unloaded, and code that the clocks have patched. It also makes a list of the breakpoints unnecessary, which a fork
//! would copy at an unknown moment.

use std::fs::{self, File};
use std::sync::Arc;

use nix::sys::signal::Signal;
use nix::unistd::Pid;

use super::table::{BREAKPOINT, FINGERPRINT_BYTES, Function, Table, Tables};
use super::threads;
use crate::procfs::has_signal;
use crate::tracer::tracee::Memory;

/// Libraries whose races are not the system's, or that check their own code.
const SYSTEM_LIBRARIES: &str = "ld libc libm libdl librt libpthread libresolv libgcc_s libstdc++ libc++ libcrypto \
    libssl libicudata libicui18n libicuuc libz fips";
/// The same for families of names.
const SYSTEM_PREFIXES: [&str; 3] = ["ld-linux", "ld-musl", "libnss_"];
/// The digits of the hash that a Python wheel adds to the name of a library.
const WHEEL_HASH_DIGITS: usize = 8;
/// Programs that only start a server, or keep a container alive.
const WRAPPERS: &str = "sh dash bash busybox tini dumb-init env timeout sleep tail tee cat";
/// The most code that is read or written at once.
const CHUNK_BYTES: u64 = 64 * 1024;

#[derive(Clone)]
pub(super) struct Program {
    pub(super) pid: Pid,
    /// It stays with this program, and cannot be read after an exit or an `execve`.
    pub(super) memory: Arc<Memory>,
    pub(super) modules: Vec<Module>,
}

/// An executable or a library in a process.
#[derive(Clone)]
pub(super) struct Module {
    /// The address of a function, less its offset in the file.
    pub(super) base: u64,
    pub(super) table: Arc<Table>,
    /// The address of its code.
    start: u64,
}

/// The result of inspecting a process.
pub(super) enum Inspection {
    Program(Program),
    /// It is of no interest, or has exited.
    Ignored,
    /// Its threads cannot be stalled, for this reason.
    Refused(String),
}

impl Program {
    pub(super) fn inspect(pid: Pid, tables: &Tables) -> Inspection {
        let thread = threads::living(pid);
        // Opened first, so that it is not the memory of a later program than the rest describes.
        let memory = Memory::open(thread);
        let read = |name: &str| fs::read(format!("/proc/{thread}/{name}")).unwrap_or_default();
        let Ok(executable) = fs::read_link(format!("/proc/{thread}/exe")) else { return Inspection::Ignored };
        let executable = executable.to_string_lossy();
        let name = file_name(&executable);
        let is_launcher = read("cmdline").split(|byte| *byte == 0).nth(1) == Some(b"lab-exec");
        if is_launcher || WRAPPERS.split(' ').any(|wrapper| wrapper == name) {
            return Inspection::Ignored;
        }
        let Ok(memory) = memory else { return Inspection::Ignored };
        let refuse = |reason: &str| Inspection::Refused(format!("{name}: {reason}"));
        let maps = String::from_utf8_lossy_owned(read("maps"));
        if name == "java" || maps.contains("/libjvm.so") {
            return refuse("the JVM compiles its code as it runs, so there is no table of functions");
        }
        let mut modules = Vec::new();
        for mapping in maps.lines().filter_map(Mapping::parse) {
            let is_main = mapping.path == executable;
            if !is_main && is_system_library(file_name(mapping.path)) {
                continue;
            }
            let path = if is_main { "exe".to_owned() } else { format!("root{}", mapping.path) };
            let open = || match is_on_fuse(&String::from_utf8_lossy(&read("mountinfo")), mapping.device) {
                true => None,
                false => File::open(format!("/proc/{thread}/{path}")).ok().filter(|_| mapping.is_in(&memory)),
            };
            match tables.get(&format!("{} {}", mapping.device, mapping.inode), file_name(mapping.path), open)
            {
                Some(Ok(table)) if table.has_leak_check => {
                    return refuse("LeakSanitizer fails under a tracer");
                }
                Some(Ok(table)) => modules.push(Module {
                    base: mapping.start.wrapping_sub(mapping.offset),
                    table,
                    start: mapping.start,
                }),
                Some(Err(reason)) if is_main => return refuse(&reason),
                Some(Err(_)) | None => {}
            }
        }
        // A process that has exited or begun another program has no code either.
        let is_unchanged = || {
            fs::read_link(format!("/proc/{thread}/exe"))
                .is_ok_and(|link| link.to_string_lossy() == executable)
        };
        if modules.is_empty() && !maps.is_empty() && is_unchanged() {
            return refuse(
                "its code is packed, as by UPX, or its file is unreadable or on a FUSE file system",
            );
        }
        // The kernel resets the handler if a thread that blocks the signal hits a breakpoint. Go's own code never does.
        let has_own_traps = ["SigCgt", "SigIgn"].iter().any(|set| has_signal(pid, set, Signal::SIGTRAP));
        if has_own_traps && !tables.is_aimed() && !modules.iter().any(|module| module.table.is_go) {
            return refuse("it handles SIGTRAP itself, so only --stall-at stalls it");
        }
        Inspection::Program(Program { pid, memory: Arc::new(memory), modules })
    }

    /// Returns whether the process still runs this program.
    pub(super) fn is_current(&self) -> bool {
        self.modules.iter().any(|module| self.memory.read(module.start, 1).is_ok())
    }

    /// Returns the module and the index of the function that begins at an address.
    pub(super) fn function_at(&self, address: u64) -> Option<(Module, usize)> {
        let code = self.memory.read(address, FINGERPRINT_BYTES as u64).ok()?;
        self.modules.iter().find_map(|module| {
            let functions = &module.table.functions;
            let index =
                functions.binary_search_by_key(&address.wrapping_sub(module.base), |it| it.offset).ok()?;
            is_recognized(&functions[index], &code).then(|| (module.clone(), index))
        })
    }

    /// Writes or removes the breakpoint of one function, if the process has that table.
    pub(super) fn set_one(&self, table: &Table, index: usize, is_armed: bool) {
        for module in self.modules.iter().filter(|module| module.table.id == table.id) {
            self.write(module, &table.functions[index..=index], &|_| is_armed);
        }
    }

    /// Gives exactly those functions of a module a breakpoint for whose index `is_armed` holds.
    pub(super) fn set_all(&self, module: &Module, is_armed: &dyn Fn(usize) -> bool) {
        let mut first = 0;
        for chunk in module.table.functions.chunk_by(|a, b| a.offset / CHUNK_BYTES == b.offset / CHUNK_BYTES)
        {
            self.write(module, chunk, &|index| is_armed(first + index));
            first += chunk.len();
        }
    }

    /// Threads may run meanwhile, since all other bytes are written as they were. An error means that the code is gone.
    fn write(&self, module: &Module, functions: &[Function], is_armed: &dyn Fn(usize) -> bool) {
        let (first, last) = (&functions[0], &functions[functions.len() - 1]);
        let length = last.offset - first.offset + FINGERPRINT_BYTES as u64;
        let Ok(mut code) = self.memory.read(module.address(first), length) else { return };
        let mut changed: Option<(usize, usize)> = None;
        for (index, function) in functions.iter().enumerate() {
            let at = usize::try_from(function.offset - first.offset).expect("a chunk is small");
            let byte = if is_armed(index) { BREAKPOINT } else { function.fingerprint[0] };
            if code[at] != byte && is_recognized(function, &code[at..]) {
                code[at] = byte;
                changed = Some((changed.map_or(at, |(from, _)| from), at));
            }
        }
        if let Some((from, to)) = changed {
            let _ = self.memory.write(module.address(first) + from as u64, &code[from..=to]);
        }
    }
}

impl Module {
    pub(super) fn is_same(&self, other: &Module) -> bool {
        (self.base, self.table.id) == (other.base, other.table.id)
    }

    fn address(&self, function: &Function) -> u64 {
        self.base.wrapping_add(function.offset)
    }
}

/// A line of `/proc/PID/maps` for the private code of a file.
struct Mapping<'a> {
    start: u64,
    offset: u64,
    device: &'a str,
    inode: &'a str,
    path: &'a str,
}

impl Mapping<'_> {
    fn parse(line: &str) -> Option<Mapping<'_>> {
        let [range, "r-xp", offset, device, inode, path] = Vec::from_iter(line.splitn(6, ' '))[..] else {
            return None;
        };
        let start = u64::from_str_radix(range.split_once('-')?.0, 16).ok()?;
        let offset = u64::from_str_radix(offset, 16).ok()?;
        Some(Mapping { start, offset, device, inode, path: path.trim_start() })
            .filter(|it| it.path.starts_with('/'))
    }

    fn is_in(&self, memory: &Memory) -> bool {
        memory.read(self.start, 1).is_ok()
    }
}

/// The function itself, or one that follows closely, may have a breakpoint.
fn is_recognized(function: &Function, code: &[u8]) -> bool {
    function.fingerprint.iter().zip(code).all(|(expected, byte)| byte == expected || *byte == BREAKPOINT)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path).trim_end_matches(" (deleted)")
}

fn is_system_library(name: &str) -> bool {
    if SYSTEM_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        return true;
    }
    let mut stem = name.split('.').next().unwrap_or(name);
    // `libc-2.31.so` and `libssl-3e69114b.so.1.1` are system libraries, and `libc-client.so` is not.
    if let Some((library, suffix)) = stem.split_once('-') {
        let is_version = suffix.bytes().all(|byte| byte.is_ascii_digit());
        let is_hash =
            suffix.len() == WHEEL_HASH_DIGITS && suffix.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_version || is_hash {
            stem = library;
        }
    }
    SYSTEM_LIBRARIES.split(' ').any(|library| library == stem)
}

/// The harness must never wait for its own simulated disks. `device` is in hexadecimal, as in `maps`.
fn is_on_fuse(mountinfo: &str, device: &str) -> bool {
    let numbers = device.split(':').filter_map(|number| u32::from_str_radix(number, 16).ok());
    let device = Vec::from_iter(numbers.map(|number| number.to_string())).join(":");
    mountinfo.lines().any(|line| line.split(' ').nth(2) == Some(&device) && line.contains(" - fuse"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_is_not_the_systems_just_because_its_name_begins_alike() {
        let system = "libc.so.6 libc-2.31.so librt.so.1 ld-linux-x86-64.so.2 ld-musl-x86_64.so.1 ld-2.31.so \
                      libgcc_s.so.1 libgcc_s-12.so libnss_files.so.2 libssl-3e69114b.so.1.1 libstdc++.so.6.0.30";
        for name in system.split(' ') {
            assert!(is_system_library(name), "{name}");
        }
        for name in ["librt_x.so", "libc-client.so.2007e", "libm_store.so", "libz-index.so", "ld_plugin.so"] {
            assert!(!is_system_library(name), "{name}");
        }
    }
}
