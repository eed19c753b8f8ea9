//! How the process allocates memory: Rust's part by mimalloc, that of RocksDB by the C library, from one arena; and how
//! it ends. The only unsafe code of the workspace stands here, which is why this is a package.

pub mod counting;
mod exit;
mod pages;

pub use exit::{exit, skip_destructors};
/// Rust's allocator.
pub use mimalloc::MiMalloc as Allocator;
pub use pages::release_thread_pages;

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
#[allow(unsafe_code, reason = "mimalloc's options have no safe wrapper")]
pub fn return_free_memory_soon() {
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        // SAFETY: a call with two integers, before any other thread runs.
        unsafe { mi_option_set(PURGE_DELAY, PURGE_DELAY_MS) }
    }
}

const PURGE_DELAY_MS: libc::c_long = 50;

/// `mi_option_purge_delay` in `mimalloc.h`.
const PURGE_DELAY: libc::c_int = 15;

#[allow(unsafe_code, reason = "declares a function of mimalloc")]
unsafe extern "C" {
    fn mi_option_set(option: libc::c_int, value: libc::c_long);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[allow(unsafe_code, reason = "declares a function of mimalloc")]
    unsafe extern "C" {
        safe fn mi_option_get(option: libc::c_int) -> libc::c_long;
    }

    /// An update of mimalloc may give the option another number.
    #[test]
    fn the_purge_delay_replaces_the_default_of_a_second() {
        assert_eq!(mi_option_get(PURGE_DELAY), 1000);
        return_free_memory_soon();
        assert_eq!(mi_option_get(PURGE_DELAY), PURGE_DELAY_MS);
    }
}
