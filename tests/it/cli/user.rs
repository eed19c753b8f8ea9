//! Runs our client as a person does, with a home directory.

use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::support::{Cluster, tested_program};

/// A user with a token file in the home directory.
pub struct User {
    pub home: PathBuf,
    pub address: String,
}

impl User {
    pub fn of(cluster: &Cluster) -> User {
        let home = cluster.folder.path().join("user");
        std::fs::create_dir(&home).expect("a folder");
        std::fs::write(home.join(".vault-token"), &cluster.root).expect("a file");
        User { home, address: cluster.active().address() }
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(tested_program());
        command
            .env_clear()
            .envs(crate::support::NO_METADATA)
            .env("PATH", "/usr/bin:/bin")
            .env("HOME", &self.home)
            .env("VAULT_ADDR", &self.address);
        command.args(args).current_dir(&self.home).stdin(Stdio::null());
        command
    }

    pub fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("the client runs")
    }

    /// Returns the output of a command that must have succeeded.
    #[track_caller]
    pub fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// Returns the error of a command that must have failed.
    #[track_caller]
    pub fn error(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(!output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stderr).expect("text")
    }

    #[track_caller]
    pub fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.ok(args)).expect("JSON")
    }
}
