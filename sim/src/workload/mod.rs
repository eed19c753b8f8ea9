//! Clients, and the history of their calls.

#[cfg(not(madsim))]
pub mod access;
pub mod access_history;
#[cfg(not(madsim))]
pub mod throttle;
#[cfg(not(madsim))]
pub mod access_requests;
pub mod history;
#[cfg(not(madsim))]
pub mod http;
#[cfg(not(madsim))]
pub mod kv;
#[cfg(not(madsim))]
pub mod leases;
pub mod lease_history;
pub mod model;
#[cfg(not(madsim))]
pub mod objects;
pub mod object_history;
