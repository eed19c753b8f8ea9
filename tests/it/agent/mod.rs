//! `holdfast agent` as a process, beside real servers.

mod auto_auth;
mod events;
pub mod proxy;
mod templates;
