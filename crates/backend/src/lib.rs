//! Requests, policies and tokens as plain values, and the trait of engines and auth methods.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | this file and all others | the `Backend` trait, and everything else that engines and auth methods share |
//! | [`token`] [`policy`] | records and rules of access control |
//! | [`logical`] | requests and answers as plain values |
//!
//! Each secret engine and auth method implements [`Backend`], and names its optional traits in its [`Description`].
//!
//! The functions of [`Backend::endpoints`] run within a transaction, and run again after a conflict. They must not
//! change anything outside of the transaction. For everything else they return an [`Effect`], which the core carries
//! out:
//!
//! - [`Effect::Ask`]: a question to another service, which changes nothing there (a token review, a key set). The core
//!   drops the transaction, calls [`Backend::ask`], and runs the function again with the answer in [`Call::told`].
//! - [`Effect::Act`]: a change in another service (a new database user). The core commits the intent, calls
//!   [`Accounts::act`] once, and commits the result together with the lease. After a failure, or if the node stops in
//!   between, [`Accounts::undo`] undoes the change.
//! - [`Effect::Login`]: a successful login. The core creates the token. [`Effect::Refuse`]: a failed login.
//! - [`Effect::Lease`]: an answer whose secret is valid until its lease ends.
#![forbid(unsafe_code)]

mod backend;
mod call;
pub mod catalog;
pub mod deleted_settings;
pub mod der;
pub mod endpoint;
pub mod fields;
pub mod import;
pub mod intent;
pub mod json;
pub mod jws;
pub mod lease;
pub mod lifetime;
pub mod logical;
mod login;
mod mount_memory;
pub mod objects;
pub mod passwords;
pub mod plugin;
pub mod policy;
pub mod record_cache;
pub mod redirect_uri;
pub mod reference_index;
pub mod rotation;
pub mod rsa;
pub mod signature;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod timetable;
pub mod token;
pub mod token_params;
pub mod tools;
mod txn;

pub use backend::{Backend, Description, MountRecovery, Periodic, Recover};
pub use bytes::Bytes;
pub use call::{Call, Effect};
pub use intent::{Accounts, ExternalContext, ExternalIntent, ExternalResult, RecordWrite};
pub use lease::{Leases, NewLease};
pub use login::{Alias, Login, Logins, RenewalLimits};
pub use mount_memory::MountCache;
pub use token_params::TokenParams;
pub use txn::MountTxn;

/// The result of an asynchronous method of a trait object.
pub type BoxResult<'a, T = ()> = futures_util::future::BoxFuture<'a, logical::Result<T>>;
