//! Clusters of real processes whose members join, fail and leave.

mod audit;
mod auto_join;
mod availability;
mod consul;
mod data_directory;
mod divergence;
mod failover;
mod forwarding;
mod guards;
mod health;
mod joining;
mod journal;
mod journal_formats;
mod leader_transfer;
mod membership;
mod operator_mistakes;
mod quorum_recovery;
mod sealed_members;
mod self_init;
mod standby_reads;
