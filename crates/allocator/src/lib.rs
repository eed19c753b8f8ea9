//! How the process allocates memory: Rust's part by mimalloc, that of RocksDB by the C library, from one arena; and how
//! it ends. The only unsafe code of the workspace stands here, which is why this is a package.

pub mod counting;

use std::io::Write;
use std::process::ExitCode;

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

/// Ends the process without the destructors of C++. They destroy RocksDB's locks, and a thread that still uses a database
/// would then abort the process. Returns only in a build that writes its profile at the end (`ci/pgo`).
pub fn exit_at_once(code: ExitCode) -> ExitCode {
    if std::env::var_os("LLVM_PROFILE_FILE").is_some() {
        return code;
    }
    let _ = std::io::stdout().flush();
    let status = (0..=u8::MAX).find(|status| ExitCode::from(*status) == code).unwrap_or(1);
    #[allow(unsafe_code, reason = "_exit(2) has no safe wrapper")]
    // SAFETY: a call with an integer, which does not return.
    unsafe {
        libc::_exit(status.into())
    }
}
