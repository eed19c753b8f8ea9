//! The limits that several modules share. Unless it says otherwise, each is a maximum.

pub mod agent;
pub mod approvals;
pub mod fields;
pub mod http;
pub mod tenant;

use std::time::Duration;

/// Defines [`Limits`]: each line is a field with its value in production.
macro_rules! limits {
    ($($(#[$doc:meta])+ $name:ident: $type:ty = $value:expr,)+) => {
        /// The limits that come with the [`Runtime`](crate::runtime::Runtime). Simulations draw most of them from their
        /// seed, because the code after "there is more", "it is full" or "try again" would hardly run there otherwise.
        /// `docs/simulation-reference.md` has the reasons for the limits that are not drawn.
        #[derive(Clone, Debug)]
        pub struct Limits {
            $($(#[$doc])+ pub $name: $type,)+
        }

        impl Limits {
            pub const PRODUCTION: Limits = Limits { $($name: $value,)+ };
        }
    };
}

limits! {
    /// Number of keys in one page of a scan.
    scan_page: usize = 1000,

    /// Number of names that an engine lists at a time in a folder.
    list_page: usize = LIST_PAGE,

    /// Number of keys that a list reads first, and that it reads at once among folders.
    list_keys_min: usize = 64,

    /// Number of keys that a list reads at once.
    list_keys_max: usize = 4096,

    /// Size of the decoded records that a view keeps for one kind, in bytes: about 10,000 tokens.
    view_bytes: usize = 8 * 1024 * 1024,

    /// Number of rules in cached merged policies, over all combinations of policies that tokens have.
    acl_rules: usize = 100_000,

    /// Number of repeats after conflicts. A request waits for its turn after half as many, and fails after twice as many.
    conflict_retries: u32 = 20,

    /// Pause of a background job after a round without work.
    job_pause: Duration = Duration::from_secs(1),

    /// Number of steps of one background job before the next job gets its turn.
    job_steps: usize = 32,

    /// Number of leftover intents that are handled in one step.
    intents_page: usize = 32,

    /// Number of leases of one mount that are revoked in one step: of those that are due, and of those that are tried
    /// again.
    leases_page: usize = 64,

    /// Number of leases that the engine of one mount revokes at the same time.
    leases_at_once: usize = 16,

    /// Number of mounts whose leases are revoked at the same time.
    lease_mounts_at_once: usize = 16,

    /// Number of leases of a token or a disabled mount that are marked in one step.
    leases_marked: usize = 32,

    /// Number of leases that one step of a revocation by prefix marks.
    leases_marked_idle: usize = 128,

    /// Number of leases that one step of a revocation by prefix marks while the nodes serve requests. The requests must
    /// wait for each step.
    leases_marked_busy: usize = 4,

    /// Number of tokens that one step of their expiry, or of other work on tokens, handles.
    revoke_page: usize = 100,

    /// Number of children of revoked tokens that one step removes. Reads wait while the nodes work on a step
    /// (docs/performance.md).
    children_page: usize = 25,

    /// Number of children that a revocation turns into orphans within its own commit. A background job handles the
    /// others.
    orphans: u32 = 100,

    /// Number of index keys that one step of a tidy operation checks.
    tidy_page: usize = 1000,

    /// Number of records that one step of an engine's periodic work handles.
    tick_page: usize = 100,

    /// Number of members whose records the write of a group changes itself. A job handles larger changes.
    direct_members: usize = 32,

    /// Number of keys that one step of deleting a prefix removes.
    delete_page: u32 = 1000,

    /// Number of objects that one step of an upgrade from KV version 1 to 2 moves.
    upgrade_page_keys: usize = 200,

    /// Size of the objects that one step of an upgrade moves, in bytes. A single larger object is allowed.
    upgrade_page_bytes: usize = 256 * 1024,

    /// Number of values that an encryption key encrypts before it is replaced. Random nonces of 96 bits are safe for
    /// 2^32 values (NIST SP 800-38D, 8.3). A rotation takes time, so it starts at a quarter of that number.
    key_uses: u64 = KEY_USES,

    /// Size of the entries in one write of an audit device, in bytes. A single larger entry is allowed.
    audit_batch_bytes: usize = AUDIT_BATCH_BYTES,

    /// Number of keys that one command may delete by prefix. This limit and the next one are part of the command
    /// format: they are equal on all nodes, and changing them needs a new format.
    deleted_keys: u32 = 16_384,

    /// Size of keys and values, in bytes, after which a deletion by prefix stops. So a command deletes few keys if their
    /// values are large.
    deleted_bytes: usize = 4 * 1024 * 1024,

    /// Number of batches that share one log entry.
    group_batches: usize = 256,

    /// Size of the batches that share one log entry, in bytes. A larger batch gets an entry of its own.
    group_bytes: usize = 128 * 1024,

    /// Time that a batch waits for the entries in flight. A slow link or disk delays a write by no more than this.
    group_wait: Duration = Duration::from_millis(5),

    /// Size of the stored values that are kept in front of the state's engine, in bytes: about 8,000 small secrets.
    recent_value_bytes: usize = 7 * 1024 * 1024,

    /// Number of log entries that are applied in one commit.
    commit_entries: usize = 512,

    /// Size of the commands in bytes after which a commit takes no further entry.
    commit_bytes: usize = 2 * 1024 * 1024,

    /// Number of commands that are applied on the runtime's thread, if no disk access is needed: moving to another
    /// thread and back would cost more.
    inline_entries: usize = 32,

    /// Size of the writes after which the state is flushed, in bytes.
    flush_bytes: u64 = 8 * 1024 * 1024,

    /// Size of keys and values in one commit of a restore, in bytes. They are in memory three times.
    restore_commit_bytes: usize = 1024 * 1024,

    /// Size of the commits after which a restore flushes them, in bytes, far below the size at which RocksDB flushes by
    /// itself. A restore needs little more memory than this.
    restore_flush_bytes: u64 = 16 * 1024 * 1024,

    /// Number of entries in one AppendEntries message.
    append_entries: u64 = 256,

    /// Number of AppendEntries in flight to one member.
    appends_in_flight: usize = 32,

    /// Number of bytes of a message that are sent in one frame between members. It is small, so that lanes take turns
    /// often.
    frame_bytes: usize = 64 * 1024,

    /// Size of a chunk of a snapshot that is sent, in bytes, small enough to share a connection with heartbeats.
    snapshot_chunk: usize = 1024 * 1024,

    /// Size of the log entries whose effects a secondary gets in one answer, in bytes. A single entry may be larger.
    replication_answer_bytes: usize = 2 * 1024 * 1024,

    /// Size of a range of records that a secondary compares, and fetches if it differs, in bytes.
    replication_range_bytes: usize = 1024 * 1024,

    /// Number of ranges whose hashes a secondary gets in one answer.
    replication_ranges_page: usize = 16,

    /// Size of the log that is kept for a secondary without a connection, in bytes.
    replication_log_bytes: u64 = 1024 * 1024 * 1024,

    /// Number of chunks of a snapshot in flight.
    snapshot_chunks_in_flight: usize = 4,

    /// One of this number of commands loses its answer after it was carried out, so that the server repeats it.
    /// Transactions keep their answers. Only simulations do that: 0 is never.
    lost_answers: u64 = 0,
}

/// Number of names that are listed at a time in a folder.
pub const LIST_PAGE: usize = 1000;

/// Size in bytes at which a page of records or of a list takes no further entry.
pub const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// Number of mounts in one namespace. The commit that adds a mount checks the revisions of all of them.
pub const MOUNTS_MAX: u32 = 10_000;

/// Number of requests to other services that one request may cause.
pub const QUESTIONS_MAX: usize = 4;

/// Number of clients whose requests are counted for rate limits.
pub const RATED_CLIENTS: usize = 100_000;

/// Number of rules for lease counts for which the active node counts the leases.
pub const LEASE_COUNTERS: usize = 2000;

/// Number of names whose failed logins are counted: for each mount, and once more for all names that do not exist. A
/// mount at this limit refuses the logins of other names, whose failures it could not count.
pub const LOCKOUT_NAMES: usize = 50_000;

/// Number of groups that an auth method may report for one login.
pub const GROUPS_OF_A_LOGIN: usize = 5000;

/// Number of groups whose policies apply to an entity, including the parents of its own groups.
pub const GROUPS_OF_AN_ENTITY: usize = 1000;

/// Number of entities or groups that one request may change.
pub const IDENTITY_CHANGES: usize = 1000;

/// Number of entities in one write of a group.
pub const GROUP_MEMBERS: usize = 50_000;

/// Time that a backend may use for requests to other services, for one request.
pub const OUTSIDE: Duration = Duration::from_secs(60);

/// Time after [`OUTSIDE`] in which such a request may still have an effect: the kernel may repeat packets of a
/// process that has ended, and a service may work slowly.
pub const OUTSIDE_LATE: Duration = Duration::from_secs(240);

/// Time from the start of a request to another service until its last possible effect.
pub const OUTSIDE_EFFECT: Duration = OUTSIDE.saturating_add(OUTSIDE_LATE);

/// Size of the data that an engine may store with a lease, in bytes.
pub const LEASE_SECRET_BYTES: usize = 4096;

/// Like [`LEASE_SECRET_BYTES`], for a plugin. Its lease has the whole response.
pub const PLUGIN_LEASE_BYTES: usize = 64 * 1024;

/// Resident memory at which a plugin is killed.
pub const PROGRAM_MEMORY_BYTES: usize = 2 << 30;

/// Size of one encoded log entry in bytes (Vault's `max_entry_size`).
pub const ENTRY_BYTES_MAX: usize = 1024 * 1024;

/// Highest allowed `max_entry_size` in bytes: an entry is sent in one message, and every node keeps it in memory.
pub const ENTRY_BYTES_CEILING: usize = 16 * 1024 * 1024;

/// Size of one message between members in bytes: a request of the default `max_request_size`, and its other data.
pub const MESSAGE_BYTES_MAX: usize = 33 * 1024 * 1024;

/// Free disk space in bytes that is reserved for the log. Writes and snapshots are refused if less is free.
pub const DISK_RESERVE: u64 = 64 * 1024 * 1024;

/// Size of the proposals that are not applied yet, in bytes. Further writes get status 503.
pub const PROPOSALS_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Time without an answer after which the outcome of a proposal is unknown.
pub const PROPOSAL_DEADLINE: Duration = Duration::from_secs(30);

/// Length of a token in a header, in bytes.
pub const TOKEN_BYTES_MAX: usize = 8 * 1024;

/// Number of parents of a token, which are all checked with each request.
pub const TOKEN_DEPTH_MAX: usize = 1000;

/// Time that the record of a token stays after its last use was taken. It is longer than any request takes.
pub const LAST_USE: Duration = Duration::from_secs(600);

/// Number of threads for slow computations, such as password hashes and RSA keys.
pub const COMPUTE_THREADS: usize = 3;

/// Number of these threads that work for one client address at a time.
pub const COMPUTE_THREADS_PER_CLIENT: usize = COMPUTE_THREADS - 1;

/// Cost of the items of a transit batch that are processed before other jobs get their turn, in bytes to process.
pub const TRANSIT_SLICE: usize = 256 * 1024;

/// Size of an OpenAPI document in bytes: about a hundred PKI mounts.
pub const OPENAPI_BYTES: usize = 32 * 1024 * 1024;

/// Size of all OpenAPI documents that are being built or sent, in bytes. Building one takes twice its size.
pub const OPENAPI_BYTES_AT_ONCE: usize = 3 * OPENAPI_BYTES;

/// Time that a request waits for its share of [`OPENAPI_BYTES_AT_ONCE`] before it gets status 503.
pub const OPENAPI_WAIT: Duration = Duration::from_secs(30);

/// Number of items in one batch for transit.
pub const TRANSIT_BATCH: usize = 100_000;

/// Number of items in one batch for transit with an RSA key. Each of them takes some milliseconds.
pub const TRANSIT_RSA_BATCH: usize = 1000;

/// Number of decoded records, such as transit keys, that a mount keeps in memory.
pub const DECODED_RECORDS_KEPT: usize = 1000;

/// Number of issuers, and of keys, in one PKI mount: they are stored in one record.
pub const PKI_ISSUERS: usize = 100;

/// Number of revoked certificates in the CRL of one PKI issuer.
pub const PKI_REVOKED: usize = 500_000;

/// Size of a revocation list of the auth method `cert` in DER, in bytes: about 400,000 entries.
pub const CERT_CRL_BYTES: usize = 16 * 1024 * 1024;

/// Number of names in one ACME order.
pub const ACME_NAMES: usize = 100;

/// Contacts of one ACME account.
pub const ACME_CONTACTS: usize = 10;

/// Number of used ACME nonces that are remembered for each mount. Nonces that are older than all of them are refused.
pub const ACME_NONCES: usize = 100_000;

/// Number of an ACME account's orders that are checked with each new order, to remove expired ones.
pub const ACME_ORDERS_TIDIED: usize = 32;

/// Number of ACME accounts that one step of a tidy operation checks.
pub const ACME_ACCOUNTS_TIDIED: usize = 20;

/// Number of certificates in one OCSP request.
pub const OCSP_CERTIFICATES: usize = 100;

/// Size of an OCSP request in bytes.
pub const OCSP_BYTES: usize = 64 * 1024;

/// Size of a certificate or CSR from a client, in bytes of DER: some thousand names.
pub const DER_BYTES: usize = 256 * 1024;

/// Number of nested levels in DER.
pub const DER_DEPTH: usize = 100;

/// Number of members of all sets in DER from a client, without the first of each set.
pub const DER_SET_MEMBERS: usize = 256;

/// Number of values in the subject of a new certificate. A certificate has two subjects: its own and its issuer's.
pub const SUBJECT_VALUES: usize = DER_SET_MEMBERS / 2;

/// Number of alternative names in a new certificate. Public CAs allow some hundred.
pub const ALT_NAMES: usize = 5000;

/// Size of a JWT in bytes. A token with 200 groups has about 12 KiB.
pub const JWT_BYTES: usize = 128 * 1024;

/// Size of a Kubernetes label selector in bytes. YAML is parsed in quadratic time.
pub const SELECTOR_BYTES: usize = 16 * 1024;

/// Memory of a password hash that a client supplies, in KiB.
pub const ARGON2_MEMORY: u64 = 128 * 1024;

/// Memory of such a hash in KiB, multiplied by its passes: about half a second.
pub const ARGON2_WORK: u64 = 512 * 1024;

/// Number of lanes of such a hash.
pub const ARGON2_LANES: u64 = 16;

/// Cost of a bcrypt hash that a client supplies: about a second. Each step doubles the time.
pub const BCRYPT_COST: u32 = 14;

/// Size of a PGP key in bytes.
pub const PGP_KEY_BYTES: usize = 256 * 1024;

/// Number of signatures that are checked for all PGP keys of one request. Each takes up to some milliseconds.
pub const PGP_SIGNATURES: usize = 1000;

/// Time that a request at a standby waits until the active node is known.
pub const ACTIVE_WAIT: Duration = Duration::from_millis(1500);

/// Interval at which a waiting request looks for the active node.
pub const ACTIVE_POLL: Duration = Duration::from_millis(10);

/// Deadline of a forwarded request.
pub const FORWARD_DEADLINE: Duration = Duration::from_secs(90);

/// Number of audit devices on one node.
pub const AUDIT_DEVICES: usize = 16;

/// Number of audit devices that are tested at the same time, before they are enabled.
pub const AUDIT_TRIALS: usize = 8;

/// Size of the entries that wait for one audit device, in bytes. Further entries are missing in its log.
pub const AUDIT_QUEUE_BYTES: usize = 8 * 1024 * 1024;

/// Size of the entries in one write of an audit device, in bytes. A single larger entry is allowed.
pub const AUDIT_BATCH_BYTES: usize = 256 * 1024;

/// Default of [`Limits::key_uses`], which `sys/rotate/config` returns too.
pub const KEY_USES: u64 = 1 << 30;

const _: () = assert!(PROPOSALS_BYTES_MAX > ENTRY_BYTES_CEILING && MESSAGE_BYTES_MAX > ENTRY_BYTES_CEILING);
