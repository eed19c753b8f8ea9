//! Runs the tested program as `holdfast agent`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::json;

use super::process::Running;
use super::{Cluster, poll_until};

/// A running agent. It is killed when it is dropped. Its log is printed if the test failed.
pub struct Agent {
    pub folder: PathBuf,
    process: Running,
}

impl Agent {
    /// Starts an agent with this configuration, in a folder that may have files of an earlier agent.
    pub fn start(folder: &Path, config: &str) -> Agent {
        Agent::start_with(folder, config, &[])
    }

    /// Does the same with these environment variables.
    pub fn start_with(folder: &Path, config: &str, variables: &[(&str, &str)]) -> Agent {
        Agent::start_with_umask(folder, config, variables, "022")
    }

    pub fn start_with_umask(folder: &Path, config: &str, variables: &[(&str, &str)], umask: &str) -> Agent {
        std::fs::create_dir_all(folder).expect("a folder");
        std::fs::write(folder.join("agent.hcl"), config).expect("a file");
        let output = File::options().create(true).append(true).open(folder.join("output")).expect("a file");
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(format!("umask {umask}; exec \"$0\" \"$@\"")).arg(super::tested_program());
        command
            .env_clear()
            .envs(super::NO_METADATA)
            .env("PATH", "/usr/bin:/bin")
            .env("HOME", folder)
            .current_dir(folder);
        command.envs(variables.iter().copied());
        command.args(["agent", "-config=agent.hcl"]).stdin(Stdio::null());
        command.stdout(output.try_clone().expect("a file")).stderr(output);
        Agent { folder: folder.to_path_buf(), process: Running(command.spawn().expect("the agent starts")) }
    }

    /// Waits until the agent accepts connections on a port.
    #[track_caller]
    pub fn wait_for_port(&mut self, port: u16) {
        poll_until("the agent listens", 20, || {
            if let Some(status) = self.process.0.try_wait().expect("a child") {
                panic!("the agent ended with {status}:\n{}", self.log());
            }
            std::net::TcpStream::connect(("127.0.0.1", port)).ok()
        });
    }

    /// Stops the agent with a signal and returns its exit code.
    #[track_caller]
    pub fn terminate(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.wait_for_exit()
    }

    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Waits until the agent ends by itself and returns its exit code.
    #[track_caller]
    pub fn wait_for_exit(&mut self) -> Option<i32> {
        self.process.wait_for_exit()
    }

    /// Returns the output of all agents in this folder.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.folder.join("output")).unwrap_or_default()).into_owned()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("---- agent ----\n{}", lines[lines.len().saturating_sub(40)..].join("\n"));
        }
    }
}

/// Creates an AppRole whose tokens have these rules. Returns the `auto_auth` method for an agent in `folder`.
pub fn create_approle(cluster: &Cluster, folder: &Path, rules: &str) -> String {
    let write = |path: &str, body| cluster.active().http("POST", path, &cluster.root, &body).ok();
    write("sys/auth/approle", json!({ "type": "approle" }));
    write("sys/policies/acl/agent", json!({ "policy": rules }));
    write("auth/approle/role/agent", json!({ "token_policies": "agent", "token_ttl": "1h" }));
    let role = cluster.active().get("auth/approle/role/agent/role-id", &cluster.root).ok();
    let secret = write("auth/approle/role/agent/secret-id", json!({}));
    std::fs::create_dir_all(folder).expect("a folder");
    for (name, value) in [("role", &role["data"]["role_id"]), ("secret", &secret["data"]["secret_id"])] {
        std::fs::write(folder.join(name), value.as_str().expect("a text")).expect("a file");
    }
    format!(
        "method \"approle\" {{\n config = {{\n role_id_file_path = \"{0}/role\"\n secret_id_file_path = \"{0}/secret\"\n \
         remove_secret_id_file_after_reading = false\n }}\n }}",
        folder.display()
    )
}
