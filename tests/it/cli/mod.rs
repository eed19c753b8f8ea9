//! The commands of our program, run as processes.

mod audit_query;
mod bench;
mod commands;
mod governance;
mod kv_compare;
mod multi_step_commands;
mod policy_analysis;
mod run;
mod server_process;
mod user;
