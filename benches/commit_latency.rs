//! `cargo bench --bench commit_latency [-- FLAGS DIRECTORY]` is `holdfast operator bench`. It measures the disk of
//! DIRECTORY, by default that of the current directory.

use std::ffi::OsString;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: holdfast_allocator::Allocator = holdfast_allocator::Allocator;

fn main() -> ExitCode {
    // Cargo adds `--bench` to the user's arguments.
    let mut args: Vec<OsString> = std::env::args_os().skip(1).filter(|arg| arg != "--bench").collect();
    if args.iter().all(|arg| arg.as_encoded_bytes().starts_with(b"-")) {
        args.push(".".into());
    }
    holdfast::cli::run(["holdfast", "operator", "bench"].map(OsString::from).into_iter().chain(args))
}
