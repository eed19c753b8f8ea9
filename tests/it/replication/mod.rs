//! Disaster recovery with a second site.

mod operator_commands;
mod role_changes;
