//! Clients, and the history of their calls.

#[cfg(not(madsim))]
pub mod access;
pub mod acts;
#[cfg(not(madsim))]
pub mod calm;
#[cfg(not(madsim))]
pub mod deeds;
pub mod history;
#[cfg(not(madsim))]
pub mod http;
#[cfg(not(madsim))]
pub mod kv;
#[cfg(not(madsim))]
pub mod lending;
pub mod loans;
pub mod model;
#[cfg(not(madsim))]
pub mod objects;
pub mod rounds;
