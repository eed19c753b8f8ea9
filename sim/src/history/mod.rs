//! The calls of the clients and their results. The workloads record them, and the checkers judge them.

pub mod access;
pub mod kv;
pub mod leases;
pub mod model;
pub mod objects;
