//! Holdfast: a secrets server for production that speaks the Vault HTTP API.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/it/tidy.rs` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | [`cli`] | the command line; reaches a server only through [`client`] |
//! | [`agent`] | runs beside an application: logs in for it, forwards its requests, writes secrets to files |
//! | [`server`] | starts a node from its configuration and runtime |
//! | [`client`] | a typed client for the HTTP API |
//! | [`catalog`] | the list of all engines and auth methods, by the type of a mount |
//! | [`http`] | listeners, TLS, routes, request limits, forwarding to the active node |
//! | [`request`] [`api`] [`core`] | the pipeline of a request and its steps; the server's own endpoints; the parts of the server, snapshots and background jobs. [`core`] has the layers among these three |
//! | [`replication`] | disaster recovery: keeps a second cluster in step with this one |
//! | [`node`] | the state of this node: sealed or not, active or standby, and the members of the cluster |
//! | [`identity`] | entities, aliases and groups; the entity of a login and its policies |
//! | [`mounts`] | the mount table: finds the engine that serves a path |
//! | [`state`] | transactions and cached records of the replicated state |
//! | [`engines`] [`auth`] | secret engines; auth methods; neither uses the other |
//! | [`backend`] | the `Backend` trait, and everything else that engines and auth methods share |
//! | [`audit`] | audit devices: the format of entries, hashing of secrets, writing to files, syslog and sockets |
//! | [`token_store`] | stores service tokens, and encrypts batch tokens |
//! | [`token`] [`policy`] [`lease`] | records and rules of access control |
//! | [`object_store`] | object stores for snapshots |
//! | [`logical`] | requests and answers as plain values |
//! | [`seal`] | unwraps the root key: with shares that operators hold, or with a KMS |
//! | [`barrier`] | transactions over the replicated state, and encryption at rest |
//! | [`raft`] | replicates and stores the state |
//! | [`error`] | the errors of requests |
//! | [`records`] | storage keys, formats of records, and the records that a sealed node reads |
//! | [`aws`] | credentials, endpoints, signatures and calls of AWS, by AWS's own crates |
//! | [`outbound`] | HTTP to other services |
//! | [`archive`] | the file format of snapshots, which existing tools can read |
//! | [`config`] | parses HCL and JSON files to a typed, validated configuration |
//! | [`template`] | Go's template language: for the agent's files, names of database users, filters, addresses |
//! | [`telemetry`] | metrics and the log of the process |
//! | [`hcl`] | parses HCL to a tree with line numbers |
//! | [`runtime`] | network, disk, clocks, entropy and blocking work, which a simulation can replace |
//! | [`limits`] [`secret`] [`duration`] [`flag`] [`cidr`] [`text`] | shared limits; bytes that are wiped and never printed; Go's durations and booleans; address blocks; text in any encoding |
#![forbid(unsafe_code)]
#![cfg_attr(madsim, allow(unused_imports, reason = "its Instant is std's own, which needs no trait"))]

#[cfg(not(madsim))]
pub mod agent;
pub mod api;
pub mod archive;
pub mod audit;
pub mod auth;
pub mod aws;
pub mod backend;
pub mod barrier;
pub mod catalog;
pub mod cidr;
#[cfg(not(madsim))]
pub mod cli;
#[cfg(not(madsim))]
pub mod client;
pub mod config;
pub mod core;
pub mod duration;
pub mod engines;
pub mod error;
pub mod flag;
pub mod hcl;
#[cfg(not(madsim))]
pub mod http;
pub mod identity;
pub mod lease;
pub mod limits;
pub mod logical;
pub mod mounts;
pub mod node;
pub mod object_store;
pub mod outbound;
pub mod policy;
pub mod raft;
pub mod records;
pub mod replication;
pub mod request;
pub mod runtime;
pub mod seal;
pub mod secret;
#[cfg(not(madsim))]
pub mod server;
pub mod state;
pub mod telemetry;
pub mod template;
pub mod text;
pub mod token;
pub mod token_store;

/// The paths that earlier releases had for the transactions of [`barrier`].
#[doc(hidden)]
pub mod storage {
    // Programs written for 0.1.0 use these names.
    #[doc(hidden)]
    pub use self::EncryptedValue as Sealed;

    pub use crate::barrier::{EncryptedValue, Txn};

    pub mod txn {
        // Programs written for 0.1.0 use these names.
        #[doc(hidden)]
        pub use self::EncryptedValue as Sealed;

        pub use crate::barrier::{EncryptedValue, Txn};
    }
}

/// Version of the server. Clients enable features by its main part (ADR 2).
pub const VERSION: &str = concat!("2.0.1+hf.", env!("CARGO_PKG_VERSION"));

/// Build date in `sys/seal-status`. It is fixed, so that builds are reproducible.
pub const BUILD_DATE: &str = "2026-11-24T00:00:00Z";

// Programs written for 0.1.0 use these names.
#[doc(hidden)]
pub use self::object_store as objects;
