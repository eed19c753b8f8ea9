//! Implements the library's `Runtime` on turmoil, which runs the hosts, their clocks and their network.

pub mod account_service;
pub mod accounts;
pub mod clock;
pub mod delays;
pub mod gate;
pub mod holds;
pub mod host;
pub mod installation;
pub mod kms;
pub mod net;
pub mod node;
pub mod offload;
pub mod postgres;
pub mod routes;
pub mod simulated;
pub mod tls;
pub mod toy_server;

pub use simulated::{SimCluster, World};
