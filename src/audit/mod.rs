//! Audit devices: they log each request before it is served, and its response before it is sent.
//!
//! The [`Broker`] sends each entry to all devices, and waits until one has accepted it, which means that the kernel has
//! the whole line. Each device has its own queue, timeout and task, so that a hanging device delays no other. [`entry`]
//! defines the format of entries, and [`redact`] alone decides which parts are readable.

pub mod broker;
pub mod chain;
pub mod filter;
pub mod condition;
pub mod definition;
mod device;
pub mod entry;
mod jsonx;
pub mod options;
pub mod redact;
#[cfg(test)]
mod tests;

pub use broker::{Broker, DeviceHealth, Refused};
pub use filter::Choice;
pub use definition::{Definition, StandIn};
pub use entry::{Event, Logged, MountInfo, Outcome};
pub use options::{Confines, Options, Origin};
