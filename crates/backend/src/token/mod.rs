//! Tokens: their ids and records, and the rules for their policies and lifetimes. `token_store` reads and writes them.

pub mod entry;
pub mod grant;
pub mod id;
pub mod jwt;
pub mod keys;
pub mod role;
pub mod ttl;

pub use crate::cidr;
#[doc(hidden)]
pub use crate::token_store::{self as store, batch};
pub use entry::Entry;
pub use id::{Hash, Salt};
pub use role::Role;
