//! Builds the commit into a release of the program, and keeps the prebuilt RocksDB out of it.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "it runs at build time, without a Runtime")]

#[path = "sim/embed_commit.rs"]
mod embed_commit;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
        let folder = std::env::var("ROCKSDB_LIB_DIR").unwrap_or_default();
        // Such a program would run only on this machine.
        if folder.contains("/holdfast/rocksdb-") && folder.ends_with("/prebuilt") {
            println!("cargo::error=a release needs our RocksDB: export HOLDFAST_OWN_ROCKSDB=1; ci/setup; . ci/env");
        }
    }
    embed_commit::in_release(std::path::Path::new("."), &["src", "crates", "console"]);
}
