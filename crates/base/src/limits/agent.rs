//! All limits of the agent's proxy and cache. Unless it says otherwise, each is a maximum.

use std::time::Duration;

/// Number of connections of one listener. Further ones wait in the system's backlog.
pub const CONNECTIONS: usize = 1024;

/// Size in bytes of a body that is read completely. Longer requests and answers are forwarded in parts, and never
/// cached.
pub const BODY_HELD: usize = 64 * 1024;

/// Time for the next part of a request's body to arrive.
pub const BODY_PART_TIME: Duration = Duration::from_secs(60);

/// Time that running requests have to finish when the agent is stopped.
pub const DRAIN: Duration = Duration::from_secs(30);

/// Time that a request which needs the agent's own token waits for the first login.
pub const LOGIN_WAIT: Duration = Duration::from_secs(5);

/// Number of cached tokens and leases. Further ones are forwarded but not cached.
pub const CACHE_ENTRIES: usize = 100_000;

/// Approximate size of the cached tokens and leases in bytes.
pub const CACHE_BYTES: usize = 256 * 1024 * 1024;

/// Number of stored paths whose answers contain neither a token nor a lease.
pub const PLAIN_PATHS: usize = 4096;

/// Number of tokens and leases that are renewed at the same time.
pub const RENEWALS_AT_ONCE: usize = 16;

/// Pause between two attempts to renew a token or lease while the server cannot be reached.
pub const RENEWAL_PAUSE: Duration = Duration::from_secs(15);
