//! The secret engines, compared with OpenBao and used with real databases, `openssl`, `certbot` and `ssh`.

mod acme;
mod aws;
mod aws_outages;
pub mod database;
mod key_exchange;
mod key_secrecy;
mod kv;
mod kv_moves;
mod kv_trees;
mod ldap;
mod pki_leases;
mod ssh;
mod transit_unseal;

use std::path::{Path, PathBuf};
use std::process::{Child, Command};

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a program without the test's environment. Returns whether it succeeded, and its output.
#[track_caller]
fn run(home: &Path, program: &str, args: &[&str]) -> (bool, String) {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", home).current_dir(home).args(args);
    let output = command.output().unwrap_or_else(|error| panic!("{program}: {error}: run `ci/setup --tests`"));
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    (output.status.success(), said.into_owned())
}

/// Does the same as [`run`] for a program that must succeed.
#[track_caller]
fn must(home: &Path, program: &str, args: &[&str]) -> String {
    let (is_well, said) = run(home, program, args);
    assert!(is_well, "{program} {}\n{said}", args.join(" "));
    said
}

/// Writes a file and returns its path as text.
fn file(folder: &Path, name: &str, content: impl AsRef<[u8]>) -> String {
    let path: PathBuf = folder.join(name);
    std::fs::write(&path, content).expect("a file");
    path.display().to_string()
}
