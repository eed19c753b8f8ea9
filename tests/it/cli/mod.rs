//! The commands of our program, run as processes.

mod bench;
mod commands;
mod multi_step_commands;
mod server_process;
