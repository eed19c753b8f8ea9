//! `holdfast agent` as a process, beside real servers.

mod auto_auth;
mod proxy;
mod templates;
