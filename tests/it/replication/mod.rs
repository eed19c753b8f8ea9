//! Disaster recovery with a second site.

mod aws_rotation;
pub mod operator_commands;
mod retired_shares;
mod role_changes;
