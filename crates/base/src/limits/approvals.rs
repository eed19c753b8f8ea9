//! Requests that wait for approvals.

/// In a request, `ask` lets it wait, and `never` gets a refusal instead. By default only a read waits, because stock clients
/// take the answer to a change for a success. That refusal, and a wait, have `needed`.
pub const HEADER: &str = "x-holdfast-approval";

/// Size of a waiting request's fields as JSON.
pub const REQUEST_BYTES: usize = 64 * 1024;

/// Number of requests of one entity that may wait in one namespace.
pub const OPEN_PER_ENTITY: usize = 20;
