//! Finds a node's memory limits, fits the allocators to them, and measures how much is left.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use nix::sys::resource::{Resource, getrlimit};
use nix::unistd::{SysconfVar, sysconf};
use tracing::warn;

/// With 1, glibc does not reserve 64 MiB of address space for each thread.
const GLIBC_ARENAS: &str = "MALLOC_ARENA_MAX";
/// With 0, mimalloc maps memory as needed. Otherwise it reserves arenas, each part of which serves few sizes.
const MIMALLOC_ARENAS: &str = "MIMALLOC_ARENA_RESERVE";
/// From this limit on, the speed of mimalloc's arenas is worth the address space that they waste.
const ARENAS_FROM_BYTES: u64 = 2 << 30;
/// mimalloc maps a larger object on its own, so the thread that frees it also returns it to the kernel. Memory in an arena
/// is returned a second later, by whichever thread allocates then. That is usually the event loop.
const MIMALLOC_OBJECT_MAX: &str = "MIMALLOC_ARENA_MAX_OBJECT_SIZE";

/// Restarts this process with allocators that keep snapshots out of their arenas, and that reserve little if `ulimit`
/// counts reservations. They read their settings only from the environment, and before `main`.
pub(crate) fn fit_allocators() {
    let limit = soft_limit(Resource::RLIMIT_AS).min(soft_limit(Resource::RLIMIT_DATA));
    let wanted = [
        (GLIBC_ARENAS, "1", limit < u64::MAX),
        (MIMALLOC_ARENAS, "0", limit < ARENAS_FROM_BYTES),
        (MIMALLOC_OBJECT_MAX, "32MiB", true),
    ];
    let missing = wanted.iter().filter(|(name, _, applies)| *applies && std::env::var_os(name).is_none());
    let missing: Vec<_> = missing.map(|&(name, value, _)| (name, value)).collect();
    let mut args = std::env::args_os();
    if let (false, Ok(program), Some(name)) = (missing.is_empty(), std::env::current_exe(), args.next()) {
        let error = Command::new(program).arg0(name).args(args).envs(missing).exec();
        warn!(reason = %error, "cannot restart with its allocator settings");
    }
}

/// The memory limits of this process, in bytes.
#[derive(Debug)]
pub(super) struct Memory {
    address_space: u64,
    data: u64,
    /// The lower of the machine's memory and the control group's limit.
    resident: u64,
    /// Whether mapped memory is in use, rather than reserved for later.
    maps_as_needed: bool,
    statm: Option<File>,
}

impl Memory {
    pub(super) fn new() -> Memory {
        let physical = nix::sys::sysinfo::sysinfo().ok().map(|info| info.ram_total());
        Memory {
            address_space: soft_limit(Resource::RLIMIT_AS),
            data: soft_limit(Resource::RLIMIT_DATA),
            resident: physical.into_iter().chain(cgroup_limit()).min().unwrap_or(u64::MAX),
            maps_as_needed: std::env::var_os(MIMALLOC_ARENAS).is_some_and(|value| value == "0"),
            statm: File::open("/proc/self/statm").ok(),
        }
    }

    /// The lowest limit.
    pub(super) fn limit(&self) -> u64 {
        self.address_space.min(self.data).min(self.resident)
    }

    /// The distance to the nearest limit. It takes one system call.
    pub(super) fn available(&self) -> Option<u64> {
        let mut text = [0; 160];
        let length = self.statm.as_ref()?.read_at(&mut text, 0).ok()?;
        let mut fields = str::from_utf8(&text[..length]).ok()?.split_whitespace();
        let page_bytes = u64::try_from(sysconf(SysconfVar::PAGE_SIZE).ok()??).ok()?;
        let mut next = || Some(fields.next()?.parse::<u64>().ok()? * page_bytes);
        let (mapped, resident, of_files, _code, _unused, data) =
            (next()?, next()?, next()?, next()?, next()?, next()?);
        // The kernel reclaims the pages of files.
        let left = self.limit().saturating_sub(resident.saturating_sub(of_files));
        let unmapped = self.address_space.saturating_sub(mapped).min(self.data.saturating_sub(data));
        Some(if self.maps_as_needed { left.min(unmapped) } else { left })
    }
}

fn soft_limit(resource: Resource) -> u64 {
    getrlimit(resource).map_or(u64::MAX, |(soft, _)| soft)
}

/// The lowest memory limit of this process's control group and its ancestors, in version 2 or 1.
fn cgroup_limit() -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let read = |group: &Path| std::fs::read_to_string(Path::new(root).join(group).join(file)).ok();
        Path::new(group).ancestors().filter_map(|group| read(group)?.trim().parse::<u64>().ok()).min()
    };
    groups.lines().filter_map(limit).min()
}
