//! The limits of one tenant. `sys/quotas/namespace` changes those that are defaults.

/// Default number of requests that one node serves at a time.
pub const REQUESTS: usize = 1024;

/// Default number of open connections from one node to other services.
pub const CONNECTIONS: usize = 512;

/// Default size of the keys, CRLs, key sets, answers of other services and records of running requests in the memory of one node, in bytes.
pub const MEMORY_BYTES: usize = 256 * 1024 * 1024;

/// Bytes that each call may receive beyond the tenant's memory, so that revocations work while caches fill that.
pub const FREE_ANSWER_BYTES: usize = 64 * 1024;

/// Memory of a decoded record for each of its stored bytes. Lists of short texts need that much.
pub const DECODED_FACTOR: usize = 10;

/// Memory of records that each request may take beyond the tenant's memory: 64 KiB as they are stored.
pub const FREE_RECORD_BYTES: usize = DECODED_FACTOR * 64 * 1024;

/// Bytes by which one request at a time may exceed the tenant's memory. It can read the largest record.
pub const EXCESS_MEMORY_BYTES: usize = 128 * 1024 * 1024;

/// Further bytes for revocations, locks and deletions. The tokens of the root namespace have as many again for these
/// requests, and for their others.
pub const RESERVED_MEMORY_BYTES: usize = 32 * 1024 * 1024;

/// The mounts of one namespace are decoded together. A large one is refused if all store more than the tenant's memory
/// divided by this number.
pub const MOUNT_TABLE_DIVISOR: usize = 32;

/// Default size of the stored keys and values, in bytes.
pub const STORAGE_BYTES: usize = 1024 * 1024 * 1024;

/// Default number of namespaces below the tenant's own.
pub const NAMESPACES: usize = 256;

/// Number of unfinished changes in other services at which requests can begin no more. The rollback job reads the keys of
/// all tenants' changes each second.
pub const UNFINISHED_CHANGES: usize = 10_000;

/// Number of host names that are resolved at a time. Each lookup blocks a thread.
pub const LOOKUPS: usize = 8;

/// A tenant gets the limits for the memory of small bodies and of parsed values, divided by this number.
pub const BODY_DIVISOR: usize = 2;

/// The same for large bodies. The active node holds those of all standbys too.
pub const LARGE_BODY_DIVISOR: usize = 4;

/// Number of names whose failed logins are counted, in all mounts below one child of the root.
pub const LOCKOUT_NAMES: usize = 4 * super::LOCKOUT_NAMES;

/// Number of entries in the `allowed_addresses` of a namespace.
pub const ALLOWED_ADDRESSES: usize = 100;

/// Size of a field in a tenant without `large_inputs`. Fields with the user's data keep their limits.
pub const SMALL_FIELD: super::fields::Size = super::fields::Size { bytes: 64 * 1024, entries: 1000 };

/// Size of a token, a token role, an entity or a group in such a tenant, in bytes.
pub const SMALL_RECORD_BYTES: usize = 64 * 1024;

/// Size of a mount's record in such a tenant, in bytes.
pub const SMALL_MOUNT_BYTES: usize = 8 * 1024;
