//! Audit devices: they log each request before it is served, and its response before it is sent.
//!
//! The [`Broker`] sends each entry to all devices, and waits until one has accepted it: a file has synced the line, or
//! else the kernel has it. Each device has its own queue, timeout and task, so that a hanging device delays no other.
//! [`entry`] defines the format of entries, [`redact`] alone decides which parts are readable, and `shorten` limits
//! their size.

pub mod broker;
pub mod chain;
pub mod condition;
pub mod definition;
mod device;
pub mod entry;
pub mod filter;
mod jsonx;
pub mod options;
pub mod redact;
mod shorten;
#[cfg(test)]
mod size_tests;
#[cfg(test)]
mod tests;

pub use broker::{AuditError, Broker, DeviceHealth};
pub use definition::{Definition, EmergencyDevice};
pub use entry::{Event, LoggedRequest, MountInfo, Outcome, RelatedPath, RequestDetails};
pub use filter::EntryFilter;
pub use options::{DefinitionSource, DeviceLimits, Options};
