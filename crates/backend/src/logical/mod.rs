//! Requests and answers as plain values, without HTTP and without the state of a running node. Policies, engines and
//! the core use them.

pub mod contract;
pub mod data_text;
pub mod endpoint;
pub mod envelope;
mod field_rules;
pub mod list_page;
pub mod marks;
pub mod metadata;
pub mod namespace;
pub mod no_effect;
pub mod options;
pub mod pattern;
pub(crate) mod printable;
pub mod probe;
pub mod request;
pub mod response;
pub mod route;
pub mod snapshot;
pub mod upload;

pub use endpoint::Endpoint;
pub use holdfast_base::error::{Error, Result};
pub use request::{Client, ListenerAccess, Operation, Request};
pub use response::{Auth, Lease, RawBody, Response, WrapInfo};
pub use upload::Upload;
