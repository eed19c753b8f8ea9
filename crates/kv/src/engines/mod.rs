//! Secret engines that the core itself uses: for wrapped responses, upgrades of mounts and second factors.

pub mod cubbyhole;
pub mod kv1;
pub mod kv2;
pub mod totp;
