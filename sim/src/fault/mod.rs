//! The faults. The driver causes them through [`crate::cluster::ClusterChange`].
//!
//! | what breaks | module |
//! |---|---|
//! | calls to a running disk | [`disk`] |
//! | the data on a stopped disk | [`damage`] |
//! | all I/O of a process | [`gate`] |
//! | the timing of single tasks | [`delays`] at random, [`holds`] on purpose |
//! | one folder or service of [`dependencies`] | [`outage`] |
//! | connections between sites | [`routes`] |
//!
//! Crashes, cuts and loss are functions of turmoil, which [`crate::world`] calls. An outside service acts on its own fault
//! mode. [`damage_budget`] defines which faults a correct cluster must survive.

pub mod damage;
pub mod damage_budget;
pub mod delays;
pub mod dependencies;
pub mod disk;
pub mod gate;
pub mod holds;
mod kinds;
pub mod outage;
pub mod routes;

pub use kinds::{AuditFault, DiskFault, KmsFaultMode, ServiceFaultMode};
