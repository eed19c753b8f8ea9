//! Custom secret engines and auth methods.
//!
//! Implement [`Backend`], describe each path by an [`Endpoint`], and call [`register_backends`] before the server starts.
//! The function of an endpoint gets a [`Call`], and returns a [`Response`] or another [`Effect`].
//! `examples/custom_backend.rs` is a whole engine.

#[doc(inline)]
pub use crate::catalog::{ExtraBackend, register_backends};
#[doc(inline)]
pub use holdfast_backend::endpoint::{Endpoint, serve};
#[doc(inline)]
pub use holdfast_backend::logical::endpoint::{OperationHandler, delete, list, read, update};
#[doc(inline)]
pub use holdfast_backend::logical::marks::Recovery;
#[doc(inline)]
pub use holdfast_backend::logical::route::{Field, FieldKind};
#[doc(inline)]
pub use holdfast_backend::logical::{Error, Operation, Request, Response};
#[doc(inline)]
pub use holdfast_backend::{
    Accounts, Alias, Backend, BoxResult, Call, Description, Effect, ExternalContext, ExternalIntent, ExternalResult,
    Leases, Login, Logins, MountTxn, NewLease, Periodic, RecordWrite, Recover, RenewalLimits, TokenParams,
};
#[doc(inline)]
pub use holdfast_base::runtime::UnixTime;
