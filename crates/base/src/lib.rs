//! The runtime, formats of records, metrics, the log, limits and the error of requests.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | [`error`] | the errors of requests |
//! | [`records`] | storage keys, formats of records, and the records that a sealed node reads |
//! | [`archive`] | the file format of snapshots, which existing tools can read |
//! | [`telemetry`] | metrics and the log of the process |
//! | [`hcl`] | parses HCL to a tree with line numbers |
//! | [`time`] | reads the times that people type or paste |
//! | [`runtime`] | network, disk, clocks, entropy and blocking work, which a simulation can replace |
//! | [`x509`] | certificates of version 1, and names in old encodings |
//! | [`limits`] [`secret`] [`duration`] [`flag`] [`cidr`] [`url`] [`text`] [`sync`] | shared limits; bytes that are wiped and never printed; Go's durations and booleans; address blocks; parts of URLs; text in any encoding; locks |
#![forbid(unsafe_code)]

pub mod archive;
pub mod cidr;
pub mod duration;
pub mod error;
pub mod flag;
pub mod hcl;
pub mod limits;
pub mod records;
pub mod runtime;
pub mod secret;
pub mod sync;
pub mod telemetry;
pub mod text;
pub mod time;
pub mod url;
pub mod x509;

/// Version of the server. Clients enable features by its main part (ADR 2).
pub const VERSION: &str = concat!("2.0.1+hf.", env!("CARGO_PKG_VERSION"));

/// Build date in `sys/seal-status`. It is fixed, so that builds are reproducible.
pub const BUILD_DATE: &str = "2026-11-24T00:00:00Z";
