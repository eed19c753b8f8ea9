//! Faults. The driver breaks links and processes through [`crate::cluster::ClusterHandle`], running disks through
//! [`crate::fault::disk::DiskFaults`], and the data on a stopped disk through [`damage`]. [`damage_budget`] defines which faults a
//! correct cluster must survive.

pub mod damage;
pub mod damage_budget;
pub mod delays;
pub mod disk;
pub mod gate;
pub mod holds;
pub mod routes;
