//! An allocator for tests that counts the allocations and bytes of each thread. Unlike times, these counts are equal on all machines.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use crate::Allocator;

/// The counts of one thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// The number of allocations. A change of size counts as one.
    pub allocations: usize,
    /// The sum of all allocations.
    pub allocated: usize,
    /// Allocated minus freed bytes. A thread can free the memory of another.
    pub live: isize,
    /// The highest value of `live` since [`replace_peak`].
    pub peak: isize,
}

thread_local! {
    // Without a destructor, this variable needs no allocation and outlives all others.
    static COUNTS: Cell<Counts> = const { Cell::new(Counts { allocations: 0, allocated: 0, live: 0, peak: 0 }) };
}

/// Returns the counts of this thread. They stay zero unless [`CountingAllocator`] is the global allocator.
pub fn counts() -> Counts {
    COUNTS.get()
}

/// Sets the peak of this thread, and returns the previous one.
pub fn replace_peak(peak: isize) -> isize {
    COUNTS.replace(Counts { peak, ..COUNTS.get() }).peak
}

fn count(allocated: usize, freed: usize) {
    let old = COUNTS.get();
    let live = old.live.wrapping_add_unsigned(allocated).wrapping_sub_unsigned(freed);
    let allocations = old.allocations.wrapping_add(usize::from(allocated > 0));
    COUNTS.set(Counts {
        allocations,
        allocated: old.allocated.wrapping_add(allocated),
        live,
        peak: old.peak.max(live),
    });
}

pub struct CountingAllocator;

#[allow(unsafe_code, reason = "the trait of allocators is unsafe")]
// SAFETY: each method passes its arguments unchanged to the server's allocator, and `count` neither allocates nor panics.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        unsafe { Allocator.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        unsafe { Allocator.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size, layout.size());
        unsafe { Allocator.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(0, layout.size());
        unsafe { Allocator.dealloc(block, layout) }
    }
}
