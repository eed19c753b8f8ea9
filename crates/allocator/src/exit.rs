//! How the process ends.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU8, Ordering};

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
