//! Holdfast is a secrets server that speaks the Vault HTTP API. As a library, it offers three things:
//!
//! | to | begin with | example |
//! |---|---|---|
//! | send requests to a server | [`Client`] | `examples/client.rs` |
//! | run a server in memory, for tests | [`start_in_memory`] | `examples/in_memory.rs` |
//! | add a secret engine or an auth method | [`extension`] | `examples/custom_backend.rs` |
//!
//! `docs/library.md` is the guide.
//!
//! <!-- For contributors:
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code. `docs/architecture.md` shows the crates below this one.
//!
//! | module | what it is |
//! |---|---|
//! | [`extension`] | the library's items for custom backends |
//! | [`cli`] | the command line; reaches a server only through `client` |
//! | [`agent`] | runs beside an application: logs in for it, forwards its requests, writes secrets to files |
//! | [`server`] | starts a node from its configuration and runtime |
//! | [`client`] | a typed client for the HTTP API |
//! | [`catalog`], [`features`] | the list of all engines and auth methods, by the type of a mount; the features of the core |
//! -->
#![forbid(unsafe_code)]

#[cfg(not(madsim))]
#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod catalog;
#[cfg(not(madsim))]
#[doc(hidden)]
pub mod cli;
#[cfg(not(madsim))]
#[doc(hidden)]
pub mod client;
pub mod extension;
#[doc(hidden)]
pub mod features;
#[cfg(not(madsim))]
#[doc(hidden)]
pub mod server;

#[cfg(not(madsim))]
#[doc(inline)]
pub use cli::run as run_program;
#[cfg(not(madsim))]
#[doc(inline)]
pub use client::api::{Leader, SealStatus};
#[cfg(not(madsim))]
#[doc(inline)]
pub use client::secret::{ApiAuth, WrapInfo};
#[cfg(not(madsim))]
#[doc(inline)]
pub use client::{ApiError, ApiRequest, ApiResponse, ApiSecret, Client, ClientConfig, ClientError, TlsFiles};
#[doc(inline)]
pub use holdfast_base::VERSION;
#[doc(inline)]
pub use holdfast_base::runtime::Runtime;
#[doc(inline)]
pub use holdfast_base::secret::Secret;
#[cfg(not(madsim))]
#[doc(inline)]
pub use server::{Node, start_in_memory};
