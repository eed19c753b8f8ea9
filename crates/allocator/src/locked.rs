//! Locked memory that still returns to the system.
//!
//! mimalloc returns free pages with `MADV_DONTNEED`, which Linux refuses for locked pages, and mimalloc has no option for
//! another call. So this module defines `madvise`, which the linker prefers to that of the C library.
#![allow(unsafe_code, reason = "replaces a function of the C library")]

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use libc::{c_int, c_void};

static IS_LOCKED: AtomicBool = AtomicBool::new(false);

/// Keeps all present and future memory of the process out of the swap. A page counts from its first use until it is free.
///
/// # Errors
/// If the process has neither `CAP_IPC_LOCK` nor a sufficient `RLIMIT_MEMLOCK`.
pub fn lock_memory() -> io::Result<()> {
    // SAFETY: a call with an integer, which changes no content of the memory.
    if unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) } != 0 {
        return Err(io::Error::last_os_error());
    }
    IS_LOCKED.store(true, Ordering::Relaxed);
    Ok(())
}

/// madvise(2), except that `MADV_DONTNEED` still works after [`lock_memory`].
#[unsafe(no_mangle)]
unsafe extern "C" fn madvise(start: *mut c_void, bytes: usize, advice: c_int) -> c_int {
    // SAFETY: each branch has the effect that the caller has asked for, on the caller's range.
    unsafe {
        if advice != libc::MADV_DONTNEED || !IS_LOCKED.load(Ordering::Relaxed) {
            return advise_kernel(start, bytes, advice);
        }
        match advise_kernel(start, bytes, libc::MADV_DONTNEED_LOCKED) {
            0 => 0,
            _ => discard_while_unlocked(start, bytes),
        }
    }
}

/// Replaces `MADV_DONTNEED_LOCKED` before Linux 5.18.
unsafe fn discard_while_unlocked(start: *mut c_void, bytes: usize) -> c_int {
    // SAFETY: the caller gives up the content of the range, and locks change no content.
    unsafe {
        let lock = || libc::syscall(libc::SYS_mlock2, start, bytes, libc::MLOCK_ONFAULT);
        // A sandbox may forbid this call. The range then keeps both its pages and its lock.
        if lock() != 0 {
            return -1;
        }
        libc::munlock(start, bytes);
        let result = advise_kernel(start, bytes, libc::MADV_DONTNEED);
        lock();
        result
    }
}

unsafe fn advise_kernel(start: *mut c_void, bytes: usize, advice: c_int) -> c_int {
    // SAFETY: the caller answers for the effect of the advice.
    unsafe { libc::syscall(libc::SYS_madvise, start, bytes, advice) as c_int }
}

#[cfg(test)]
mod tests {
    use std::alloc::{GlobalAlloc, Layout};

    use super::*;
    use crate::Allocator;

    /// Any user may lock this much, and it is a multiple of all page sizes.
    const BYTES: usize = 64 << 10;

    fn is_resident(start: *mut c_void) -> bool {
        let mut pages = [0; BYTES / 4096];
        assert_eq!(unsafe { libc::mincore(start, BYTES, pages.as_mut_ptr()) }, 0);
        pages.iter().any(|page| page & 1 == 1)
    }

    #[test]
    fn free_pages_return_and_their_addresses_stay_locked() {
        let layout = Layout::from_size_align(8 << 20, BYTES).unwrap();
        unsafe {
            let block = Allocator.alloc(layout);
            let middle = block.add(layout.size() / 2).cast::<c_void>();
            assert_eq!(libc::syscall(libc::SYS_mlock2, middle, BYTES, libc::MLOCK_ONFAULT), 0);
            IS_LOCKED.store(true, Ordering::Relaxed);
            let as_on_old_kernels = || assert_eq!(discard_while_unlocked(middle, BYTES), 0);
            let by_the_allocator = || {
                Allocator.dealloc(block, layout);
                mimalloc::collect(true);
            };
            for discard in [&as_on_old_kernels as &dyn Fn(), &by_the_allocator] {
                block.write_bytes(1, layout.size());
                assert!(is_resident(middle));
                discard();
                assert!(!is_resident(middle));
                assert_eq!(advise_kernel(middle, BYTES, libc::MADV_DONTNEED), -1, "the range has lost its lock");
            }
        }
    }
}
