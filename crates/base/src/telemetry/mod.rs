//! Metrics and log lines.
//!
//! [`table`] lists all metrics. [`metrics`] stores their values, with one registry for each node and none for the
//! process. [`naming`] decides on their names, [`render`] prints them, [`export`] and [`otlp`] convert them for
//! sending. [`request_times`] records the steps of a request, [`profile`] the use of the processors. [`log`] converts `tracing`
//! events to lines, [`log_file`] writes and rotates them, [`follow`] sends them to clients, and [`log_throttle`] limits lines
//! that repeat. [`log_settings`] has the level, the format and the file of the log. [`dependencies`] collects the failures
//! of disks and other services.

pub mod dependencies;
pub mod export;
pub mod follow;
pub mod log;
pub mod log_file;
pub mod log_settings;
pub mod log_throttle;
pub mod metrics;
pub mod naming;
pub mod otlp;
#[cfg(not(madsim))]
pub mod profile;
pub mod render;
pub mod request_times;
pub mod table;
pub mod window;

pub use export::Exporter;
pub use follow::LogSubscription;
pub use log::{LogError, LogHandle};
pub use log_throttle::LogThrottle;
pub use metrics::Metrics;
pub use naming::MetricNaming;
pub use request_times::{RequestStep, RequestTimes};
pub use table::Metric;
