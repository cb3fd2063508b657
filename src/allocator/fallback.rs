//! mimalloc, with the C library's allocator for whatever mimalloc refuses.
//!
//! Each block returns to the allocator that it came from, which mimalloc's map of its pages tells. That lookup is skipped
//! until the C library has served a block. Relaxed ordering suffices, because a thread that frees a block has
//! synchronized with the one that allocated it.
#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use mimalloc::MiMalloc;
use mimalloc::sys::mi_any_heap_contains;

/// mimalloc searches its whole heap before it refuses. It is asked again once it has got this much back.
const RETRY_BYTES: usize = 4 << 20;
/// glibc's blocks are multiples of this size, and have a header of one word.
const BLOCK_ALIGNMENT: usize = 16;

/// The bytes that mimalloc has got back since it last refused, up to about [`RETRY_BYTES`].
static RETURNED_BYTES: AtomicUsize = AtomicUsize::new(RETRY_BYTES);
static HAS_FALLEN_BACK: AtomicBool = AtomicBool::new(false);
/// The end of the C library's heap when it served its first block. Only the part above that is counted.
static HEAP_START: AtomicUsize = AtomicUsize::new(usize::MAX);
/// The size of the live blocks in that part.
static HEAP_USED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The global allocator.
pub(super) struct WithFallback;

// SAFETY: every block comes from one of two allocators, with the caller's layout, and only that one resizes or frees it.
unsafe impl GlobalAlloc for WithFallback {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: both have the contract of this function.
        unsafe {
            ask_mimalloc(|| MiMalloc.alloc(layout))
                .unwrap_or_else(|| ask_system(layout.size(), || System.alloc(layout)))
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: both have the contract of this function.
        unsafe {
            ask_mimalloc(|| MiMalloc.alloc_zeroed(layout))
                .unwrap_or_else(|| ask_system(layout.size(), || System.alloc_zeroed(layout)))
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if is_of_system(block) {
            HEAP_USED_BYTES.fetch_sub(bytes_in_heap(block, layout.size()), Relaxed);
            // SAFETY: the block is that allocator's.
            return unsafe { System.dealloc(block, layout) };
        }
        if is_mimalloc_full() {
            RETURNED_BYTES.fetch_add(layout.size(), Relaxed);
        }
        // SAFETY: the block is that allocator's.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if is_of_system(block) {
            let old_bytes = bytes_in_heap(block, layout.size());
            // SAFETY: the block is that allocator's.
            let resized = ask_system(size, || unsafe { System.realloc(block, layout, size) });
            if !resized.is_null() {
                HEAP_USED_BYTES.fetch_sub(old_bytes, Relaxed);
            }
            return resized;
        }
        // SAFETY: the block is that allocator's, and stays valid if it refuses.
        if let Some(resized) = ask_mimalloc(|| unsafe { MiMalloc.realloc(block, layout, size) }) {
            return resized;
        }
        // SAFETY: the caller promises that the new layout is valid. The two blocks are distinct, and both hold the
        // bytes that are copied.
        unsafe {
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

/// Lets mimalloc try the next allocation, as after a change of its options.
pub(super) fn retry_mimalloc() {
    RETURNED_BYTES.store(RETRY_BYTES, Relaxed);
}

/// Returns the free space in the C library's heap. `mallinfo` would visit every free block for that, under the heap's lock.
pub(super) fn reusable_bytes() -> u64 {
    let heap_bytes = heap_end().saturating_sub(HEAP_START.load(Relaxed));
    heap_bytes.saturating_sub(HEAP_USED_BYTES.load(Relaxed)) as u64
}

#[inline]
fn is_mimalloc_full() -> bool {
    RETURNED_BYTES.load(Relaxed) < RETRY_BYTES
}

#[inline]
fn ask_mimalloc(allocate: impl FnOnce() -> *mut u8) -> Option<*mut u8> {
    if is_mimalloc_full() {
        return None;
    }
    let block = allocate();
    if block.is_null() {
        RETURNED_BYTES.store(0, Relaxed);
        return None;
    }
    Some(block)
}

#[cold]
fn ask_system(size: usize, allocate: impl FnOnce() -> *mut u8) -> *mut u8 {
    if !HAS_FALLEN_BACK.load(Relaxed) {
        // Of two threads, the first decides.
        let _ = HEAP_START.compare_exchange(usize::MAX, heap_end(), Relaxed, Relaxed);
        HAS_FALLEN_BACK.store(true, Relaxed);
    }
    let block = allocate();
    HEAP_USED_BYTES.fetch_add(bytes_in_heap(block, size), Relaxed);
    block
}

#[inline]
fn is_of_system(block: *mut u8) -> bool {
    // SAFETY: the function takes any address, and does not read from it.
    HAS_FALLEN_BACK.load(Relaxed) && !unsafe { mi_any_heap_contains(block.cast()) }
}

/// Returns the part of the heap that a live block takes, which is none if it has a mapping of its own.
fn bytes_in_heap(block: *mut u8, size: usize) -> usize {
    if !(HEAP_START.load(Relaxed)..heap_end()).contains(&block.addr()) {
        return 0;
    }
    (size + size_of::<usize>()).next_multiple_of(BLOCK_ALIGNMENT).max(2 * BLOCK_ALIGNMENT)
}

fn heap_end() -> usize {
    // SAFETY: with 0, it changes nothing.
    unsafe { libc::sbrk(0) }.addr()
}
