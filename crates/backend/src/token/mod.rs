//! Tokens: their ids and records, and the rules for their policies and lifetimes. `token_store` reads and writes them.

pub mod entry;
pub mod grant;
pub mod id;
pub mod jwt;
pub mod keys;
pub mod role;
pub mod ttl;

pub use entry::Entry;
pub use holdfast_base::cidr;
pub use id::{Hash, Salt};
pub use role::Role;
