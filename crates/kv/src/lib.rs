//! The secret engines that the core itself uses: KV, cubbyhole and TOTP.
#![forbid(unsafe_code)]

pub mod engines;

// The modules of the lower crates, so that their paths begin with `crate::` too.
use holdfast_backend::*;
use holdfast_base::*;
