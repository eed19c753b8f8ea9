//! How the process ends.
//!
//! The destructors of C and C++ libraries destroy the locks of RocksDB and of aws-lc. A thread that still uses a database
//! or starts a TLS connection would then abort the process, and the exit code would be lost.

use std::process::ExitCode;
use std::sync::atomic::{AtomicI32, Ordering};

/// Replaces [`std::process::exit`], and skips the destructors.
pub fn exit(status: i32) -> ! {
    register_exit_handler(status);
    std::process::exit(status)
}

/// Lets the process end with `code` before the destructors run. To be called at the end of `main`, because the last handler
/// runs first.
pub fn skip_destructors(code: ExitCode) {
    register_exit_handler((0..=u8::MAX).find(|status| ExitCode::from(*status) == code).unwrap_or(1).into());
}

#[allow(unsafe_code, reason = "atexit(3) and _exit(2) have no safe wrappers")]
fn register_exit_handler(status: i32) {
    static STATUS: AtomicI32 = AtomicI32::new(1);
    extern "C" fn end() {
        // SAFETY: a call with an integer, which does not return.
        unsafe { libc::_exit(STATUS.load(Ordering::Relaxed)) }
    }
    // An instrumented build (`ci/pgo`) writes its profile in an earlier handler.
    if std::env::var_os("LLVM_PROFILE_FILE").is_none() {
        STATUS.store(status, Ordering::Relaxed);
        // SAFETY: the handler is a function of this program that does not unwind.
        unsafe {
            libc::atexit(end);
        }
    }
}

#[cfg(test)]
#[allow(unsafe_code, reason = "the test registers a destructor as a C library does")]
mod tests {
    use std::process::Command;

    #[test]
    fn exit_keeps_its_status_and_runs_no_destructor() {
        const IS_CHILD: &str = "HOLDFAST_TEST_EXIT_CHILD";
        extern "C" fn destructor() {
            unsafe { libc::_exit(7) }
        }
        if std::env::var_os(IS_CHILD).is_some() {
            unsafe { libc::atexit(destructor) };
            super::exit(99);
        }
        let child = Command::new(std::env::current_exe().unwrap())
            .arg("exit_keeps_its_status_and_runs_no_destructor")
            .env(IS_CHILD, "1")
            .env_remove("LLVM_PROFILE_FILE")
            .output()
            .unwrap();
        assert_eq!(child.status.code(), Some(99), "{child:?}");
    }
}
