//! Keeps every path of earlier releases working. Each item is listed by name, so a new item of a crate is not exported.
//!
//! Never add or remove a path here. If an item moves or gets another name, change its target.

#[cfg(not(madsim))]
mod commands;
mod forwarders;
#[cfg(not(madsim))]
mod methods;
#[cfg(not(madsim))]
mod node;
pub(crate) mod paths;
pub(crate) mod program;
