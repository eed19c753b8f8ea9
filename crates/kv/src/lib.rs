//! Secret engines that the core itself uses: for wrapped responses, upgrades of mounts and second factors.
#![forbid(unsafe_code)]

pub mod cubbyhole;
pub mod kv1;
pub mod kv2;
pub mod totp;

/// Records of real servers, for the tests of imports.
#[cfg(test)]
const EXAMPLES: &str = include_str!("../testdata/imports.json");
