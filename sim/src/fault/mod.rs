//! Faults. The driver breaks links and processes through [`crate::cluster::Hands`], running disks through
//! [`crate::disk::DiskFaults`], and the data on a stopped disk through [`damage`]. [`damage_budget`] defines which faults a
//! correct cluster must survive.

pub mod damage_budget;
pub mod damage;
