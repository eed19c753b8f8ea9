//! All integration tests. They are one program, because each program would link RocksDB. `support/` has the servers and
//! clients that they share, and `fixtures/` and `tests/backends/` their data. A test that runs a program of another project
//! begins with `needs!("NAME")`.
//!
//! | topic | what it tests |
//! |---|---|
//! | `agent` | `holdfast agent`: its logins, its proxy and its templates |
//! | `api` | the core of the API: tokens, wrapping, policies, `sys/`, audit devices, metrics, bad input, and the rows of all endpoints |
//! | `aws` | credentials, regions and buckets of AWS, for seals, snapshots and logins |
//! | `backup` | snapshots: saved by hand or by a schedule, and restored |
//! | `cli` | the commands of our program: those of the client, and `server` as a process |
//! | `cluster` | the members of a cluster: joins, failovers, forwarding, removals, and damaged data directories |
//! | `compat` | comparisons with OpenBao and Vault, clients of other projects, and data of our older releases |
//! | `console` | the console in a browser |
//! | `docs` | the commands of the documents, and the drills and the chart of `deploy/` |
//! | `engines` | the secret engines, also with real databases, `openssl`, `certbot` and `ssh` |
//! | `listeners` | the HTTP listeners: their transports, settings and limits |
//! | `logins` | auth methods and identities |
//! | `migrate` | moves from Vault and OpenBao |
//! | `namespaces` | namespaces, and the permissions and limits of tenants |
//! | `replication` | disaster recovery with a second site |
//! | `seal` | unseal shares, rekeys and auto-unseal |
//! | `security` | classes of vulnerabilities that similar servers had |
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the test runner captures the output")]
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

#[macro_use]
mod support;

mod agent;
mod api;
mod aws;
mod backup;
mod cli;
mod cluster;
mod compat;
mod console;
mod docs;
mod engines;
mod listeners;
mod logins;
mod migrate;
mod namespaces;
mod replication;
mod seal;
mod security;

/// `api::rows::costs` reads the counts.
#[global_allocator]
static ALLOCATOR: holdfast_allocator::counting::CountingAllocator = holdfast_allocator::counting::CountingAllocator;
