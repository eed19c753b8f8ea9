//! Secret engines.
pub mod cubbyhole;
#[cfg(not(madsim))]
pub mod database;
pub mod kv1;
pub mod kv2;
pub mod pki;
pub mod ssh;
pub mod template;
pub mod totp;
pub mod transit;

#[doc(hidden)]
pub use crate::backend::tools;
