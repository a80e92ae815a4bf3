//! The allocator of every daemon.

#![expect(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

/// Multi-threaded daemons constantly pass memory between threads. With the system allocator that costs lock
/// contention, and pages that are released and faulted in again (docs/adr/0018).
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// A multiple of every page size.
const PAGE: usize = 64 << 10;
const HUGE: usize = 16 << 20;

/// mimalloc, except that a huge block of zeros takes memory only where it is written. Each FUSE thread has
/// such a buffer, and uses a thirtieth of it.
struct Allocator;

// SAFETY: every block comes from mimalloc and goes back to it, with the caller's layout.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.size() < HUGE {
            return unsafe { MiMalloc.alloc_zeroed(layout) };
        }
        let block = unsafe { MiMalloc.alloc(layout) };
        if !block.is_null() {
            let head = block.addr().next_multiple_of(PAGE) - block.addr();
            let pages = (layout.size() - head) / PAGE * PAGE;
            // SAFETY: all three ranges lie in the block. Its pages are private and anonymous, so the kernel
            // replaces those that it drops with zeros.
            unsafe {
                let dropped = libc::madvise(block.add(head).cast(), pages, libc::MADV_DONTNEED) == 0;
                let tail = if dropped { head + pages } else { head };
                block.write_bytes(0, head);
                block.add(tail).write_bytes(0, layout.size() - tail);
            }
        }
        block
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_huge_block_is_all_zeros_also_where_another_was() {
        for size in [super::HUGE, super::HUGE + 4097] {
            drop(std::hint::black_box(vec![1_u8; size]));
            assert!(!std::hint::black_box(vec![0_u8; size]).contains(&1));
        }
    }
}
