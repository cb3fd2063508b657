//! Follows a node's memory limits, and measures how much is left.
//!
//! A limit may change at any time, as when a container is resized. The event loop reads the rlimits itself. A thread reads
//! the control group's limit, because that can block.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit};
use nix::unistd::{SysconfVar, sysconf};

/// The interval between two readings of the control group's limit.
const READ_EVERY: Duration = Duration::from_millis(200);
/// Thread stacks count towards the limits.
const STACK_BYTES: usize = 128 << 10;
/// The part of the allocator's reservations that an allocation may find unfit, since each part serves few sizes.
const RESERVED_WASTE_BYTES: u64 = 192 << 20;

/// The functions of the process's allocator, which belongs to the binary.
#[derive(Debug, Clone, Copy)]
pub struct AllocatorHooks {
    /// Sets it up for a limit on the address space, or for none. It is called again when the limit changes, and
    /// returns whether the allocator reserves address space in advance.
    pub fit: fn(Option<u64>) -> bool,
    /// Returns the bytes that have been freed and stay mapped, apart from such reservations.
    pub reusable_bytes: fn() -> u64,
}

/// The process's allocator, once it has been set up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Allocator {
    hooks: AllocatorHooks,
    /// Whether it has ever reserved address space, which it can still use under a lower limit.
    has_reserved: bool,
}

/// The memory of this process.
#[derive(Debug)]
pub(super) struct Memory {
    limits: Limits,
    /// The thread's latest reading. It ends when this is dropped.
    resident_limit: Arc<AtomicU64>,
    allocator: Allocator,
    statm: Option<File>,
}

/// The limits in bytes, or `u64::MAX` for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Limits {
    address_space: u64,
    data: u64,
    /// The lower of the machine's memory and the control group's limit.
    resident: u64,
}

impl Allocator {
    /// One that has no settings.
    pub(super) const FIXED: Allocator =
        Allocator { hooks: AllocatorHooks { fit: |_| false, reusable_bytes: || 0 }, has_reserved: false };

    /// Fits it to the current limits. Call it before the first thread is started.
    pub(crate) fn fit(hooks: AllocatorHooks) -> Allocator {
        Allocator { hooks, has_reserved: (hooks.fit)(Limits::current(u64::MAX).on_mappings()) }
    }
}

impl Memory {
    pub(super) fn watch(allocator: Allocator) -> io::Result<Memory> {
        let limits = Limits::current(resident_limit().unwrap_or_else(physical_bytes));
        let resident_limit = Arc::new(AtomicU64::new(limits.resident));
        let shared = Arc::downgrade(&resident_limit);
        let thread = std::thread::Builder::new().name("memory".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || follow_resident_limit(&shared))?;
        Ok(Memory { limits, resident_limit, allocator, statm: File::open("/proc/self/statm").ok() })
    }

    /// Takes up the current limits, and returns whether the lowest has changed.
    pub(super) fn refresh(&mut self) -> bool {
        let (before, current) = (self.limit(), Limits::current(self.resident_limit.load(Ordering::Relaxed)));
        if current.on_mappings() != self.limits.on_mappings() {
            self.allocator.has_reserved |= (self.allocator.hooks.fit)(current.on_mappings());
        }
        self.limits = current;
        self.limit() != before
    }

    /// The lowest limit.
    pub(super) fn limit(&self) -> u64 {
        self.limits.address_space.min(self.limits.data).min(self.limits.resident)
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
        let used = resident.saturating_sub(of_files);
        let unmapped =
            self.limits.address_space.saturating_sub(mapped).min(self.limits.data.saturating_sub(data));
        // Freed memory may be too fragmented for a large buffer, so it makes up at most half of what is available.
        let reusable = (self.allocator.hooks.reusable_bytes)().min(unmapped);
        let reserved =
            if self.allocator.has_reserved { data.saturating_sub(used + RESERVED_WASTE_BYTES) } else { 0 };
        let available = self.limit().saturating_sub(used).min(unmapped.saturating_add(reserved));
        Some(available.saturating_add(reusable))
    }
}

impl Limits {
    fn current(resident: u64) -> Limits {
        Limits {
            address_space: soft_limit(Resource::RLIMIT_AS),
            data: soft_limit(Resource::RLIMIT_DATA),
            resident,
        }
    }

    /// The lower of the limits that also count memory which is merely reserved.
    fn on_mappings(self) -> Option<u64> {
        Some(self.address_space.min(self.data)).filter(|&bytes| bytes != u64::MAX)
    }
}

fn follow_resident_limit(shared: &Weak<AtomicU64>) {
    while let Some(latest) = shared.upgrade() {
        if let Some(bytes) = resident_limit() {
            latest.store(bytes, Ordering::Relaxed);
        }
        std::thread::sleep(READ_EVERY);
    }
}

/// Returns `None` if the control groups cannot be listed, as when no descriptor is left.
fn resident_limit() -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    Some(cgroup_limit(&groups).unwrap_or(u64::MAX).min(physical_bytes()))
}

fn physical_bytes() -> u64 {
    nix::sys::sysinfo::sysinfo().map_or(u64::MAX, |info| info.ram_total())
}

fn soft_limit(resource: Resource) -> u64 {
    getrlimit(resource).map_or(u64::MAX, |(soft, _)| soft)
}

/// The lowest memory limit of these control groups and their ancestors, in version 2 or 1.
fn cgroup_limit(groups: &str) -> Option<u64> {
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
