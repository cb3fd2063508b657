//! The binary's allocator, and its settings for a node.
//!
//! mimalloc reserves address space in *arenas*, and never gives one back. That is fast and costs no memory, but `ulimit -v`
//! and `ulimit -d` count it. Without arenas it is worse off: it maps each page at a new address, 256 MiB from the last, and
//! its map of the pages grows by 32 KiB each time, for good. Under a low limit it may therefore map nothing more, and the C
//! library serves what does not fit. Options that the user has set through `MIMALLOC_*` variables are left alone.

mod fallback;

use std::ffi::c_long;

use mimalloc::sys::{
    mi_option_arena_max_object_size, mi_option_arena_reserve, mi_option_disallow_os_alloc,
    mi_option_remap_threshold, mi_option_set_default, mi_option_t,
};
use ordeal_node::server::AllocatorHooks;

use self::fallback::WithFallback;

/// The functions through which a node uses the allocator.
pub(crate) const HOOKS: AllocatorHooks = AllocatorHooks { fit, reusable_bytes: fallback::reusable_bytes };

/// A node makes a dozen small allocations per put, and often frees them on another thread.
#[global_allocator]
static ALLOCATOR: WithFallback = WithFallback;

/// Rust's runtime allocates before `main`. That would reserve an arena, whatever the command and its limit.
#[expect(unsafe_code, reason = "a constructor is the only code that runs early enough")]
#[unsafe(link_section = ".init_array")]
#[used]
static BEFORE_MAIN: extern "C" fn() = defer_arenas;

/// mimalloc's default.
const ARENA_KIB: c_long = 1 << 20;
/// The smallest size, so that a limit which is set later finds little reserved. Arenas grow with their number.
const NODE_ARENA_KIB: c_long = 32 << 10;
/// From this limit on, the speed of arenas is worth the address space that they waste.
const ARENAS_FROM_BYTES: u64 = 2 << 30;
/// mimalloc maps a larger object on its own, so the thread that frees it also returns it to the kernel. Memory in an arena
/// is returned a second later, by whichever thread allocates then. That is usually the event loop.
const OBJECT_MAX_KIB: c_long = 32 << 10;

/// Gives the allocator its usual settings. Until this or [`fit`] is called, it maps memory as needed.
pub(crate) fn use_defaults() {
    set_option(mi_option_arena_reserve, ARENA_KIB);
}

/// Fits the allocators of a node to a limit on its address space. Returns whether they reserve arenas.
fn fit(limit: Option<u64>) -> bool {
    fit_glibc();
    // Under a limit, an arena may have room for a large object when the address space has none.
    set_option(mi_option_arena_max_object_size, if limit.is_some() { ARENA_KIB } else { OBJECT_MAX_KIB });
    if limit.is_some() {
        // Otherwise a large buffer that grows reserves twice its size.
        set_option(mi_option_remap_threshold, 0);
    }
    let has_room = limit.is_none_or(|bytes| bytes >= ARENAS_FROM_BYTES);
    set_option(mi_option_disallow_os_alloc, c_long::from(!has_room));
    fallback::retry_mimalloc();
    set_option(mi_option_arena_reserve, if has_room { NODE_ARENA_KIB } else { 0 }) != 0
}

extern "C" fn defer_arenas() {
    set_option(mi_option_arena_reserve, 0);
}

/// Returns the option's value afterwards.
#[expect(unsafe_code, reason = "the safe setter would override the user's variables")]
fn set_option(option: mi_option_t, value: c_long) -> c_long {
    // SAFETY: the function checks the option's number and takes no pointer. Only the main thread sets options. Each is one
    // aligned word, and either value is valid for an allocation that another thread makes meanwhile.
    unsafe { mi_option_set_default(option, value) };
    mimalloc::option_get(option)
}

/// Keeps glibc from reserving 64 MiB for each thread, and from moving large objects into its heap, which rarely shrinks.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "no crate wraps `mallopt`")]
fn fit_glibc() {
    /// glibc's initial threshold, which it raises unless it has been set.
    const MAPPED_FROM_BYTES: libc::c_int = 128 << 10;
    for (parameter, value) in [(libc::M_ARENA_MAX, 1), (libc::M_MMAP_THRESHOLD, MAPPED_FROM_BYTES)] {
        // SAFETY: it takes two integers, and locks the heap while it stores the value.
        unsafe { libc::mallopt(parameter, value) };
    }
}

#[cfg(not(target_env = "gnu"))]
fn fit_glibc() {}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_mapped(address: usize) -> bool {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let number = |text| usize::from_str_radix(text, 16).unwrap();
        let mut ranges = maps.lines().filter_map(|line| line.split_once(' ')?.0.split_once('-'));
        ranges.any(|(start, end)| (number(start)..number(end)).contains(&address))
    }

    #[test]
    fn a_large_buffer_returns_to_the_kernel_at_once_unless_the_address_space_is_limited() {
        for (limit, stays_mapped) in [(None, false), (Some(u64::MAX - 1), true)] {
            assert!(fit(limit));
            let buffer = std::hint::black_box(Vec::<u8>::with_capacity(64 << 20));
            let address = buffer.as_ptr().addr();
            drop(buffer);
            assert_eq!(is_mapped(address), stays_mapped, "{limit:?}");
        }
    }
}
