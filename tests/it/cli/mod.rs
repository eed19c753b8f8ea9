//! The commands of our program, run as processes.

mod bench;
mod commands;
mod multi_step_commands;
mod policy_analysis;
mod server_process;
