//! How the process allocates memory: Rust's part by mimalloc, that of RocksDB by the C library, from one arena. The only
//! unsafe code of the workspace stands here, which is why this is a package.

pub mod counting;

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
