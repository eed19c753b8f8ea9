//! Moves from Vault and OpenBao: their snapshots, their APIs, and the comparison afterwards.

mod compare;
mod from_server;
mod servers;
