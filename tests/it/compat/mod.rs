//! Holdfast beside OpenBao and Vault, with the clients of other projects, and with the data of its older releases.

mod cli_comparison;
mod client_libraries;
mod common_inputs;
pub mod differential;
mod drawn_policies;
mod engine_options;
mod field_forms;
mod generated;
mod pki_chains;
mod releases;
mod scripts_and_probes;
mod stock_client;
mod terraform;
