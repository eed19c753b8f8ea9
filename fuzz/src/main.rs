//! The program for libFuzzer. `fuzz/run TARGET [SECONDS]` builds it with coverage and starts it.
#![no_main]

use std::sync::LazyLock;

/// The target that `HOLDFAST_FUZZ_TARGET` names.
static TARGET: LazyLock<String> = LazyLock::new(|| std::env::var("HOLDFAST_FUZZ_TARGET").unwrap_or_default());

libfuzzer_sys::fuzz_target!(|data: &[u8]| holdfast_fuzz::run(&TARGET, data));
