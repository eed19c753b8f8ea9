//! Clients, and the history of their calls.

#[cfg(not(madsim))]
pub mod access;
pub mod access_history;
#[cfg(not(madsim))]
pub mod access_requests;
pub mod history;
#[cfg(not(madsim))]
pub mod http;
#[cfg(not(madsim))]
pub mod kv;
pub mod lease_history;
#[cfg(not(madsim))]
pub mod leases;
pub mod model;
pub mod object_history;
#[cfg(not(madsim))]
pub mod objects;
#[cfg(not(madsim))]
pub mod throttle;
