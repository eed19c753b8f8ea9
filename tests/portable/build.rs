//! Compiles the C++ part as `ci/lib/rocksdb` does, and links it as RocksDB's crate does.

use std::env;
use std::process::Command;

fn main() {
    let script = r#"$CXX -O3 -fPIC -std=c++20 -c "$PWD/src/part.cc" -o "$OUT_DIR/part.o" && ar crs "$OUT_DIR/libpart.a" "$OUT_DIR/part.o""#;
    assert!(Command::new("sh").args(["-c", script]).status().expect("a shell").success());
    println!("cargo::rustc-link-search=native={}", env::var("OUT_DIR").expect("cargo sets it"));
    println!("cargo::rustc-link-lib=static=part");
    println!("cargo::rustc-link-lib=dylib=stdc++");
}
