//! The memory allocator of the program: mimalloc, except in the agent.
//!
//! Servers allocate requests on one thread and free them on another. With the C library's allocator, a server handles a
//! quarter fewer writes per second (`bench writes`).
//!
//! The agent allocates little, but on many short-lived threads. mimalloc has pages of 64 KiB for each thread and size,
//! and one remaining object keeps such a page resident. So the agent changes to the C library's allocator, which packs
//! all sizes into one heap and can return the gaps in it (`bench services`).

use std::{
    alloc::{GlobalAlloc, Layout, System},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator { is_compact: AtomicBool::new(false) };

// SAFETY: these are the signatures in mimalloc.h. Any thread may call them at any time, and with any address.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    safe fn mi_is_in_heap_region(address: *const u8) -> bool;
}

/// Makes the C library serve all further allocations. Call it before the process has threads, which would each get a
/// heap.
pub fn prefer_low_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the call only sets a limit for heaps that are created later.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
    ALLOCATOR.is_compact.store(true, Relaxed);
    mi_collect(true);
}

/// Returns the memory that was freed since [`prefer_low_memory`] to the kernel.
pub fn release_freed() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the function is thread-safe, and changes no allocated memory. Source: malloc_trim(3).
    unsafe {
        libc::malloc_trim(0);
    }
}

struct Allocator {
    /// Whether new blocks come from the C library. It never becomes false again.
    is_compact: AtomicBool,
}

impl Allocator {
    fn is_of_system(&self, block: *mut u8) -> bool {
        // A thread that has received a block of the C library also sees the flag, which was set before its allocation.
        self.is_compact.load(Relaxed) && !mi_is_in_heap_region(block)
    }
}

// SAFETY: both allocators keep the contract, and each block is resized and freed by the one that has allocated it.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe { if self.is_compact.load(Relaxed) { System.alloc(layout) } else { MiMalloc.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let is_compact = self.is_compact.load(Relaxed);
        // SAFETY: the caller's guarantees are passed on.
        unsafe { if is_compact { System.alloc_zeroed(layout) } else { MiMalloc.alloc_zeroed(layout) } }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on to the block's allocator.
        unsafe {
            match self.is_of_system(block) {
                true => System.realloc(block, layout, size),
                false => MiMalloc.realloc(block, layout, size),
            }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's guarantees are passed on to the block's allocator.
        unsafe {
            match self.is_of_system(block) {
                true => System.dealloc(block, layout),
                false => MiMalloc.dealloc(block, layout),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_stay_with_their_allocator_after_the_change() {
        for (size, align) in [(1, 1), (100, 64), (70_000, 4_096), (40 << 20, 8)] {
            let allocator = Allocator { is_compact: AtomicBool::new(false) };
            let layout = |size| Layout::from_size_align(size, align).expect("a layout");
            // SAFETY: each block is used within its size, and freed once with its layout.
            unsafe {
                let earlier = allocator.alloc(layout(size));
                allocator.is_compact.store(true, Relaxed);
                for (block, is_later) in [(earlier, false), (allocator.alloc_zeroed(layout(size)), true)] {
                    assert_eq!(allocator.is_of_system(block), is_later, "{size}");
                    block.write(7);
                    let grown = allocator.realloc(block, layout(size), size * 3);
                    assert_eq!((grown.read(), allocator.is_of_system(grown)), (7, is_later), "{size}");
                    allocator.dealloc(grown, layout(size * 3));
                }
            }
        }
    }
}
