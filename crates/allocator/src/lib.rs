//! How the process allocates memory: Rust's part by mimalloc, that of RocksDB by the C library, from one arena; and how
//! it ends. The only unsafe code of the workspace stands here, which is why this is a package.

pub mod counting;

use std::process::ExitCode;
use std::sync::atomic::{AtomicU8, Ordering};

/// Rust's allocator.
pub use mimalloc::MiMalloc as Allocator;

/// Keeps the C library from making an arena for each thread, as it does by default. RocksDB allocates on one thread and frees
/// on another, and what is free in one arena serves no other: a busy node held 10 to 20 MB that way. To be called before
/// there are threads; `MALLOC_ARENA_MAX` in the environment goes before.
pub fn use_one_arena() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        #[allow(unsafe_code, reason = "mallopt(3) only sets a number, before any other thread runs")]
        // SAFETY: a call with two integers, on the only thread.
        unsafe {
            libc::mallopt(libc::M_ARENA_MAX, 1);
        }
    }
}

/// Lets the process end with `code` before the destructors of C++ run. They destroy RocksDB's locks, and a thread that still
/// uses a database would then abort the process. To be called at the end of `main`, because the last handler runs first.
#[allow(unsafe_code, reason = "atexit(3) and _exit(2) have no safe wrappers")]
pub fn skip_destructors(code: ExitCode) {
    static STATUS: AtomicU8 = AtomicU8::new(1);
    extern "C" fn end() {
        // SAFETY: a call with an integer, which does not return.
        unsafe { libc::_exit(STATUS.load(Ordering::Relaxed).into()) }
    }
    // An instrumented build (`ci/pgo`) writes its profile in an earlier handler.
    if std::env::var_os("LLVM_PROFILE_FILE").is_none() {
        STATUS.store((0..=u8::MAX).find(|status| ExitCode::from(*status) == code).unwrap_or(1), Ordering::Relaxed);
        // SAFETY: the handler is a function of this program that does not unwind.
        unsafe {
            libc::atexit(end);
        }
    }
}
