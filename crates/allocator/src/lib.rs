//! How the process allocates memory: Rust's part by mimalloc, that of RocksDB by the C library, from one arena; and how
//! it ends. The only unsafe code of the workspace stands here, which is why this is a package.

pub mod counting;
mod exit;
mod locked;

pub use exit::{exit, skip_destructors};
pub use locked::lock_memory;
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

/// Lets mimalloc return free memory to the system after [`PURGE_DELAY_MS`]. With its default of a second, a node under
/// large requests held hundreds of MB that it did not use. `MIMALLOC_PURGE_DELAY` in the environment goes before.
pub fn return_free_memory_soon() {
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, PURGE_DELAY_MS);
        mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_immediate_size, IMMEDIATE_PURGE_KIB);
    }
}

/// Returns the memory whose delay has passed. mimalloc does that only after many allocations, and so not in a quiet process.
pub fn return_free_memory() {
    mimalloc::collect(false);
}

const PURGE_DELAY_MS: libc::c_long = 50;

/// A block of this size returns without a delay. mimalloc's pages for smaller blocks have up to 4 MiB, and are soon used again.
const IMMEDIATE_PURGE_KIB: libc::c_long = 5 << 10;
